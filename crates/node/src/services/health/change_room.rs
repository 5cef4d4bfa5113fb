//! Checks whether the open membership change waits for room on a disk.

use dynamokv_coordinator::View;
use dynamokv_gossip::{Gossip, Stage};
use dynamokv_ring::NodeId;

use super::HealthChecks;
use crate::local::problems::Kind;
use crate::local::problems::gossiped::reports;
use crate::membership::change_executor::full_disk::shortfall;
use crate::membership::gains;

pub(super) fn check(health: &HealthChecks, view: &View) {
    let gossip = health.cluster.gossip();
    let lacking = gossip.with(|gossip| lacking_room(gossip, view));
    health.problems.replace(Kind::ChangeRoom, lacking);
}

/// Returns the full nodes that hold the change up, and what each lacks. O(members), and
/// O(partitions) for each full disk.
fn lacking_room(gossip: &Gossip, view: &View) -> Vec<(NodeId, String)> {
    let Some((next, open)) = view.next.as_ref().zip(gossip.open_change()) else {
        return Vec::new();
    };

    let mut full: Vec<NodeId> = next.members().iter().map(|member| member.id).collect();
    full.retain(|id| reports(gossip, *id, Kind::DiskFull));
    if full.is_empty() {
        return Vec::new();
    }

    let blockers = gossip.change_blockers();
    let holds_up = |id: NodeId| {
        let stage = gossip
            .member(id)
            .and_then(|state| state.stage_mark()?.stage_of(open.id()));
        match gains::is_relieved(view, id) {
            // A disk on which even compaction lacks room takes no vote and no stage.
            true if reports(gossip, id, Kind::Compaction) => true,
            true => blockers.contains(&id) && shortfall(gossip, id).is_some(),
            false if gains::is_receiver(view, id) => stage < Some(Stage::Streamed),
            // It gains nothing, but its catch-up with the registers needs room too.
            false => blockers.contains(&id) && reports(gossip, id, Kind::Transfers),
        }
    };
    let lack = |id| {
        let mib = shortfall(gossip, id).map(|bytes| bytes.div_ceil(1 << 20));
        mib.map(|mib| format!("it needs about {mib} MiB more"))
    };

    full.retain(|id| holds_up(*id));
    full.into_iter()
        .map(|id| (id, lack(id).unwrap_or_default()))
        .collect()
}
