//! Rebuilds the ring from the topology that a node reports. The console draws it as *arcs*, one for
//! each sampled partition, and counts the replicas that are left when nodes are down.

use std::collections::{BTreeSet, HashMap};
use std::num::NonZeroU32;

use dynamokv_ring::{Member, NodeId, PartitionRing, Placement};
use dynamokv_rpc::pb;

/// Greatest number of arcs. More would be thinner than a pixel.
const ARCS_MAX: usize = 256;

/// Computes the ring of a topology. O(partitions * N * log N).
#[doc(hidden)]
pub fn of(topology: pb::Topology) -> Option<PartitionRing> {
    let members = topology.nodes.into_iter().map(|node| {
        let weight = NonZeroU32::new(node.weight).unwrap_or(NonZeroU32::MIN);
        Member::new(NodeId(node.id))
            .with_weight(weight)
            .with_zone(node.zone.as_str())
    });
    let ring = PartitionRing::new(topology.partitions, topology.replicas as usize, members);
    // Another fingerprint means that the nodes place the keys differently than computed here.
    ring.ok()
        .filter(|ring| ring.fingerprint() == topology.fingerprint)
}

/// Returns the owners of evenly spread partitions, each by its index in `members`.
pub(crate) fn arcs(ring: &PartitionRing, members: &[pb::Member]) -> Vec<Vec<usize>> {
    let place = |(at, member): (usize, &pb::Member)| Some((member.node.parse().ok()?, at));
    let places: HashMap<NodeId, usize> = members.iter().enumerate().filter_map(place).collect();
    let step = (ring.partitions() as usize).div_ceil(ARCS_MAX);
    let owners = |id| {
        ring.owners_of(id)
            .iter()
            .filter_map(|owner| places.get(owner).copied())
    };
    ring.partition_ids()
        .step_by(step)
        .map(|id| owners(id).collect())
        .collect()
}

/// Returns the least number of owners that a partition has without these nodes. O(partitions * N).
pub(crate) fn owners_left(ring: &PartitionRing, down: &BTreeSet<NodeId>) -> usize {
    let left = |id| {
        ring.owners_of(id)
            .iter()
            .filter(|owner| !down.contains(owner))
            .count()
    };
    ring.partition_ids().map(left).min().unwrap_or(0)
}
