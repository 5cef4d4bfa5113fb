//! Checks whether the open membership change moves data to a full disk.

use dynamokv_coordinator::View;
use dynamokv_ring::NodeId;

use super::HealthChecks;
use crate::local::problems::Kind;
use crate::local::problems::gossiped::reports;
use crate::membership::gains;

pub(super) fn check(health: &HealthChecks, view: &View) {
    let full = full_receivers(health, view).into_iter();
    health
        .problems
        .replace(Kind::ChangeRoom, full.map(|id| (id, "")));
}

/// O(members), and O(partitions) for each full disk.
fn full_receivers(health: &HealthChecks, view: &View) -> Vec<NodeId> {
    let Some(next) = &view.next else {
        return Vec::new();
    };

    let mut full: Vec<NodeId> = next.members().iter().map(|member| member.id).collect();
    let gossip = health.cluster.gossip();
    gossip.with(|gossip| full.retain(|id| reports(gossip, *id, Kind::DiskFull)));

    full.retain(|id| gains::is_receiver(view, *id));
    full
}
