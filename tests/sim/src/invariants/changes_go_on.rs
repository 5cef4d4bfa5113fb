//! "A membership change finishes although a member is away."
//!
//! It must if a majority of each ring's members is there, and of the old and the new owners of each
//! partition that moves. An owner that is being removed counts as down. Owners of which none is
//! away need no majority.

use std::collections::BTreeSet;

use dynamokv::ring::{NodeId, Placement};

pub(crate) const NAME: &str = "changes_go_on";

/// The members that take no part in a change.
pub(crate) struct Missing<'a> {
    /// Those that will return.
    pub(crate) away: &'a BTreeSet<NodeId>,
    /// The one that has lost its disk, and is removed or replaced.
    pub(crate) lost: Option<NodeId>,
}

impl Missing<'_> {
    /// Returns whether the change from `current` to `next` must finish. With the same ring twice,
    /// returns whether a change must begin.
    pub(crate) fn allow(&self, current: &dyn Placement, next: &dyn Placement) -> bool {
        let can_move = |partition| {
            let old = BTreeSet::from_iter(current.owners_of(partition).iter().copied());
            let new = BTreeSet::from_iter(next.owners_of(partition).iter().copied());
            let loses_owner = self.lost.is_some_and(|lost| current.owns(lost, partition));
            let stays = old == new && !loses_owner;
            stays || self.leave_enough(&old) && self.leave_enough(&new)
        };

        // A change of N waits for all members, and each change for those that leave.
        current.replication_factor() == next.replication_factor()
            && self.away.is_disjoint(&(&members(current) - &members(next)))
            && self.leave_majority(&members(current))
            && self.leave_majority(&members(next))
            && current.partition_ids().all(can_move)
    }

    fn leave_enough(&self, owners: &BTreeSet<NodeId>) -> bool {
        self.away.is_disjoint(owners) || self.leave_majority(owners)
    }

    fn leave_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let there = nodes.difference(self.away);
        2 * there.filter(|id| Some(**id) != self.lost).count() > nodes.len()
    }
}

/// Returns the ids of the members of a ring.
pub(crate) fn members(ring: &dyn Placement) -> BTreeSet<NodeId> {
    ring.members().iter().map(|member| member.id).collect()
}

#[cfg(test)]
mod tests {
    use dynamokv::ring::{Member, PartitionRing};

    use super::*;

    /// Returns whether a sixth node must get into a ring of five.
    fn must_join(replicas: usize, away: &[u64], lost: Option<u64>) -> bool {
        let ring = |nodes| {
            let members = (1..=nodes).map(|id| Member::new(NodeId(id)));
            PartitionRing::new(256, replicas, members).unwrap()
        };
        let missing = Missing {
            away: &away.iter().copied().map(NodeId).collect(),
            lost: lost.map(NodeId),
        };
        missing.allow(&ring(5), &ring(6))
    }

    #[test]
    fn a_change_needs_most_of_the_owners_or_all_that_are_not_removed() {
        assert!(must_join(3, &[1], None));
        assert!(must_join(4, &[1], None));
        assert!(must_join(5, &[1, 2], None));
        assert!(must_join(2, &[], Some(2)));

        assert!(!must_join(2, &[1], None));
        assert!(!must_join(3, &[1, 2], None));
        assert!(!must_join(3, &[1], Some(2)));
        assert!(!must_join(4, &[1], Some(2)));
    }
}
