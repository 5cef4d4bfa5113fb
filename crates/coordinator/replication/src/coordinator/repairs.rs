//! Sends read repairs: after a read, the replicas whose answers were stale get what they lack. This
//! is best effort with bounded concurrency. What is not repaired now, a later read finds.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use dynamokv_ring::NodeId;
use parking_lot::Mutex;

use super::Shared;
use crate::{Fence, Hints, Membership, Transport, Write};

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Shared<S, M, T> {
    /// Sends replicas what they lack. If many reads of a key find the same difference, one of them
    /// repairs it.
    pub(super) async fn repair(&self, fence: Fence, key: S::Key, lacking: Vec<(NodeId, S::Value)>) {
        for (to, delta) in lacking {
            let Ok(_permit) = self.background.try_acquire() else {
                return;
            };
            let Some(_turn) = self.repairs.begin(to, &key) else {
                continue;
            };

            let result = self.send(to, Write::new(fence, key.clone(), delta)).await;
            tracing::debug!(%to, ok = result.is_ok(), "read repair");
        }
    }
}

/// The read repairs in progress: at most one for each replica and hash of a key.
#[derive(Default)]
pub(crate) struct Repairs {
    under_way: Mutex<BTreeSet<RepairTarget>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RepairTarget {
    replica: NodeId,
    key_hash: u64,
}

/// The right to repair a key at a replica, until it is dropped.
pub(crate) struct RepairGuard<'a> {
    repairs: &'a Repairs,
    target: RepairTarget,
}

impl Repairs {
    /// Returns `None` while another read repairs the key there. What that repair misses, a later
    /// read finds.
    pub(crate) fn begin(&self, to: NodeId, key: &impl Hash) -> Option<RepairGuard<'_>> {
        let target = RepairTarget {
            replica: to,
            key_hash: BuildHasherDefault::<DefaultHasher>::new().hash_one(key),
        };
        let is_first = self.under_way.lock().insert(target);
        is_first.then(|| RepairGuard {
            repairs: self,
            target,
        })
    }
}

impl Drop for RepairGuard<'_> {
    fn drop(&mut self) {
        self.repairs.under_way.lock().remove(&self.target);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_repaired_by_one_read_at_a_time_at_each_replica() {
        let repairs = Repairs::default();
        let first = repairs.begin(NodeId(1), &"a");
        assert!(first.is_some());
        assert!(repairs.begin(NodeId(1), &"a").is_none());
        let is_taken = repairs.begin(NodeId(1), &"a").is_none();
        assert!(is_taken, "a refusal does not end the first repair");
        assert!(repairs.begin(NodeId(2), &"a").is_some());
        assert!(repairs.begin(NodeId(1), &"b").is_some());
        drop(first);
        assert!(repairs.begin(NodeId(1), &"a").is_some());
    }
}
