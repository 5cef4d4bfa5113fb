//! Quorums of the catalog: which answers suffice for a Paxos phase, and which for a *catch-up*, in
//! which a member fetches all that a majority may have accepted.
//!
//! - A phase needs the votes of a majority. During a membership change it needs one in each ring
//!   (joint consensus), except for the decision on that change.
//! - A catch-up needs so many voters that the other members are no majority.
//! - Learners, which may have lost votes, count for neither. But the answers of *all* members of a
//!   ring always suffice, since no other node could know more. Members that are being removed need
//!   not answer for that. Without this exception, a cluster that has lost most disks could never
//!   decide again.
//!
//! Invariant: apart from that exception, the quorum of a phase shares a voter with every other one,
//! and with that of every catch-up.
//!
//! `planted::is` enables a deliberate bug in tests, and is false otherwise.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_coordinator::View;
use dynamokv_ring::NodeId;
use dynamokv_storage::planted;

use super::message::VoterState;

pub(super) type Answers = BTreeMap<NodeId, VoterState>;

/// The members of the current ring, and of the next one during a change.
pub(super) struct Members {
    /// The members of each ring, by ascending id.
    rings: Vec<Vec<NodeId>>,
    /// The members that are being removed, and are not waited for.
    given_up: BTreeSet<NodeId>,
}

impl Members {
    pub(super) fn new(view: &View, given_up: BTreeSet<NodeId>) -> Self {
        let rings = [Some(&view.current), view.next.as_ref()]
            .into_iter()
            .flatten();
        let ids = rings.map(|ring| ring.members().iter().map(|member| member.id));
        let rings = ids
            .map(|ids| BTreeSet::from_iter(ids).into_iter().collect())
            .collect();
        Self { rings, given_up }
    }

    /// Returns the members whose majorities a catch-up must meet.
    ///
    /// A node *lags* until it reads from the next ring. As long as the current ring admits such a
    /// node, each decision needs a majority of that ring, so it suffices to meet those. The next
    /// ring is left out then: its new members and one absent member may be a majority without a
    /// voter, which no catch-up could meet.
    pub(super) fn of_catch_up(view: &View, given_up: BTreeSet<NodeId>) -> Self {
        let mut members = Self::new(view, given_up);
        if view.fence.lag() > 0 {
            members.drop_next_ring();
        }
        members
    }

    pub(super) fn drop_next_ring(&mut self) {
        self.rings.truncate(1);
    }

    /// Returns the members that have not answered, or whose answer does not count.
    pub(super) fn without(&self, answered: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let all: BTreeSet<NodeId> = self.rings.iter().flatten().copied().collect();
        let awaited = all.difference(&self.given_up).copied();
        awaited.filter(|node| !answered(*node)).collect()
    }

    /// Returns whether the answers suffice for a Paxos phase in each ring.
    pub(super) fn is_quorum(&self, answers: &Answers) -> bool {
        planted::is("order-confirmed-alone") && !answers.is_empty()
            || self.each_ring(answers, |ring| {
                is_majority(ring, |node| votes(answers, node))
            })
    }

    /// Returns whether the answers suffice for a catch-up: they intersect every majority.
    pub(super) fn meets_every_quorum(&self, answers: &Answers) -> bool {
        self.each_ring(answers, |ring| {
            !is_majority(ring, |node| !votes(answers, node))
        })
    }

    /// Returns whether, for each ring, `suffices` holds or all members have answered.
    fn each_ring(&self, answers: &Answers, suffices: impl Fn(&[NodeId]) -> bool) -> bool {
        let is_heard = |node: &NodeId| counts(answers, *node) || self.given_up.contains(node);
        let is_done = |ring: &Vec<NodeId>| suffices(ring) || ring.iter().all(is_heard);
        self.rings
            .iter()
            .all(|ring| !ring.is_empty() && is_done(ring))
    }
}

/// Returns whether `has` holds for more than half of a ring, or for exactly half with the lowest id
/// among them. Removals of members use the same rule.
fn is_majority(ring: &[NodeId], has: impl Fn(NodeId) -> bool) -> bool {
    let lowest = ring.first().is_some_and(|node| has(*node));
    2 * ring.iter().filter(|node| has(**node)).count() + usize::from(lowest) > ring.len()
}

/// Returns whether a node has given a valid answer as a voter.
pub(super) fn votes(answers: &Answers, node: NodeId) -> bool {
    counts(answers, node) && answers.get(&node).is_some_and(|own| own.is_voter)
}

/// Returns whether a node has given a valid answer. It is void if another answer shows that the
/// node has restarted since: the node may have lost its vote with its disk.
fn counts(answers: &Answers, node: NodeId) -> bool {
    let generation = |voter_state: &VoterState| voter_state.generations.get(&node.0).copied();
    let latest = answers.values().filter_map(generation).max();
    answers
        .get(&node)
        .is_some_and(|own| own.counts && generation(own) >= latest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(rings: &[&[u64]], given_up: &[u64]) -> Members {
        Members {
            rings: rings
                .iter()
                .map(|ring| ring.iter().copied().map(NodeId).collect())
                .collect(),
            given_up: given_up.iter().copied().map(NodeId).collect(),
        }
    }

    fn answers(voters: &[u64], learners: &[u64]) -> Answers {
        let answer = |node: &u64| {
            let voter_state = VoterState {
                counts: true,
                is_voter: voters.contains(node),
                has_copy: true,
                generations: [(*node, 1)].into(),
            };
            (NodeId(*node), voter_state)
        };
        voters.iter().chain(learners).map(answer).collect()
    }

    #[test]
    fn a_quorum_meets_every_other_one_and_every_catch_up() {
        for size in 1..=6 {
            let ring: Vec<u64> = (0..size).collect();
            let members = members(&[&ring], &[]);
            let of = |set: u64| {
                let nodes = ring.iter().copied().filter(|node| set >> node & 1 == 1);
                answers(&nodes.collect::<Vec<_>>(), &[])
            };
            for (one, other) in
                (0..1 << size).flat_map(|one| (0..1 << size).map(move |other| (one, other)))
            {
                let is_enough =
                    members.is_quorum(&of(other)) || members.meets_every_quorum(&of(other));
                assert!(one & other != 0 || !is_enough || !members.is_quorum(&of(one)));
            }
        }
    }

    #[test]
    fn learners_count_only_if_all_answer_and_each_ring_needs_its_majority() {
        let three = members(&[&[1, 2, 3]], &[]);
        assert!(three.is_quorum(&answers(&[2, 3], &[])));
        assert!(!three.is_quorum(&answers(&[1], &[2])));
        assert!(three.is_quorum(&answers(&[], &[1, 2, 3])));
        assert!(members(&[&[1, 2, 3]], &[2, 3]).is_quorum(&answers(&[], &[1])));
        let growing = members(&[&[1, 2, 3], &[1, 2, 3, 4, 5]], &[]);
        assert!(!growing.is_quorum(&answers(&[1, 2], &[4])));
        assert!(!growing.is_quorum(&answers(&[1, 4, 5], &[])));
        assert!(growing.is_quorum(&answers(&[1, 2, 5], &[])));
        assert!(!members(&[&[]], &[]).is_quorum(&answers(&[1], &[])));
    }

    #[test]
    fn an_answer_from_before_a_later_start_is_void() {
        let mut both = answers(&[1, 2], &[]);
        both.get_mut(&NodeId(2)).unwrap().generations.insert(1, 2);
        assert!(!members(&[&[1, 2, 3]], &[]).is_quorum(&both));
    }
}
