//! Merges what the replicas (*owners*) have listed for one page of a [scan](super::scan) of
//! linearizable keys, and tells for each key whether they agree.
//!
//! A *slot* is what one owner has of a key: the ballots that it has promised and accepted. Its
//! *voter state* tells whether its votes count in a partition. A slot is *settled* if a quorum has
//! it and no owner has a higher ballot.

use std::collections::BTreeMap;

use bytes::Bytes;
use dynamokv_register::{Listed, Owners, Response, Slot, Vote, VoterState};
use dynamokv_ring::{NodeId, PartitionId};

use crate::base::merged_page::MergedPage;

/// The slots of one key, each with its owner. Owners without a record are left out.
pub(super) type Slots = Vec<(NodeId, Listed)>;

/// One page of a [scan](super::scan).
pub(super) struct Page {
    /// The owners that are compared, each with its voter states in ascending partitions.
    pub(super) owners: Vec<(NodeId, Vec<VoterState>)>,
    pub(super) keys: BTreeMap<Bytes, Slots>,
    /// The next page begins after this key; `None` at the end.
    pub(super) next: Option<Bytes>,
}

impl Page {
    pub(super) fn merge(responses: Vec<(NodeId, Response)>) -> Self {
        let mut owners = Vec::new();
        let mut merged: MergedPage<Bytes, Slots> = MergedPage::default();

        for (node, response) in responses {
            // Beyond the last key of an owner that has more, the page would be incomplete.
            if response.more
                && let Some(last) = response.listed.last()
            {
                merged.stop_at(last.key.clone());
            }
            for listed in response.listed {
                if let Some(slots) = merged.entry(listed.key.clone()) {
                    slots.or_default().push((node, listed));
                }
            }
            owners.push((node, response.voter_states));
        }

        Self {
            owners,
            next: merged.end().cloned(),
            keys: merged.into_entries(),
        }
    }

    /// Returns whether all that are compared have the same ballots.
    pub(super) fn agree(&self, slots: &Slots) -> bool {
        slots.len() == self.owners.len() && slots.windows(2).all(|pair| pair[0].1 == pair[1].1)
    }

    /// Returns the ballots of a key that are [settled](Owners::settled), in a slot without a value.
    pub(super) fn settled(
        &self,
        slots: &Slots,
        partition: PartitionId,
        owners: &Owners,
    ) -> Option<Slot> {
        let vote = |(owner, _): &(NodeId, Vec<VoterState>)| {
            let mut vote = vote_of(*owner, self.voter_state(*owner, partition)?);
            vote.slot = ballots_at(*owner, slots);
            Some(vote)
        };
        let votes: Vec<Vote> = self.owners.iter().map(vote).collect::<Option<_>>()?;
        owners.settled(&votes).cloned()
    }

    pub(super) fn voter_state(&self, node: NodeId, partition: PartitionId) -> Option<&VoterState> {
        let (_, voter_states) = self.owners.iter().find(|(owner, _)| *owner == node)?;
        let at = voter_states.binary_search_by_key(&partition.0, |it| it.partition);
        voter_states.get(at.ok()?)
    }
}

/// Returns the ballots that an owner has listed, in a slot without a value.
pub(super) fn ballots_at(node: NodeId, slots: &Slots) -> Slot {
    let own = slots.iter().find(|(owner, _)| *owner == node);
    own.map_or_else(Slot::default, |(_, listed)| Slot {
        promised: listed.promised,
        accepted: listed.accepted,
        ..Slot::default()
    })
}

/// Returns the vote of an owner that has only told its voter state.
pub(super) fn vote_of(node: NodeId, voter_state: &VoterState) -> Vote {
    Vote {
        node,
        voter_state: voter_state.clone(),
        slot: Slot::default(),
    }
}
