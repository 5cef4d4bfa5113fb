//! Computes where hinted handoff must deliver a hint. That is usually the replica that it was kept
//! for, its *target*, but a membership change may give the key other *owners* (replicas).
//!
//! `View` is this node's snapshot of the cluster. During a change it has two rings, the current and
//! the next one, and a *write set* is the owners in one ring that gets writes.

use dynamokv_ring::{NodeId, Token};

use crate::View;

impl View {
    /// Returns the nodes of all [write sets](Self::write_sets), each once, by id.
    pub fn write_owners(&self, token: Token) -> Vec<NodeId> {
        let mut owners = self.write_sets(token).concat();
        owners.sort();
        owners.dedup();
        owners
    }

    /// Returns the nodes that must have a hint for `target` before it is deleted: the target
    /// itself. If the target is a current owner, also the nodes that gain the key in the next ring,
    /// since they may copy the key from the target. If the target no longer owns the key, all
    /// owners.
    pub fn hint_recipients(&self, target: NodeId, token: Token) -> Vec<NodeId> {
        if !self.takes_writes(target, token) {
            return self.write_owners(token);
        }

        // If the target itself gains the key, no node copies from it, so it is the only recipient.
        // Its hints must not wait for another new owner: the copying of data to the target ends
        // only when they are delivered. If that other owner were dead, the change would never end,
        // and the dead node cannot be removed before it has.
        let mut recipients = vec![target];
        if let [current, next] = &*self.write_sets(token)
            && current.contains(&target)
        {
            recipients.extend(next.iter().filter(|node| !current.contains(node)));
        }
        recipients
    }
}
