//! Recognises a node that has lost its data directory, and has returned with a new id.
//!
//! Its *former self* is the member with the same address, unless the new node was given another
//! name. A node without a configured name has its id as the name.

use dynamokv_ring::NodeId;

use super::Gossip;
use crate::NodeState;

/// The member whose address another node has.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FormerSelf {
    /// Its id.
    pub member: NodeId,
    /// Whether the match is certain: no other member matches, this one is in the current ring, and
    /// both nodes have the same configured name, or none.
    pub is_former_self: bool,
}

impl Gossip {
    /// Returns the former self of a node, if one is in a ring. O(members * log nodes).
    #[doc(hidden)]
    pub fn former_self_of(&self, id: NodeId) -> Option<FormerSelf> {
        let ring_state = self.ring_state.as_ref()?;
        let address = self.member(id)?.profile.address.as_str();
        let name = self.configured_name(id);

        let coming = ring_state.open.iter().flat_map(|open| open.target.ids());
        let coming = coming.filter(|other| !ring_state.current.contains(*other));
        let mut former_selves = ring_state.current.ids().chain(coming).filter(|other| {
            *other != id
                && self.last_address_of(*other) == Some(address)
                && (name.is_none() || name == self.configured_name(*other))
        });

        let member = former_selves.next()?;
        Some(FormerSelf {
            member,
            is_former_self: former_selves.next().is_none()
                && ring_state.current.contains(member)
                && name == self.configured_name(member),
        })
    }

    /// Returns whether a node went down before it could join in place of its former self, and yet
    /// another node is live at that address now. Such a node is ignored until it is forgotten.
    #[doc(hidden)]
    pub fn is_superseded(&self, state: &NodeState) -> bool {
        let has_address = |other: &NodeState| other.profile.address == state.profile.address;
        !self.is_live(state.id)
            && !self.in_a_ring(state.id)
            && self.former_self_of(state.id).is_some()
            && self
                .members()
                .any(|other| has_address(other) && self.is_live(other.id))
    }

    /// Returns the former self that keeps a node from joining, since both would be in the ring. A
    /// node that asks to replace a member is not kept out.
    pub(super) fn held_by_former_self(&self, state: &NodeState) -> Option<NodeId> {
        // A replacement names itself as the dead node until it is ready to name the real one.
        let is_granted_alone = |dead: NodeId| dead == state.id || self.in_a_ring(dead);
        // `held.former_selves` is the switch by which the program turns this rule on.
        let may_be_held = self.held.former_selves
            && state.profile.status.wants_in()
            && !self.in_a_ring(state.id)
            && !state.replaces().is_some_and(is_granted_alone);
        may_be_held.then(|| Some(self.former_self_of(state.id)?.member))?
    }

    fn configured_name(&self, id: NodeId) -> Option<&str> {
        let name = match self.member(id) {
            Some(state) => &state.profile.name,
            None => &self.remembered_node(id)?.name,
        };
        (!name.is_empty() && name.parse().ok() != Some(id)).then_some(name)
    }
}
