//! Reduces a vote to a 64-bit hash, its *digest*, so that owners can compare votes without sending
//! values.
//!
//! The digest covers the accepted ballot and the generations in the [`VoterState`]. An owner raises
//! its *generation* when it may have lost data, which voids its earlier votes. Only a *proven
//! voter* gives a digest: an owner that has caught up since its start, so that its votes count
//! towards a majority.

use std::num::NonZeroU64;

use bytes::Bytes;
use prost::Message;

use crate::summary::mix;
use crate::{Register, Response, Slot, VoterState};

/// What a proven voter has synced for a key. If the votes of a majority have one digest, their
/// value is the one that [`Owners::chosen`](crate::Owners::chosen) would find.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReadVote {
    /// The accepted value.
    pub register: Register,
    /// A hash of its ballot, and of the generations that the voter knows. So among equal votes,
    /// none shows that another one is outdated.
    pub digest: NonZeroU64,
}

impl ReadVote {
    /// Returns `None` if the votes of this voter state do not count.
    pub(crate) fn new(slot: Slot, voter_state: &VoterState) -> Option<Self> {
        Some(Self {
            digest: digest(&slot, voter_state)?,
            register: slot.register,
        })
    }
}

/// A [`ReadVote`] whose value is not decoded. An owner that only compares votes never needs it.
#[derive(Debug)]
#[doc(hidden)]
pub struct StoredVote {
    /// The encoded slot; empty for a key without a record.
    record: Bytes,
    /// See [`ReadVote::digest`].
    pub digest: NonZeroU64,
}

/// The one field of a [`Slot`] that a digest needs.
#[derive(Message)]
struct Ballot {
    #[prost(uint64, tag = "2")]
    accepted: u64,
}

impl StoredVote {
    /// Returns `None` if the record is no slot.
    pub(crate) fn new(record: Bytes, generations: GenerationsHash) -> Option<Self> {
        let digest = generations.with(Ballot::decode(&record[..]).ok()?.accepted)?;
        Some(Self { record, digest })
    }

    /// Returns `None` if the record is no slot.
    pub fn decode(self) -> Option<ReadVote> {
        Some(ReadVote {
            register: Slot::decode(self.record).ok()?.register,
            digest: self.digest,
        })
    }
}

impl Response {
    /// Returns the [digest](ReadVote::digest) of a vote; `None` if it is refused or does not count.
    pub fn digest(&self) -> Option<NonZeroU64> {
        digest(&self.slot, self.voter_states.last()?).filter(|_| !self.is_outbid)
    }
}

/// The part of a digest that all keys of a partition share.
#[derive(Clone, Copy, Default)]
pub(crate) struct GenerationsHash(u64);

impl GenerationsHash {
    pub(crate) fn of(voter_state: &VoterState) -> Self {
        let generations = voter_state.generations.iter();
        let numbers = generations.flat_map(|(node, generation)| [*node, *generation]);
        Self(numbers.fold(0, mix))
    }

    /// Returns the digest of a vote for the ballot `accepted`.
    fn with(self, accepted: u64) -> Option<NonZeroU64> {
        NonZeroU64::new(mix(self.0, accepted))
    }
}

fn digest(slot: &Slot, voter_state: &VoterState) -> Option<NonZeroU64> {
    let digest = GenerationsHash::of(voter_state).with(slot.accepted);
    digest.filter(|_| voter_state.counts())
}

#[cfg(test)]
mod tests {
    use dynamokv_ring::NodeId;

    use super::*;
    use crate::{Owners, Vote};

    /// Each bit of `case` chooses one property of the vote.
    fn vote(node: u64, case: u64) -> Vote {
        let bit = |at: u64| case >> at & 1;
        Vote {
            node: NodeId(node),
            voter_state: VoterState {
                is_voter: bit(0) == 1,
                unproven_floor: (bit(1) == 1).then_some(0),
                generations: [(1, 1 + bit(2)), (2, 1 + bit(3))].into(),
                ..VoterState::default()
            },
            slot: Slot {
                accepted: bit(4),
                promised: 1 + bit(5),
                ..Slot::default()
            },
        }
    }

    fn digest(vote: &Vote) -> Option<NonZeroU64> {
        Some(ReadVote::new(vote.slot.clone(), &vote.voter_state)?.digest)
    }

    #[test]
    fn equal_digests_of_a_majority_mean_that_the_value_is_chosen() {
        let owners = Owners {
            deciding: vec![[1, 2, 3].map(NodeId).into()],
            ..Owners::default()
        };
        for case in 0..1 << 12 {
            let votes = [vote(1, case), vote(2, case >> 6)];
            let are_equal = digest(&votes[0]).is_some() && digest(&votes[0]) == digest(&votes[1]);
            let know_the_same =
                votes[0].voter_state.generations == votes[1].voter_state.generations;
            let is_chosen = owners.chosen(&votes).is_some();
            assert_eq!(are_equal, is_chosen && know_the_same, "{votes:?}");
        }
    }
}
