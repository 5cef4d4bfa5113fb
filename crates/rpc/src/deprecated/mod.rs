//! Former names and traits, for programs that use them.
#![allow(deprecated)]

mod condition;
mod kv;

use std::time::Duration;

use dynamokv_coordinator::Error;
pub use dynamokv_proto::{KeyValue, Proxy, Proxy as Front};
use tonic::metadata::MetadataMap;

pub use self::condition::Condition;
pub use self::kv::{KvHandler, KvService};
use crate::pb;

/// Renamed to [`attach_request_id`](crate::attach_request_id).
#[deprecated(since = "0.1.0", note = "renamed to `attach_request_id`")]
pub fn name_call(metadata: &mut MetadataMap) {
    crate::attach_request_id(metadata);
}

/// Returns what is left of the timeout of an operation that was queued for `waited`.
///
/// # Errors
/// `NotApplied` if the timeout has passed: the caller has stopped waiting, so the operation must
/// not start.
#[deprecated(note = "use `dynamokv_api::Request::charge`")]
pub fn time_left(timeout_ms: Option<u32>, waited: Duration) -> Result<Option<u32>, pb::Failure> {
    let waited_ms = u32::try_from(waited.as_millis()).unwrap_or(u32::MAX);
    match timeout_ms {
        Some(timeout_ms) if waited_ms > 0 && waited_ms >= timeout_ms => {
            Err(dynamokv_proto::failure_of(&Error::TooLate))
        }
        timeout_ms => Ok(timeout_ms.map(|timeout_ms| timeout_ms - waited_ms)),
    }
}
