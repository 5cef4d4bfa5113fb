//! A health check: reports the nodes that an upgrade has left behind. These are the running nodes
//! whose release is outdated, and those for which the migration from an earlier data format waits.

use dynamokv_ring::NodeId;

use super::HealthChecks;
use crate::cluster::migration;
use crate::local::problems::Kind;

pub(super) fn check(health: &HealthChecks) {
    let without_details = |nodes: Vec<NodeId>| nodes.into_iter().map(|id| (id, ""));

    let outdated = health.cluster.gossip().with(|gossip| {
        let running = gossip.outdated().filter(|state| !state.is_stopping());
        running.map(|state| state.id).collect()
    });
    health
        .problems
        .replace(Kind::Outdated, without_details(outdated));

    let missing = migration::waits_for(health, &health.metadata);
    health
        .problems
        .replace(Kind::Migration, without_details(missing));
}
