//! Builds the *topology* for clients: the members and their addresses, from which a client computes
//! the replicas of each key. It is cached for one *view*, this node's snapshot of the cluster.

use std::sync::Arc;

use dynamokv_coordinator::{Membership, View};
use dynamokv_gossip::{Gossip, GossipHandle, Status};
use dynamokv_ring::Member;
use dynamokv_rpc::{Topology, pb};

use super::Services;
use super::admin_format::count;

/// The topology of the view with this `phase`.
#[derive(Default)]
pub(crate) struct CachedTopology {
    /// Grows with each stage of a membership change.
    phase: u64,
    /// The id of the cluster that this one replaces, as after a restore.
    predecessor: Option<u64>,
    topology: Option<Arc<Topology>>,
}

impl Services {
    /// Returns `None` while this node is no member. Rebuilt only after a change.
    pub(crate) fn current_topology(&self) -> Option<Arc<Topology>> {
        let view = self.core.cluster.view();
        let made = self.topology.load();
        let predecessor = self.core.metadata.predecessor();
        if made.phase == view.phase && made.predecessor == predecessor {
            return made.topology.clone();
        }
        let fresh = Arc::new(describe(&view, predecessor, self.core.cluster.gossip()));
        self.topology.store(Arc::clone(&fresh));
        fresh.topology.clone()
    }
}

/// Describes the ring that reads use. Its owners take writes in every stage of a membership change
/// too.
fn describe(view: &View, predecessor: Option<u64>, gossip: &GossipHandle) -> CachedTopology {
    let ring = view.read_ring();
    let topology = view.has_member(view.me).then(|| {
        // Once reads use the next ring, the topology has the number of the change in progress.
        let change = match &view.next {
            Some(next) if next.fingerprint() == ring.fingerprint() => view.fence.change(),
            _ => view.fence.number,
        };
        let nodes = gossip.with(|gossip| {
            let show = |member: &Member| node(member, gossip);
            ring.members().iter().map(show).collect()
        });
        Arc::new(Topology::new(pb::Topology {
            cluster_id: view.fence.cluster,
            change,
            partitions: ring.partitions(),
            replicas: count(ring.replication_factor()),
            fingerprint: ring.fingerprint(),
            nodes,
            front: false,
            predecessor,
        }))
    });
    CachedTopology {
        phase: view.phase,
        predecessor,
        topology,
    }
}

fn node(member: &Member, gossip: &Gossip) -> pb::TopologyNode {
    let met = gossip.member(member.id);
    let met = met.map(|state| (&state.profile.name, &state.profile.address));
    let remembered = || gossip.remembered().find(|node| node.id == member.id);
    let known = met.or_else(|| remembered().map(|node| (&node.name, &node.address)));

    // A member of the ring that gossip has not met yet was `Up` when it was last seen.
    let status = gossip.status_of(member.id).unwrap_or(Status::Up);
    pb::TopologyNode {
        id: member.id.0,
        name: known.map_or_else(String::new, |(name, _)| name.clone()),
        address: known.map_or_else(String::new, |(_, address)| address.clone()),
        zone: member.zone.as_str().to_owned(),
        weight: member.weight.get(),
        status: pb::NodeStatus::from(status).into(),
    }
}
