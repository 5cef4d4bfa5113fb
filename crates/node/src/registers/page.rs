//! What the owners have listed of some keys, and what follows from that.

use std::collections::BTreeMap;

use bytes::Bytes;
use dynamokv_register::{Listed, Owners, Response, Slot, Standing, Vote};
use dynamokv_ring::{NodeId, PartitionId};

use crate::base::merged_page::MergedPage;

/// The slots of one key, each with its owner. Owners without a record are left out.
pub(super) type Slots = Vec<(NodeId, Listed)>;

/// One page of a [survey](super::survey).
pub(super) struct Page {
    /// The owners that are compared, each with its standings in ascending partitions.
    pub(super) owners: Vec<(NodeId, Vec<Standing>)>,
    pub(super) keys: BTreeMap<Bytes, Slots>,
    /// The next page begins after this key; `None` at the end.
    pub(super) next: Option<Bytes>,
}

impl Page {
    pub(super) fn merge(responses: Vec<(NodeId, Response)>) -> Self {
        let mut owners = Vec::new();
        let mut merged: MergedPage<Bytes, Slots> = MergedPage::default();

        for (node, response) in responses {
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
            owners.push((node, response.standings));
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

    /// Returns whether `node` has the chosen value of a key, and the highest promise. That is so if
    /// a quorum of the rings with all values has its slot, and no owner a later one.
    pub(super) fn is_chosen_at(
        &self,
        node: NodeId,
        slots: &Slots,
        partition: PartitionId,
        owners: &Owners,
    ) -> bool {
        let Some((_, own)) = slots.iter().find(|(owner, _)| *owner == node) else {
            return false;
        };
        let is_later = |slot: &Listed| slot.promised > own.promised || slot.accepted > own.accepted;
        if slots.iter().any(|(_, slot)| is_later(slot)) {
            return false;
        }

        // The other votes are kept too: they may know that one of the quorum has lost its disk.
        let vote = |(owner, standings): &(NodeId, Vec<Standing>)| {
            let at = standings.binary_search_by_key(&partition.0, |it| it.partition);
            let mut vote = vote_of(*owner, standings.get(at.ok()?)?);
            let has_it = slots.iter().any(|(of, slot)| of == owner && slot == own);
            vote.slot.accepted = u64::from(has_it);
            Some(vote)
        };
        let votes: Vec<Vote> = self.owners.iter().filter_map(vote).collect();

        let deciding = Owners {
            filling: Vec::new(),
            ..owners.clone()
        };
        let chosen = deciding.chosen(&votes);
        chosen.is_some_and(|slot| slot.accepted == 1)
    }
}

/// Returns the vote of an owner that has only told its standing.
pub(super) fn vote_of(node: NodeId, standing: &Standing) -> Vote {
    Vote {
        node,
        standing: standing.clone(),
        slot: Slot::default(),
    }
}
