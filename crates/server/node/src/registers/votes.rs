//! Casts this node's read votes for all linearizable keys (*registers*) of some partitions at once,
//! as a backup needs them. They come from a *walk*: one pass over the records of the store.
//!
//! They are the votes that the [fast path](super::fast_path) casts key by key, so equal digests of
//! a majority show that their value is chosen. But a walk takes no lock. So the voter state of a
//! partition is read before and after it: a node that loses a vote is a learner until it has raised
//! its generation.
//!
//! A *digest* is a hash of a vote. A *proven voter* has caught up since its last start, and a
//! *learner* has lost votes. The *generation* of a node grows with each catch-up, and the *epoch*
//! with the stages of membership changes.
//!
//! Invariant: a register has a digest only if this node was a proven voter with the same generations
//! throughout the walk, has synced all that it has read, and is in no later epoch than the reader.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use dynamokv_coordinator::{Fence, View};
use dynamokv_register::{Response, Slot, VoterState};
use dynamokv_ring::{PartitionId, Placement};
use dynamokv_storage::{Error as StorageError, ObjectKey};
use prost::Message;

use super::Registers;
use super::acceptors::epoch;
use super::answer::admit_vote;
use super::requests::content_of;
use crate::objects::Versioned;

/// A register as this node has accepted it.
pub(crate) struct Walked {
    pub(crate) key: ObjectKey,
    pub(crate) accepted: u64,
    /// The size of its record.
    pub(crate) bytes: usize,
    pub(crate) content: Versioned,
    /// `None` if it is no vote, or if only a round can tell whether the value has expired.
    pub(crate) digest: Option<NonZeroU64>,
}

/// Returns the epoch in which a reader asks for votes; `None` during a membership change, whose
/// quorums only a proposer knows.
pub(crate) fn readers_epoch(view: &View) -> Option<u64> {
    view.next.is_none().then(|| epoch(view))
}

/// A walk over some partitions.
pub(crate) struct Walk<'a> {
    registers: &'a Registers,
    ring: &'a dyn Placement,
    fence: Fence,
    readers_epoch: Option<u64>,
    /// Of each partition, before the first page.
    voter_states: BTreeMap<PartitionId, VoterState>,
}

impl<'a> Walk<'a> {
    /// Begins a walk. Without a [`readers_epoch`], it casts no votes.
    pub(crate) fn begin(
        registers: &'a Registers,
        ring: &'a dyn Placement,
        partitions: &[PartitionId],
        fence: Fence,
        readers_epoch: Option<u64>,
    ) -> Result<Self, StorageError> {
        let mut voter_states = BTreeMap::new();
        for id in partitions {
            voter_states.insert(*id, registers.acceptor.voter_state(*id)?);
        }

        Ok(Self {
            registers,
            ring,
            fence,
            readers_epoch,
            voter_states,
        })
    }

    /// Casts the votes on slots that were read from its partitions since it began.
    pub(crate) fn votes(&self, slots: Vec<(ObjectKey, Slot)>) -> Result<Vec<Walked>, StorageError> {
        let mut walked = Vec::with_capacity(slots.len());
        let mut partition = None;
        let mut vote = Response::default();
        for (key, slot) in slots {
            let id = self.ring.partition_of(key.token());
            if partition.replace(id) != Some(id) {
                vote.voter_states = Vec::from_iter(self.unchanged_voter_state(id)?);
            }
            vote.slot = slot;

            let is_admitted =
                |epoch| admit_vote(self.registers, self.fence, epoch, id, &key).is_ok();
            let digest = vote.digest().filter(|_| {
                self.readers_epoch.is_some_and(is_admitted)
                    && !vote.slot.register.may_have_expired(|| self.registers.now())
            });
            walked.push(Walked {
                key,
                accepted: vote.slot.accepted,
                bytes: vote.slot.encoded_len(),
                content: content_of(std::mem::take(&mut vote.slot.register)),
                digest,
            });
        }
        Ok(walked)
    }

    /// Returns the voter state of a partition that was just read, if it is still the same and all
    /// writes of the partition are synced.
    fn unchanged_voter_state(&self, id: PartitionId) -> Result<Option<VoterState>, StorageError> {
        let Registers { acceptor, .. } = self.registers;
        let voter_state = acceptor.voter_state(id)?;
        let written = acceptor.last_write(id)?;

        let is_synced = written.is_none_or(|seq| self.registers.store.is_synced(seq));
        let is_same = self.voter_states.get(&id) == Some(&voter_state);
        Ok((is_same && is_synced).then_some(voter_state))
    }
}
