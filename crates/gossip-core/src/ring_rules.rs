//! What the data in a ring demands of its membership changes.

use dynamokv_ring::NodeId;

/// Rules that restrict or extend the planned changes. The defaults are those of a plain ring.
pub(crate) trait RingRules {
    /// Returns the number of copies (N) that the next ring should have, if one was ordered.
    fn ordered_replicas(&self) -> Option<usize> {
        None
    }

    /// Returns whether the node can follow a change of the number of copies.
    fn follows_replicas(&self, _id: NodeId) -> bool {
        true
    }

    /// Returns whether a node outside the rings may become a member.
    fn may_enter(&self, _id: NodeId) -> bool {
        true
    }

    /// Returns whether some data is lost with a majority of its owners.
    fn needs_most_owners(&self) -> bool {
        false
    }
}
