//! Records who joins and who leaves the ring in the audit log.

use dynamokv_gossip::{Gossip, RingMembers};
use dynamokv_ring::NodeId;

/// Records a membership change that this node has proposed, one event for each node that joins or
/// leaves.
pub(super) fn record(gossip: &Gossip, current: &RingMembers, target: &RingMembers) {
    for id in added(current, target) {
        event(gossip, id, "join");
    }
    for id in added(target, current) {
        event(gossip, id, "leave");
    }
}

fn added(before: &RingMembers, after: &RingMembers) -> impl Iterator<Item = NodeId> {
    let ids = after.members.iter().map(|member| member.id);
    ids.filter(|id| !before.contains(*id))
}

fn event(gossip: &Gossip, id: NodeId, method: &str) {
    let profile = gossip.member(id).map(|state| &state.profile);
    let name = profile.map_or_else(|| id.to_string(), |profile| profile.name.clone());
    tracing::info!(
        target: "dynamokv::audit",
        identity = name,
        address = profile.map_or("-", |profile| profile.address.as_str()),
        request = "-",
        method,
        outcome = "proposed",
        "membership",
    );
}
