//! Walks over all records of this node, without holding up its other tasks.

use std::ops::ControlFlow;

use dynamokv_ring::TokenRange;
use dynamokv_storage::ScannedRecord;

use super::Base;
use crate::Error;

/// Records read in one step.
const STEP_RECORDS: usize = 512;

/// Visits the records until `visit` breaks. Each step has a snapshot of its own, and ends between
/// two tokens. O(data).
pub(crate) async fn walk(
    base: &Base,
    mut visit: impl FnMut(&ScannedRecord) -> ControlFlow<()>,
) -> Result<(), Error> {
    let mut rest = Some(TokenRange::ALL);
    while let Some(range) = rest.take() {
        let mut read = 0;
        base.store.snapshot().walk(range, |record| {
            let first = record.key.token();
            read += 1;
            // The next step begins at a token, so one that has not passed its first token would
            // repeat for ever.
            if read > STEP_RECORDS && first > range.first {
                rest = Some(TokenRange { first, ..range });
                return ControlFlow::Break(());
            }
            visit(&record)
        })?;
        tokio::task::yield_now().await;
    }
    Ok(())
}
