//! "What the cluster has decided about its members is final."
//!
//! - Each ring number has one ring: the first that any node reads from. So no node reads from the
//!   target of a change that is aborted, and a committed change is not taken back.
//! - A node that is out of the ring does not return to it, unless it lost its disk while leaving.
//! - No ring fulfils a [wish](Wish) that is void: it was cancelled, or its joiner was lost before
//!   it had its data.

use std::collections::BTreeMap;
use std::sync::Arc;

use dynamokv::coordinator::View;
use dynamokv::ring::{NodeId, Placement, ReadRing};

use super::Violation;

pub(crate) const NAME: &str = "outcomes_hold";

/// What a membership change may be asked to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wish {
    Join(NodeId),
    /// The join of a node that has failed. Unlike a cancel, that ends with its return.
    LostJoin(NodeId),
    Leave(NodeId),
    /// Another weight or zone.
    Place(NodeId),
    Replicas,
    /// All that the change with this number does.
    Change(u64),
}

impl Wish {
    fn is_fulfilled(self, number: u64, before: &dyn Placement, after: &dyn Placement) -> bool {
        match self {
            Self::Join(id) | Self::LostJoin(id) => !before.contains(id) && after.contains(id),
            Self::Leave(id) => before.contains(id) && !after.contains(id),
            Self::Place(id) => before
                .member(id)
                .zip(after.member(id))
                .is_some_and(|(old, new)| old != new),
            Self::Replicas => before.replication_factor() != after.replication_factor(),
            Self::Change(change) => change == number && !is_same(before, after),
        }
    }
}

/// The rings that nodes have read from, and what later ones must not do.
#[derive(Default)]
pub(crate) struct Outcomes {
    rings: BTreeMap<u64, Arc<dyn Placement>>,
    /// Each void wish, with the number of the last ring that may fulfil it.
    void: BTreeMap<Wish, u64>,
    /// Each node that lost its disk while leaving, with the number of the latest ring at that time.
    forgotten_leaves: BTreeMap<NodeId, u64>,
}

impl Outcomes {
    /// Notes that no ring after the one with this number may fulfil a wish.
    pub(crate) fn forbid(&mut self, wish: Wish, after: u64) {
        self.void.insert(wish, after);
    }

    /// Notes that a wish is made anew, or that its joiner is back.
    pub(crate) fn allow(&mut self, wish: Wish) {
        self.void.remove(&wish);
    }

    /// Lets a node return from its present leave. A later leave or removal is final again.
    pub(crate) fn forget_leave(&mut self, id: NodeId) {
        if let Some(&latest) = self.rings.keys().next_back() {
            self.forgotten_leaves.insert(id, latest);
        }
    }

    /// Returns whether a node has been in a ring that was read from.
    pub(crate) fn has_admitted(&self, id: NodeId) -> bool {
        self.rings.values().any(|ring| ring.contains(id))
    }

    /// Checks the present view of a node.
    pub(crate) fn see(&mut self, view: &View) -> Result<(), Violation> {
        if view.fence.cluster == 0 {
            return Ok(());
        }

        let next = view.next.iter().filter(|_| view.reads == ReadRing::Next);
        for (number, ring) in (view.fence.number..).zip([&view.current].into_iter().chain(next)) {
            self.see_ring(number, ring).map_err(|wrong| {
                Violation::of_cluster(NAME, format!("ring {number} of {} {wrong}", view.me))
            })?;
        }
        Ok(())
    }

    fn see_ring(&mut self, number: u64, ring: &Arc<dyn Placement>) -> Result<(), String> {
        let known = self.rings.entry(number).or_insert_with(|| Arc::clone(ring));
        if !is_same(&**known, &**ring) {
            return Err(format!(
                "has {:?}, but was read with {:?}",
                ring.members(),
                known.members()
            ));
        }

        let mut earlier = self.rings.range(..number);
        let Some((&last, before)) = earlier.next_back() else {
            return Ok(());
        };
        let mut ids = ring.members().iter().map(|member| member.id);
        let is_back = |id: &NodeId| {
            let first = self.forgotten_leaves.get(id).map_or(0, |at| at + 1);
            let mut judged = earlier.clone().filter(|(at, _)| **at >= first);
            !before.contains(*id) && judged.any(|(_, old)| old.contains(*id))
        };
        if let Some(id) = ids.find(is_back) {
            return Err(format!("has {id} again"));
        }

        for (wish, after) in &self.void {
            if last >= *after && wish.is_fulfilled(number, &**before, &**ring) {
                return Err(format!("fulfils {wish:?}, which is void"));
            }
        }
        Ok(())
    }
}

/// Returns whether two rings have the same members and the same N.
pub(crate) fn is_same(one: &dyn Placement, other: &dyn Placement) -> bool {
    one.members() == other.members() && one.replication_factor() == other.replication_factor()
}

#[cfg(test)]
mod tests {
    use dynamokv::ring::{Member, PartitionRing};

    use super::*;

    fn ring(members: u64) -> Arc<dyn Placement> {
        let members = (1..=members).map(|id| Member::new(NodeId(id)));
        Arc::new(PartitionRing::new(8, 3, members).unwrap())
    }

    #[test]
    fn a_number_has_one_ring_and_a_former_member_stays_out() {
        let mut outcomes = Outcomes::default();
        assert!(outcomes.see_ring(1, &ring(4)).is_ok());
        assert!(outcomes.see_ring(1, &ring(3)).is_err());
        assert!(outcomes.see_ring(2, &ring(3)).is_ok());
        assert!(outcomes.see_ring(3, &ring(4)).is_err());
    }

    #[test]
    fn a_node_that_forgot_its_leave_returns_once() {
        let mut outcomes = Outcomes::default();
        assert!(outcomes.see_ring(1, &ring(4)).is_ok());
        outcomes.forget_leave(NodeId(4));

        assert!(outcomes.see_ring(2, &ring(3)).is_ok());
        assert!(outcomes.see_ring(3, &ring(4)).is_ok());
        assert!(outcomes.see_ring(4, &ring(3)).is_ok());
        assert!(outcomes.see_ring(5, &ring(4)).is_err());
    }

    #[test]
    fn a_void_wish_is_not_fulfilled_until_it_is_made_anew() {
        for (wish, members) in [
            (Wish::Join(NodeId(5)), 5),
            (Wish::Leave(NodeId(4)), 3),
            (Wish::Change(2), 3),
        ] {
            let mut outcomes = Outcomes::default();
            outcomes.forbid(wish, 1);
            assert!(outcomes.see_ring(1, &ring(4)).is_ok());
            assert!(outcomes.see_ring(2, &ring(members)).is_err());

            outcomes.allow(wish);
            assert!(outcomes.see_ring(2, &ring(members)).is_ok());
        }
    }
}
