//! The *topology*: the client's view of the members and the ring, by which it sends each request
//! straight to a replica. A node sends only the members; the client computes the ring from them,
//! and checks it against the node's fingerprint.
//!
//! A *seed* is an address that the caller has given. A *front* is a proxy, such as a gateway, that
//! hides the members.

use std::num::NonZeroU32;

use dynamokv_api::NodeNames;
use dynamokv_proto::pb;
use dynamokv_ring::{Member, NodeId, PartitionRing, Placement, Zone};

/// The ring that reads use, and the addresses of its members. Immutable: each change makes a new
/// one.
#[derive(Debug)]
pub struct Topology {
    version: u64,
    cluster_id: u64,
    predecessor: Option<u64>,
    change: u64,
    /// Ascending by id.
    nodes: Vec<Node>,
    names: NodeNames,
    ring: Option<PartitionRing>,
}

/// A member of the ring.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Node {
    /// The node id.
    pub id: NodeId,
    /// The display name.
    pub name: String,
    /// The address, `host:port`; empty if the node that sent the topology did not know it.
    pub address: String,
    /// The failure domain.
    pub zone: Zone,
    /// The relative capacity; the default is 100.
    pub weight: NonZeroU32,
    /// The membership status.
    pub status: pb::NodeStatus,
}

impl Topology {
    /// Builds the topology that one of `seeds` or a node behind them returned. A proxy returns only
    /// itself, so the seeds become the nodes. O(partitions * N * log N).
    pub(crate) fn received(version: u64, message: pb::Topology, seeds: &[String]) -> Self {
        if !message.front {
            return Self::new(version, message);
        }
        let front = |(id, seed): (u64, &String)| Node {
            id: NodeId(id),
            name: seed.clone(),
            address: seed.clone(),
            zone: Zone::default(),
            weight: NonZeroU32::MIN,
            status: pb::NodeStatus::Up,
        };
        Self {
            version,
            cluster_id: message.cluster_id,
            predecessor: message.predecessor,
            change: message.change,
            nodes: (1..).zip(seeds).map(front).collect(),
            names: NodeNames::new(
                (1..)
                    .zip(seeds)
                    .map(|(id, seed)| (NodeId(id), &**seed, false)),
            ),
            ring: None,
        }
    }

    /// Builds the topology that a node returned. A ring that cannot be computed, or differs from
    /// that of the node, is left out: requests then go to any node, which forwards them.
    /// O(partitions * N * log N).
    pub(crate) fn new(version: u64, message: pb::Topology) -> Self {
        let mut nodes: Vec<Node> = message.nodes.into_iter().map(Node::from).collect();
        nodes.sort_unstable_by_key(|node| node.id);
        let members = nodes.iter().map(|node| {
            Member::new(node.id)
                .with_weight(node.weight)
                .with_zone(node.zone.as_str())
        });
        let ring = PartitionRing::new(message.partitions, message.replicas as usize, members)
            .ok()
            .filter(|ring| ring.fingerprint() == message.fingerprint);
        if ring.is_none() {
            tracing::warn!(
                change = message.change,
                "ring not computed; nodes will forward requests"
            );
        }
        Self {
            version,
            cluster_id: message.cluster_id,
            predecessor: message.predecessor,
            change: message.change,
            names: NodeNames::new(nodes.iter().map(|node| (node.id, &*node.name, false))),
            nodes,
            ring,
        }
    }

    /// Identifies this topology; opaque.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The id of the cluster.
    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// The id of the cluster that this one replaces, as after a restore.
    pub fn predecessor(&self) -> Option<u64> {
        self.predecessor
    }

    /// The number of the membership change that made the ring. It never decreases.
    pub fn change(&self) -> u64 {
        self.change
    }

    /// The members, ascending by id; behind a gateway, the seeds.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns a member. O(log members).
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        let at = self.nodes.binary_search_by_key(&id, |node| node.id).ok()?;
        self.nodes.get(at)
    }

    /// Returns whether a member is in this zone. Behind a gateway, no zones are known. O(members).
    pub fn has_zone(&self, zone: &str) -> bool {
        self.nodes.iter().any(|node| node.zone.as_str() == zone)
    }

    /// The names of the members, for messages.
    pub fn names(&self) -> &NodeNames {
        &self.names
    }

    /// The ring that maps keys to replicas; `None` behind a gateway, or if this release computes a
    /// different ring than the cluster.
    pub fn ring(&self) -> Option<&PartitionRing> {
        self.ring.as_ref()
    }

    pub(crate) fn is_reachable(&self, id: NodeId) -> bool {
        self.node(id).is_some_and(|node| !node.address.is_empty())
    }

    /// Takes from `known` the addresses that the sender lacked. A node that has just started and is
    /// cut off may know no other one, and the client could then reach only that node.
    pub(crate) fn with_addresses_of(mut self, known: &Self) -> Self {
        for node in self.nodes.iter_mut().filter(|node| node.address.is_empty()) {
            if let Some(before) = known.node(node.id) {
                node.address.clone_from(&before.address);
            }
        }
        self
    }

    /// Returns whether this topology should replace `known`: it is of the same cluster, and not of
    /// an earlier change. During a change, nodes return different topologies for a moment.
    pub(crate) fn replaces(&self, known: &Self) -> bool {
        self.cluster_id == known.cluster_id
            && self.change >= known.change
            && self.version != known.version
    }
}

impl From<pb::TopologyNode> for Node {
    fn from(message: pb::TopologyNode) -> Self {
        Self {
            id: NodeId(message.id),
            status: message.status(),
            name: message.name,
            address: message.address,
            zone: Zone::from(message.zone),
            // A weight of 0 is invalid, and the fingerprint of the ring then differs.
            weight: NonZeroU32::new(message.weight).unwrap_or(NonZeroU32::MIN),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{topology, topology_message};

    use super::*;

    #[test]
    fn a_ring_with_another_fingerprint_is_not_used() {
        assert!(topology(5, true).ring().is_some());
        let mut message = topology_message(5);
        message.fingerprint += 1;
        assert!(Topology::new(1, message).ring().is_none());
        let mut message = topology_message(5);
        message.partitions = 3;
        assert!(Topology::new(1, message).ring().is_none());
    }

    #[test]
    fn known_addresses_stay_unless_the_sender_has_others() {
        let mut message = topology_message(4);
        for (node, address) in message.nodes.iter_mut().zip(["moved:1", "", "3:1", ""]) {
            node.address = address.to_owned();
        }

        let merged = Topology::new(2, message).with_addresses_of(&topology(3, true));
        let addresses = Vec::from_iter(merged.nodes().iter().map(|node| &*node.address));
        assert_eq!(addresses, ["moved:1", "2:1", "3:1", ""]);
    }

    #[test]
    fn an_earlier_change_or_another_cluster_is_ignored() {
        let received = |version, change, cluster_id| {
            let message = pb::Topology {
                change,
                cluster_id,
                ..topology_message(3)
            };
            Topology::new(version, message)
        };
        let known = received(1, 5, 9);
        assert!(received(2, 6, 9).replaces(&known));
        assert!(received(2, 5, 9).replaces(&known), "an address has changed");
        assert!(!received(1, 5, 9).replaces(&known));
        assert!(!received(2, 4, 9).replaces(&known));
        assert!(!received(2, 6, 8).replaces(&known));
    }
}
