//! What this node remembers of the others across its own restart. The other nodes detect a stale
//! data directory by what they remember, so a restart of all of them at once must not lose it.
//!
//! A *generation* is the number of one run of a node, and a *heartbeat* a counter that it raises in
//! each gossip round. A node whose numbers have gone back is refused. A remembered node is *unmet*
//! until it is heard from in this run. A peer has *accepted* this node once its gossip shows that
//! it knows the present generation, and so has not refused it.

use std::collections::BTreeMap;
use std::time::Instant;

use dynamokv_ring::NodeId;

use super::Gossip;
use crate::{Message, Outgoing, RingState};

/// A node as another node remembers it across its own restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownNode {
    /// Its id.
    pub id: NodeId,
    /// Its display name.
    pub name: String,
    /// Its last known address.
    pub address: String,
    /// Its latest generation.
    pub generation: u64,
    /// The greatest heartbeat received from it, over all its generations.
    pub heartbeat: u64,
    /// The random number of the process with this generation; 0 if unknown. A second process with the
    /// same generation runs on a copy of the data directory from before the first one.
    pub process: u64,
}

/// A remembered node that was not heard from since this node started.
#[derive(Debug)]
pub(super) struct RememberedNode {
    node: KnownNode,
    /// Whether it could not be reached at its known address.
    unreachable: bool,
}

impl Gossip {
    /// Sets the nodes known from before this start. A node that returns with a smaller generation
    /// or heartbeat is refused.
    pub fn remember(&mut self, nodes: impl IntoIterator<Item = KnownNode>) {
        let others = nodes.into_iter().filter(|node| node.id != self.local.id);
        self.unmet = others
            .map(|node| {
                let unreachable = false;
                (node.id, RememberedNode { node, unreachable })
            })
            .collect();
    }

    /// Returns the remembered ring members that were not heard from since this node started.
    pub fn remembered(&self) -> impl Iterator<Item = &KnownNode> {
        self.unmet_members().map(|unmet| &unmet.node)
    }

    /// Returns what to remember of the others across a restart. O(nodes).
    pub fn memory(&self) -> BTreeMap<NodeId, KnownNode> {
        let met = self.peers.values().map(|peer| KnownNode {
            id: peer.state.id,
            name: peer.state.profile.name.clone(),
            address: peer.state.profile.address.clone(),
            generation: peer.state.generation,
            heartbeat: self.confirmed_heartbeat(peer.state.id),
            process: self.process_of(peer.state.id, peer.state.generation),
        });
        let nodes = self.remembered().cloned().chain(met);
        nodes.map(|node| (node.id, node)).collect()
    }

    /// Returns the random number of the process with which a node began this generation; 0 if
    /// unknown.
    pub(super) fn process_of(&self, id: NodeId, generation: u64) -> u64 {
        let heard = self.peers.get(&id).and_then(|peer| peer.process);
        let remembered = || {
            let node = self.unmet.get(&id).map(|unmet| &unmet.node)?;
            Some((node.generation, node.process))
        };
        let known = heard.or_else(remembered);
        let known = known.filter(|(of, _)| *of == generation);
        known.map_or(0, |(_, process)| process)
    }

    /// Returns whether the reachable members of the rings have accepted the present generation of
    /// this node, except those to be removed. In a large cluster, some of them are enough.
    ///
    /// Until then, this node may be running on a stale copy of its data directory, which only
    /// another member can tell. O(members).
    pub fn is_accepted(&self) -> bool {
        let mut accepted = 0;
        let mut waiting = 0;
        for id in self.members_to_meet() {
            if self.is_known_to(id) {
                accepted += 1;
            } else if self.may_be_reached(id) {
                waiting += 1;
            }
        }
        waiting == 0 || accepted >= ACCEPTED_ENOUGH
    }

    /// Returns whether another member has accepted the present generation of this node, or there is
    /// none. O(members).
    pub fn is_accepted_by_another(&self) -> bool {
        let mut others = self.members_to_meet().peekable();
        others.peek().is_none() || others.any(|id| self.is_known_to(id))
    }

    /// Starts exchanges with the members that have not accepted the present generation of this node
    /// yet, for a node that waits for that. [`poll_outgoing`](Self::poll_outgoing) returns the
    /// messages. O(members).
    pub fn introduce(&mut self, now: Instant) {
        self.advance(now);
        let waiting = |id: &NodeId| !self.is_known_to(*id) && self.may_be_reached(*id);
        let places: Vec<(NodeId, String)> = self
            .members_to_meet()
            .filter(waiting)
            .filter_map(|id| Some((id, self.last_address_of(id)?.to_owned())))
            .take(ACCEPTED_ENOUGH)
            .collect();
        for outgoing in self.syns(places) {
            self.probing.push(outgoing);
        }
    }

    fn members_to_meet(&self) -> impl Iterator<Item = NodeId> + '_ {
        let needed = self.ring_state.as_ref().map(RingState::needed);
        let removals = self.removals();
        let others = needed.unwrap_or_default().into_iter();
        others.filter(move |id| *id != self.local.id && !removals.contains(id))
    }

    /// A member that was not contacted yet counts as reachable.
    fn may_be_reached(&self, id: NodeId) -> bool {
        match self.nodes.get(id) {
            Some(row) => row.liveness.live,
            None => self.may_be_at_remembered_address(id),
        }
    }

    /// Returns the address of a node, or the remembered one if it was not met since this start.
    pub fn last_address_of(&self, id: NodeId) -> Option<&str> {
        let remembered = || self.remembered_node(id).map(|node| node.address.as_str());
        self.address_of(id).or_else(remembered)
    }

    pub(super) fn remembered_node(&self, id: NodeId) -> Option<&KnownNode> {
        self.unmet.get(&id).map(|unmet| &unmet.node)
    }

    /// Returns whether the node may still be at its remembered address.
    pub(super) fn may_be_at_remembered_address(&self, id: NodeId) -> bool {
        self.unmet.get(&id).is_some_and(|unmet| !unmet.unreachable)
    }

    /// Pings the node at its known address.
    pub(super) fn ping_known_address(&mut self, id: NodeId) {
        let to = self.last_address_of(id).map(str::to_owned);
        if let Some(to) = to {
            let message = Message::Ping(self.header());
            let to_node = Some(id);
            self.probing.push(Outgoing {
                to,
                to_node,
                message,
            });
        }
    }

    pub(super) fn note_unreachable(&mut self, id: NodeId) {
        if let Some(unmet) = self.unmet.get_mut(&id) {
            unmet.unreachable = true;
        }
    }

    fn unmet_members(&self) -> impl Iterator<Item = &RememberedNode> {
        let ring_state: Option<&RingState> = self.ring_state.as_ref();
        let in_a_ring = move |id| ring_state.is_some_and(|ring_state| ring_state.in_a_ring(id));
        self.unmet.values().filter(move |unmet| {
            let id = unmet.node.id;
            in_a_ring(id) && !self.left.contains_key(&id) && !self.peers.contains_key(&id)
        })
    }
}

/// Number of members whose acceptance is enough: what one of them knows has spread to all members
/// of a large cluster.
const ACCEPTED_ENOUGH: usize = 8;
