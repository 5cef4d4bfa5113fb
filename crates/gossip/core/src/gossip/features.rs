//! Keeps nodes of too old a release out of the cluster.
//!
//! Each node gossips the features that it supports. One that lacks the required feature is
//! *outdated*: it counts as down, its gossip is refused, and it gets none.
//!
//! Invariant: that holds for one *generation* (run) of the node, so its next start is heard again.

use dynamokv_ring::NodeId;

use super::Gossip;
use crate::{Error, Header, NodeState, Result, RingState};

/// Key of the features that the node supports, separated by commas.
pub const KEY_FEATURES: &str = "features";

impl Gossip {
    /// Returns whether a node is known to support a feature.
    pub fn supports(&self, id: NodeId, feature: &str) -> bool {
        self.member(id).is_some_and(|state| lists(state, feature))
    }

    /// Returns the members of the current and the next ring that are not known to support a
    /// feature, except those that the open membership change removes. O(members).
    pub fn unaware_of(&self, feature: &str) -> Vec<NodeId> {
        let members = self.ring_state().map(RingState::needed).unwrap_or_default();
        let unaware = members.into_iter();
        unaware.filter(|id| !self.supports(*id, feature)).collect()
    }

    /// Makes the nodes without this feature outdated. It replaces the feature that was required
    /// before. O(nodes) if it is another one.
    pub fn require_feature(&mut self, feature: &'static str) {
        if self.required_feature.replace(feature) == Some(feature) {
            return;
        }

        for id in Vec::from_iter(self.peers.keys().copied()) {
            self.review_exclusion(id);
            self.update_liveness(id);
        }
    }

    /// Returns the nodes whose latest known start lacks the required feature.
    pub fn outdated(&self) -> impl Iterator<Item = &NodeState> {
        let peers = self.peers.values().map(|peer| peer.state.as_ref());
        peers.filter(|state| self.lacks_required_feature(state))
    }

    /// Returns whether this start of a node lacks the required feature. O(log nodes).
    pub fn is_outdated(&self, id: NodeId, generation: u64) -> bool {
        let state = self.peers.get(&id).map(|peer| peer.state.as_ref());
        state.is_some_and(|state| {
            // A state may arrive in parts. Refusing a node whose list of features has not arrived
            // yet would keep it from ever sending that list.
            let has_told = state.value(KEY_FEATURES).is_some();
            has_told && state.generation == generation && self.lacks_required_feature(state)
        })
    }

    pub(super) fn refuse_if_outdated(&self, sender: &Header) -> Result<()> {
        if self.is_outdated(sender.from, sender.generation) {
            return Err(Error::Outdated { id: sender.from });
        }
        Ok(())
    }

    /// Returns whether an outdated node has this address. Nothing is sent there: after any message,
    /// that node would count this one as live, and itself as ready.
    pub(super) fn is_address_of_outdated(&self, address: &str) -> bool {
        self.outdated().any(|state| {
            state.profile.address == address && self.is_outdated(state.id, state.generation)
        })
    }

    /// Returns whether a node counts as down whatever its heartbeats show.
    pub(super) fn is_excluded(&self, state: &NodeState) -> bool {
        state.is_stopping() || self.lacks_required_feature(state)
    }

    /// Brings the failure detector up to date with [`is_excluded`](Self::is_excluded).
    pub(super) fn review_exclusion(&mut self, id: NodeId) {
        let is_excluded = self.member(id).is_some_and(|state| self.is_excluded(state));
        if let Some(row) = self.nodes.get_mut(id) {
            row.liveness.excluded = is_excluded;
        }
    }

    fn lacks_required_feature(&self, state: &NodeState) -> bool {
        self.required_feature
            .is_some_and(|feature| !lists(state, feature))
    }
}

fn lists(state: &NodeState, feature: &str) -> bool {
    let supported = state.value(KEY_FEATURES).unwrap_or_default();
    supported.split(',').any(|supported| supported == feature)
}
