//! Selects the node for the next attempt of a request. The client prefers a healthy replica of the
//! key (an *owner*), since any other node would have to forward the request. A node is *avoided*
//! while its circuit breaker is open, and *near* if it is in the client's zone.

use dynamokv_quorum::PeerHealth;
use dynamokv_ring::{NodeId, Placement, Token, Zone};

use crate::Topology;

/// Returns the next node that was not `tried`: first replicas of the token, then the other members
/// in their order as fallbacks, then avoided nodes by their `health`. In each of these classes,
/// nodes of `zone` come first.
///
/// `random` spreads requests over the replicas. `None` if all were tried or no
/// node is known.
///
/// O(N * log members) without allocation while a replica is left; otherwise O(members * log members).
pub(crate) fn next(
    topology: &Topology,
    token: Token,
    zone: Option<&Zone>,
    tried: &[NodeId],
    health: impl Fn(NodeId) -> PeerHealth,
    random: u64,
) -> Option<NodeId> {
    let open = |node: &NodeId| !tried.contains(node) && topology.is_reachable(*node);
    let is_healthy = |node: &NodeId| health(*node) == PeerHealth::Healthy;
    let is_near = |node: &NodeId| {
        zone.is_some_and(|zone| topology.node(*node).is_some_and(|node| node.zone == *zone))
    };
    let best = |nodes: &[NodeId], random| {
        let nodes = near_first(nodes, is_near, random).filter(open);
        nodes
            .clone()
            .find(is_healthy)
            .or_else(|| nodes.min_by_key(|node| health(*node)))
    };
    // Without a ring, as behind a gateway, any node will do.
    let Some(ring) = topology.ring() else {
        let nodes: Vec<NodeId> = topology.nodes().iter().map(|node| node.id).collect();
        return best(&nodes, random);
    };
    let owner = best(ring.owners(token), random).filter(is_healthy);
    owner.or_else(|| best(&ring.ranking(token), 0))
}

/// Returns the near nodes and then the others. Each group is rotated by itself, so that each of its
/// nodes is the first equally often.
fn near_first(
    nodes: &[NodeId],
    is_near: impl Fn(&NodeId) -> bool + Copy,
    random: u64,
) -> impl Iterator<Item = NodeId> + Clone {
    let rotated = move |near: bool| {
        let group = nodes
            .iter()
            .copied()
            .filter(move |node| is_near(node) == near);
        let count = group.clone().count();
        let start = random.checked_rem(count as u64).unwrap_or(0) as usize;
        group.cycle().skip(start).take(count)
    };
    rotated(true).chain(rotated(false))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;
    use crate::testing::{topology, topology_in_zones};

    proptest! {
        /// Compares with a plain sort of all members by their role for the key.
        #[test]
        fn the_best_remaining_class_of_nodes_is_chosen(
            members in 1..12_u64,
            token in any::<u64>(),
            random in any::<u64>(),
            tried in prop::collection::btree_set(1..14_u64, 0..8),
            avoided in prop::collection::btree_set(1..14_u64, 0..8),
            knows_the_ring in any::<bool>(),
            zone in prop::option::of(0..4_u64),
        ) {
            let mut message = topology_in_zones(members, 3, 3);
            message.fingerprint ^= u64::from(!knows_the_ring);
            let topology = Topology::new(1, message);
            let named = zone.map(|zone| Zone::from(zone.to_string()));
            let token = Token(token);
            let tried: Vec<NodeId> = tried.into_iter().map(NodeId).collect();
            let avoided: BTreeSet<NodeId> = avoided.into_iter().map(NodeId).collect();
            let health = |node: NodeId| match avoided.contains(&node) {
                false => PeerHealth::Healthy,
                true if node.0 < 6 => PeerHealth::Unreachable,
                true => PeerHealth::Impaired,
            };
            let class = |node: &NodeId| {
                let owner = topology.ring().is_some_and(|ring| ring.owners(token).contains(node));
                let role = match (owner, avoided.contains(node)) {
                    (true, false) => 0,
                    (false, false) => 1,
                    (_, true) => 2,
                };
                (role, health(*node), zone != Some(node.0 % 3))
            };
            let left: Vec<NodeId> = (1..=members).map(NodeId).filter(|node| !tried.contains(node)).collect();
            let next = next(&topology, token, named.as_ref(), &tried, health, random);
            prop_assert_eq!(next.is_some(), !left.is_empty());
            if let Some(node) = next {
                prop_assert!(left.contains(&node));
                prop_assert_eq!(class(&node), left.iter().map(class).min().unwrap());
            }
        }
    }

    #[test]
    fn requests_are_spread_over_the_replicas() {
        let counts = |topology: &Topology, zone: Option<&str>| {
            let zone = zone.map(Zone::from);
            let mut counts = BTreeMap::new();
            for random in 0..300 {
                let node = next(
                    topology,
                    Token(7),
                    zone.as_ref(),
                    &[],
                    |_| PeerHealth::Healthy,
                    random,
                );
                *counts.entry(node.unwrap()).or_insert(0) += 1;
            }
            counts.into_values().collect::<Vec<u32>>()
        };
        assert_eq!(counts(&topology(5, true), None), [100; 3]);
        let sites = Topology::new(1, topology_in_zones(6, 2, 4));
        assert_eq!(counts(&sites, Some("1")), [150; 2]);
        assert_eq!(counts(&sites, Some("unknown")), [75; 4]);
    }
}
