//! Estimates for operators how much data a keyspace has, from a sample of this node's own records.

use std::ops::ControlFlow;

use dynamokv_coordinator::Membership;
use dynamokv_ring::TokenRange;
use dynamokv_rpc::pb;
use dynamokv_storage::{Keyspace, ObjectKey, Usage};

use super::admin_fields::keyspace_named;
use crate::base::Base;
use crate::cluster::quotas::counting::{walk_linearizable, walk_ordinary};
use crate::local::admin_error::AdminError;

/// Records that are read at most. Keys are spread evenly over the tokens, so the numbers for a part
/// of the tokens stand for all.
const RECORDS_MAX: usize = 20_000;
/// Records of one partition that are read at most, before the task yields.
const STEP_RECORDS: usize = 1_000;

/// Reads partitions that this node owns, and scales what they have up to the whole ring.
pub(super) async fn estimate(
    base: &Base,
    keyspace: &str,
) -> Result<pb::KeyspaceSizeResponse, AdminError> {
    let keyspace = base.keyspaces.present(&keyspace_named(keyspace)?);
    let view = base.cluster.view();
    let ring = view.current.as_ref();
    let mut sample = Sample::default();
    for partition in ring.partition_ids().filter(|id| ring.owns(base.me, *id)) {
        if sample.records >= RECORDS_MAX {
            break;
        }
        let read = sample.read(base, ring.range_of(partition), &keyspace);
        read.map_err(|error| AdminError::Failed(error.to_string()))?;
        tokio::task::yield_now().await;
    }
    Ok(pb::KeyspaceSizeResponse {
        keys: sample.scaled(sample.keys),
        bytes: sample.scaled(sample.bytes),
        used_bytes: Some(sample.scaled(sample.used_bytes)),
        estimated: sample.tokens < ALL_TOKENS,
    })
}

/// What was read so far.
#[derive(Debug, Default)]
struct Sample {
    /// Number of tokens whose records were read.
    tokens: u128,
    /// Records of all keyspaces.
    records: usize,
    keys: u64,
    bytes: u64,
    used_bytes: u64,
}

const ALL_TOKENS: u128 = 1 << u64::BITS;

impl Sample {
    /// Adds the first records of a range, and the tokens that they cover.
    fn read(
        &mut self,
        base: &Base,
        range: TokenRange,
        keyspace: &Keyspace,
    ) -> Result<(), dynamokv_storage::Error> {
        let mut last = range.last;
        let mut read = 0;
        let count = |key: ObjectKey, usage: Usage, bytes| {
            read += 1;
            if key.keyspace() == keyspace {
                self.keys += usage.keys.unsigned_abs();
                self.bytes += bytes as u64;
                self.used_bytes += usage.bytes.unsigned_abs();
            }
            if read < STEP_RECORDS {
                return ControlFlow::Continue(());
            }
            // The sample covers the partition only up to this token.
            last = key.token();
            ControlFlow::Break(())
        };

        if base.keyspaces.get(keyspace).linearizable {
            walk_linearizable(&base.store, range, None, count)?;
        } else {
            walk_ordinary(&base.store.snapshot(), range, None, count)?;
        }

        self.records += read;
        self.tokens += u128::from(last.0 - range.first.0) + 1;
        Ok(())
    }

    /// Returns the number for all tokens.
    fn scaled(&self, number: u64) -> u64 {
        let scaled = u128::from(number) * ALL_TOKENS / self.tokens.max(1);
        u64::try_from(scaled).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_the_tokens_stands_for_all() {
        let sample = |tokens| Sample {
            tokens,
            ..Sample::default()
        };
        assert_eq!(sample(ALL_TOKENS).scaled(7), 7);
        assert_eq!(sample(ALL_TOKENS / 4).scaled(7), 28);
        assert_eq!(sample(0).scaled(0), 0);
        assert_eq!(sample(1).scaled(u64::MAX), u64::MAX);
    }
}
