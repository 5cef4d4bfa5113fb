//! Fits the number of members and the replication factor (N) to each other. A member may not leave
//! if too few would remain to serve requests, and N grows as members join.
//!
//! The *coming ring* is the target of the open membership change, or else the current ring.
//! `self.held` lists the requests that the planner must leave out, such as cancelled ones.

use std::collections::BTreeSet;

use dynamokv_ring::NodeId;

use super::Gossip;
use crate::{RingMembers, Status};

impl Gossip {
    /// Lets the changes that this node proposes raise N to the number of members, up to `goal`. A
    /// number that the [rules](crate::RingRules::replicas) demand takes precedence.
    #[doc(hidden)]
    pub fn grow_replicas_to(&mut self, goal: usize) {
        self.replicas_goal = goal;
    }

    /// Returns the N to which a ring of these members should grow, if that is more than it has.
    pub(super) fn grown_replicas(&self, ring: &RingMembers) -> Option<usize> {
        let replicas = self.replicas_goal.min(ring.members.len());

        // A change of N cannot go on without a member that is down.
        let is_due = replicas > ring.replicas && ring.ids().all(|id| self.is_live(id));
        (is_due && !self.held.replicas).then_some(replicas)
    }

    /// Returns the members of the coming ring that are not to be removed.
    fn remaining_members(&self) -> BTreeSet<NodeId> {
        let Some(ring_state) = &self.ring_state else {
            return BTreeSet::new();
        };
        let coming = self
            .open_change()
            .map_or(&ring_state.current, |open| &open.target);
        &coming.ids().collect() - &self.removals()
    }

    fn asks_to_leave(&self, id: NodeId) -> bool {
        let status = self.member(id).map(|state| state.profile.status);
        status == Some(Status::Leaving) && !self.held.withdrawn.contains(&id)
    }

    /// Returns the members of the coming ring that neither leave nor are to be removed.
    #[doc(hidden)]
    pub fn staying_members(&self) -> BTreeSet<NodeId> {
        let mut members = self.remaining_members();
        members.retain(|id| !self.asks_to_leave(*id));
        members
    }

    /// Returns the members whose leave waits, since [too few](crate::HeldRequests::members_min)
    /// would stay. Of several that ask at the same time, those with the lowest ids go.
    #[doc(hidden)]
    pub fn held_leaves(&self) -> BTreeSet<NodeId> {
        let members = self.remaining_members();
        let spare = members.len().saturating_sub(self.held.members_min);

        let leavers = members.into_iter();
        let leavers = leavers.filter(|id| self.asks_to_leave(*id) && self.is_live(*id));
        // The first `spare` members may leave, and the others wait.
        leavers.skip(spare).collect()
    }
}
