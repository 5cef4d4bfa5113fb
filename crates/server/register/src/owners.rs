//! Which votes are a quorum, and which value they report.
//!
//! A quorum has, in each deciding ring, a majority of *proven voters*, which have caught up since
//! their start (see [`VoterState`]), or else all owners that are not removed. A ring that is being
//! filled needs the same, but there *learners* count too, which may lack data. A vote does not
//! count as a voter's if another vote knows a later *generation* of its sender: an owner raises
//! that number when it may have lost its disk.
//!
//! Outside a membership change there is one ring, which is *deciding*. During a change, the next
//! ring is first *filling*: its owners may still lack values. It is deciding once reads have moved
//! to it.
//!
//! Invariant: any two quorums share an owner that remembers its vote, unless a majority has lost
//! its disks. So the votes of phase 1 include the last value that was chosen.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use dynamokv_ring::NodeId;
use dynamokv_storage::planted;

use crate::{Slot, VoterState};

/// The answer of an owner that has granted a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Vote {
    /// The owner.
    pub node: NodeId,
    /// Its voter state in the partition.
    pub voter_state: VoterState,
    /// Its promise and its accepted value for the key.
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
        let has_answered = |node| nodes.contains(&node);
        self.suffice(has_answered, has_answered)
    }

    /// Returns whether the votes are a quorum: in each ring a majority of proven voters, or all
    /// owners that are not removed, since no other node could know more.
    pub fn is_quorum(&self, votes: &[Vote]) -> bool {
        self.is_quorum_of(votes, |_| true)
    }

    /// Returns the votes as if all voters were proven, if only that makes them a quorum. An
    /// *unproven* voter has not caught up since its start, and has an `unproven_floor`.
    pub fn with_unproven(&self, votes: &[Vote]) -> Option<Vec<Vote>> {
        if votes
            .iter()
            .all(|vote| vote.voter_state.unproven_floor.is_none())
        {
            return None;
        }

        let mut trusted = votes.to_vec();
        for vote in &mut trusted {
            vote.voter_state.unproven_floor = None;
        }
        (self.is_quorum(&trusted) && !self.is_quorum(votes)).then_some(trusted)
    }

    /// Returns the slot whose value a quorum has accepted, if the votes show one.
    pub fn chosen<'a>(&self, votes: &'a [Vote]) -> Option<&'a Slot> {
        let latest = self.latest(votes)?;
        let agrees = |vote: &Vote| {
            vote.slot.accepted == latest.accepted || planted::is("undecided-value-read")
        };
        self.is_quorum_of(votes, agrees).then_some(latest)
    }

    /// Returns the slot that a catch-up may take without a round, if the votes show one. A quorum
    /// of proven voters has its ballots in each deciding ring, so its value is chosen. No owner has
    /// a higher ballot, so no later round has reached a quorum.
    #[doc(hidden)]
    pub fn settled<'a>(&self, votes: &'a [Vote]) -> Option<&'a Slot> {
        let ballots = |slot: &Slot| (slot.accepted, slot.promised);
        let slots = votes.iter().map(|vote| &vote.slot);
        let latest = slots.clone().max_by_key(|slot| ballots(slot))?;
        let is_outbid = slots.clone().any(|slot| slot.promised > latest.promised);

        let has_it = |node: &&NodeId| {
            let is_same =
                |vote: &Vote| vote.node == **node && ballots(&vote.slot) == ballots(latest);
            votes.iter().any(is_same) && has_valid_voter_state(votes, **node, VoterState::counts)
        };
        let is_quorum = |ring: &Vec<NodeId>| {
            let holders = ring.iter().filter(has_it).count();
            let mut remaining = ring.iter().filter(|node| !self.removed.contains(node));
            holders * 2 > ring.len() || holders > 0 && remaining.all(|node| has_it(&node))
        };
        let is_chosen = self.deciding.iter().all(is_quorum) || planted::is("minority-copied");

        (is_chosen && !is_outbid).then_some(latest)
    }

    /// Returns the slot from which phase 2 must continue, if the votes are a quorum.
    ///
    /// That is the one with the highest accepted ballot. But an old copy of a disk may have a value
    /// whose delete the others have forgotten, and would revive it. So an owner is ignored if those
    /// with more recent disks are at least half of each ring, and so intersect every majority.
    pub fn latest<'a>(&self, votes: &'a [Vote]) -> Option<&'a Slot> {
        // Find the highest rank that half of the owners reach. The rank orders owners by how recent
        // their disks are known to be: learners have `None`, then come the voters that have not
        // caught up since their start, and then the proven ones.
        let meet_every_majority = |rank: &u64| {
            let reaches = |voter_state: &VoterState| voter_state.rank() >= Some(*rank);
            self.deciding.iter().all(|ring| {
                let voters = ring
                    .iter()
                    .filter(|node| has_valid_voter_state(votes, **node, reaches));
                voters.count() * 2 >= ring.len()
            })
        };
        let ranks = votes.iter().filter_map(|vote| vote.voter_state.rank());
        let lowest = ranks.filter(meet_every_majority).max();

        // Slots without a record all have the ballot 0. Their `horizon` is the promise for all such
        // keys of the partition, and the highest one wins.
        let heard = votes
            .iter()
            .filter(|vote| vote.voter_state.rank() >= lowest);
        let slots = heard.map(|vote| &vote.slot);
        slots.max_by_key(|slot| (slot.accepted, slot.register.horizon))
    }

    /// Returns whether those votes that satisfy `counts` are a quorum.
    fn is_quorum_of(&self, votes: &[Vote], counts: impl Fn(&Vote) -> bool) -> bool {
        let has_answered = |node| votes.iter().any(|vote| vote.node == node && counts(vote));
        self.suffice(has_answered, |node| {
            has_answered(node) && has_valid_voter_state(votes, node, VoterState::counts)
        })
    }

    /// Applies the rule for quorums, given which nodes have answered, and which of these are
    /// voters.
    fn suffice(
        &self,
        has_answered: impl Fn(NodeId) -> bool,
        is_voter: impl Fn(NodeId) -> bool,
    ) -> bool {
        let suffice = |ring: &[NodeId], counts: &dyn Fn(NodeId) -> bool| {
            ring.iter().filter(|node| counts(**node)).count() * 2 > ring.len()
                || ring
                    .iter()
                    .all(|node| has_answered(*node) || self.removed.contains(node))
        };
        self.deciding.iter().all(|ring| suffice(ring, &is_voter))
            && suffice(&self.filling, &has_answered)
    }
}

/// Returns whether `node` has voted with a voter state that satisfies `is`, and no other vote knows
/// a later generation of it.
fn has_valid_voter_state(votes: &[Vote], node: NodeId, is: impl Fn(&VoterState) -> bool) -> bool {
    let own = votes.iter().find(|vote| vote.node == node);
    own.is_some_and(|Vote { voter_state, .. }| {
        let knows_later =
            |other: &Vote| other.voter_state.generation(node) > voter_state.generation(node);
        let has_forgotten = votes.iter().any(knows_later) && !planted::is("generation-ignored");
        (is(voter_state) && !has_forgotten) || planted::is("learner-counted")
    })
}
