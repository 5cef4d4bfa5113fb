//! Which votes are a quorum, and which value they report.

use dynamokv_ring::NodeId;
use dynamokv_storage::planted::{self, Bug};

use crate::{Slot, Standing};

/// The answer of an owner that has granted a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Vote {
    /// The owner.
    pub node: NodeId,
    /// Its standing in the partition.
    pub standing: Standing,
    /// Its slot of the key.
    pub slot: Slot,
}

/// The owners of a partition. While two rings differ, a quorum is needed in each.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owners {
    /// The owners in each ring that has all values.
    pub deciding: Vec<Vec<NodeId>>,
    /// The owners in a ring that is still being filled; empty if there is none. Learners count there.
    pub filling: Vec<NodeId>,
    /// Owners that all members have given up.
    pub removed: Vec<NodeId>,
}

impl Owners {
    /// Returns each owner once.
    pub fn nodes(&self) -> Vec<NodeId> {
        let all = self.deciding.iter().flatten().chain(&self.filling);
        let mut nodes: Vec<NodeId> = all.copied().collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Returns whether these nodes are a quorum if all of them are voters.
    pub fn could_decide(&self, nodes: &[NodeId]) -> bool {
        let has = |node| nodes.contains(&node);
        self.suffice(has, has)
    }

    /// Returns whether the votes are a quorum: in each ring a majority of proven voters, or all
    /// owners that are not removed, since no other node could know more.
    pub fn is_quorum(&self, votes: &[Vote]) -> bool {
        self.is_quorum_of(votes, |_| true)
    }

    /// Returns the votes as if all voters were proven, if only that makes them a quorum.
    pub fn with_unproven(&self, votes: &[Vote]) -> Option<Vec<Vote>> {
        votes.iter().find_map(|vote| vote.standing.unproven_floor)?;
        let mut trusted = votes.to_vec();
        for vote in &mut trusted {
            vote.standing.unproven_floor = None;
        }
        (self.is_quorum(&trusted) && !self.is_quorum(votes)).then_some(trusted)
    }

    /// Returns the slot whose value a quorum has accepted, if the votes show one.
    pub fn chosen<'a>(&self, votes: &'a [Vote]) -> Option<&'a Slot> {
        let latest = self.latest(votes)?;
        let agrees = |vote: &Vote| {
            vote.slot.accepted == latest.accepted || planted::is(Bug::UndecidedValueRead)
        };
        self.is_quorum_of(votes, agrees).then_some(latest)
    }

    /// Returns the slot from which phase 2 must continue, if the votes are a quorum.
    ///
    /// An old disk may have a value whose delete the others have forgotten. So an owner is heard
    /// only if those with more recent disks are too few to meet every majority.
    pub fn latest<'a>(&self, votes: &'a [Vote]) -> Option<&'a Slot> {
        let meet_every_majority = |rank: &u64| {
            let reaches = |standing: &Standing| standing.rank() >= Some(*rank);
            self.deciding.iter().all(|ring| {
                let voters = ring.iter().filter(|node| is_still(votes, **node, reaches));
                voters.count() * 2 >= ring.len()
            })
        };
        let ranks = votes.iter().filter_map(|vote| vote.standing.rank());
        let lowest = ranks.filter(meet_every_majority).max();
        let heard = votes.iter().filter(|vote| vote.standing.rank() >= lowest);
        let slots = heard.map(|vote| &vote.slot);
        slots.max_by_key(|slot| (slot.accepted, slot.register.horizon))
    }

    fn is_quorum_of(&self, votes: &[Vote], counts: impl Fn(&Vote) -> bool) -> bool {
        let has = |node| votes.iter().any(|vote| vote.node == node && counts(vote));
        self.suffice(has, |node| {
            has(node) && is_still(votes, node, Standing::counts)
        })
    }

    fn suffice(&self, has: impl Fn(NodeId) -> bool, votes: impl Fn(NodeId) -> bool) -> bool {
        let suffice = |ring: &[NodeId], counts: &dyn Fn(NodeId) -> bool| {
            ring.iter().filter(|node| counts(**node)).count() * 2 > ring.len()
                || ring
                    .iter()
                    .all(|node| has(*node) || self.removed.contains(node))
        };
        self.deciding.iter().all(|ring| suffice(ring, &votes)) && suffice(&self.filling, &has)
    }
}

/// Returns whether the node has answered with such a standing, and no other one knows that it may
/// have lost its memory since.
fn is_still(votes: &[Vote], node: NodeId, is: impl Fn(&Standing) -> bool) -> bool {
    let own = votes.iter().find(|vote| vote.node == node);
    own.is_some_and(|Vote { standing, .. }| {
        let knows_later =
            |other: &Vote| other.standing.generation(node) > standing.generation(node);
        let has_forgotten = votes.iter().any(knows_later) && !planted::is(Bug::GenerationIgnored);
        (is(standing) && !has_forgotten) || planted::is(Bug::LearnerCounted)
    })
}
