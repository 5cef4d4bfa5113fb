//! Copies of chosen values, by which a learner catches up without rounds.
//!
//! Storing a copy is like receiving the accept that made it, only late. But an old key lies below
//! the floor that the learner has inherited, so the floor cannot protect a forgotten delete here.
//!
//! A *learner* is an owner whose votes do not count yet. A value is *chosen* once a quorum has
//! accepted it. A delete is *forgotten* when its record is removed, and the *floor*, which is the
//! promise for all keys without a record, is raised above its ballot.
//!
//! Invariant: a copy lowers no ballot of a record, and follows no delete that was forgotten while
//! the copy was on its way.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use dynamokv_ring::{PartitionId, Placement};
use dynamokv_storage::planted;
use dynamokv_storage::{Error, ObjectKey, Result};

use super::{Acceptor, Replaced, decode};
use crate::Slot;

/// A copy that a learner is about to fetch.
#[derive(Debug, Clone, Copy)]
pub struct ExpectedCopy {
    partition: PartitionId,
    accepted: u64,
    promised: u64,
    /// The partition's count of forgotten registers, from before the copy was requested.
    forgotten: u64,
}

#[doc(hidden)]
impl Acceptor {
    /// Reads the slots of a [page](Self::list), up to about `bytes_max` bytes.
    pub fn copies(
        &self,
        ring: &dyn Placement,
        ids: &[PartitionId],
        after: Option<&ObjectKey>,
        bytes_max: usize,
    ) -> Result<Vec<(ObjectKey, Slot)>> {
        let (records, _) = self.records(ring, ids, after, bytes_max)?;
        let copy = |(key, record)| Ok((key, decode(record)?));
        records.into_iter().map(copy).collect()
    }

    /// Prepares to fetch a copy of a [settled](crate::Owners::settled) slot. Returns `None` if this
    /// node is a voter, whose floor is a promise.
    pub fn expect_copy(&self, id: PartitionId, settled: &Slot) -> Result<Option<ExpectedCopy>> {
        self.locked(id, |partition| {
            let expected = ExpectedCopy {
                partition: id,
                accepted: settled.accepted,
                promised: settled.promised,
                forgotten: partition.forgotten,
            };
            Ok(is_learner(partition).then_some(expected))
        })
    }

    /// Stores a copy, if `admit` allows it under the lock of the partition. Returns the slot that
    /// it has replaced; `None` if the key needs a round instead. Not synced.
    pub fn adopt<E: From<Error>>(
        &self,
        key: &ObjectKey,
        mut copy: Slot,
        expected: ExpectedCopy,
        admit: impl FnOnce() -> Result<(), E>,
    ) -> Result<Option<Slot>, E> {
        // Only the ballots that the votes have shown are known to be chosen.
        let is_same = (copy.accepted, copy.promised) == (expected.accepted, expected.promised);
        if !is_same && !planted::is("copy-not-compared") {
            return Ok(None);
        }

        self.locked(expected.partition, |partition| {
            let (own, is_stored) = self.slot(partition, key)?;
            admit()?;

            // A register that was forgotten meanwhile may be this one, and the copy would revive
            // it.
            let may_revive =
                partition.forgotten != expected.forgotten && !planted::is("copy-revives-delete");
            if may_revive || !is_learner(partition) || own.accepted >= copy.accepted {
                return Ok(None);
            }

            if is_stored && !planted::is("copy-lowers-promise") {
                copy.promised = copy.promised.max(own.promised);
            }
            let replaced = is_stored.then(|| Replaced::of(&own));
            self.write_slot(partition, key, replaced, &copy)?;
            Ok(Some(own))
        })
    }
}

fn is_learner(partition: &super::Partition) -> bool {
    !partition.saved.voter_state.is_voter || planted::is("voter-copies")
}
