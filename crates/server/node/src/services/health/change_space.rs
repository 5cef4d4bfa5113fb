//! A health check: reports the nodes whose full disk holds up the membership change in progress.
//!
//! A change goes through *stages*, which each node acknowledges in gossip. A node is *relieved* if
//! the change takes at least as many partitions from it as it gives it. A *register* is a
//! linearizable key.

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
    let has_registers = health.keyspaces.has_linearizable();
    let lacking = gossip.with(|gossip| lacking_space(gossip, view, has_registers));
    health.problems.replace(Kind::ChangeSpace, lacking);
}

/// Returns the full nodes that hold the change up, and what each lacks. O(members), and
/// O(partitions) for each full disk.
fn lacking_space(gossip: &Gossip, view: &View, has_registers: bool) -> Vec<(NodeId, String)> {
    let Some((next, open)) = view.next.as_ref().zip(gossip.open_change()) else {
        return Vec::new();
    };

    let mut full: Vec<NodeId> = next.members().iter().map(|member| member.id).collect();
    full.retain(|id| reports(gossip, *id, Kind::DiskFull));
    if full.is_empty() {
        return Vec::new();
    }

    let blockers = gossip.change_blockers();
    // A node that has not reached the stage `Streamed` is still receiving its partitions.
    let is_streaming = |id: NodeId| {
        let mark = gossip.member(id).and_then(|state| state.stage_mark());
        mark.and_then(|mark| mark.stage_of(open.id())) < Some(Stage::Streamed)
    };
    let holds_up = |id: NodeId| {
        match gains::is_relieved(view, id) {
            // A disk on which even compaction lacks free space takes no vote and no stage.
            true if reports(gossip, id, Kind::Compaction) => true,
            true => blockers.contains(&id) && shortfall(gossip, id).is_some(),
            false if gains::is_receiver(view, id) => is_streaming(id),
            // It gains nothing, but its catch-up with the registers needs free space too.
            false => blockers.contains(&id) && reports(gossip, id, Kind::Transfers),
        }
    };
    let lack = |id| {
        let mib = shortfall(gossip, id).map(|bytes| bytes.div_ceil(1 << 20));
        mib.map(|mib| format!("it needs about {mib} MiB more"))
    };

    // A register whose last write has failed halfway needs a round, in which full owners must vote.
    let members = || next.members().iter().map(|member| member.id);
    let is_stuck = |id| is_streaming(id) && reports(gossip, id, Kind::Transfers);
    let lacks_votes = has_registers
        && members().all(|id| gossip.is_live(id))
        && members().any(|id| is_stuck(id) && !full.contains(&id));

    let named = full.iter().filter_map(|id| match holds_up(*id) {
        true => Some((*id, lack(*id).unwrap_or_default())),
        false => lacks_votes.then(|| (*id, "it must store votes for linearizable keys".to_owned())),
    });
    named.collect()
}
