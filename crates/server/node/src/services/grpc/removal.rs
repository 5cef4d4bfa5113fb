//! Carries out the admin commands that remove dead nodes from the cluster: one, or all of a zone
//! together with a new number of replicas. `membership::removal` records the request.

use std::collections::BTreeSet;

use dynamokv_gossip::Gossip;
use dynamokv_ring::{Member, NodeId, Zone};
use dynamokv_rpc::pb;
use dynamokv_storage::planted;

use super::admin_fields::{node_id, zone};
use super::admin_format::names;
use super::preview::{REPLICAS_MAX, warn};
use crate::local::admin_error::AdminError;
use crate::local::audience::Audience;
use crate::local::words::counted;
use crate::membership::removal::Removal;
use crate::requests::data_path::DataPath;

/// With a single copy, the next lost disk would lose data.
const REPLICAS_MIN: usize = 2;

pub(super) async fn remove_node(
    core: &DataPath,
    request: &pb::RemoveRequest,
) -> Result<(), AdminError> {
    let node = node_id("node", &request.node)?;
    let removal = Removal {
        registers: &core.registers,
        without_majority: request.without_majority,
        audience: Audience::Operator,
    };
    removal.request(node).await
}

pub(super) async fn remove_zone(
    core: &DataPath,
    request: pb::RemoveZoneRequest,
) -> Result<pb::RemoveZoneResponse, AdminError> {
    let zone = zone(request.zone)?;
    let replicas = request.replicas as usize;
    let without_majority = request.without_majority;
    let lost = check_zone(core, &zone, replicas)?;

    let mut response = pb::RemoveZoneResponse::default();
    response.nodes = names(lost.iter().copied());
    if request.dry_run {
        return Ok(response);
    }

    let removal = Removal {
        registers: &core.registers,
        without_majority,
        audience: Audience::Operator,
    };
    // A gossiped removal cannot be withdrawn, so a disk that cannot save it must fail the command
    // first.
    removal.test_disk().await?;
    // A node of the zone may still be joining. Its join is withdrawn or aborted first.
    for node in &lost {
        removal.end_join(*node).await?;
    }

    let ask = |gossip: &mut Gossip| {
        // The abort of a join has taken its nodes out of the rings.
        let mut lost = lost;
        lost.retain(|id| {
            gossip
                .ring_state()
                .is_some_and(|ring_state| ring_state.in_a_ring(*id))
        });

        // `planted` switches on a deliberate bug, and only in tests.
        let kept = gossip.ring_state().filter(|_| planted::is("replicas-kept"));
        let replicas = kept.map_or(replicas, |ring_state| ring_state.current.replicas);
        gossip.request_joint_removal(&lost, replicas, without_majority)
    };
    removal.record(ask).await?;
    Ok(response)
}

/// Returns the nodes of a zone, if they can be removed and the others can keep `replicas` copies.
fn check_zone(
    core: &DataPath,
    zone: &Zone,
    replicas: usize,
) -> Result<BTreeSet<NodeId>, AdminError> {
    let refused = |reason: String| AdminError::Precondition(core.cluster.with_names(&reason));
    if !(REPLICAS_MIN..=REPLICAS_MAX).contains(&replicas) {
        return Err(AdminError::InvalidArgument(format!(
            "replicas: {replicas}, but must be {REPLICAS_MIN} to {REPLICAS_MAX}"
        )));
    }
    if let Some(reason) = warn::larger_quorums(&core.keyspaces.table(), replicas) {
        return Err(refused(reason));
    }

    let gossip = core.cluster.gossip();
    let lost = gossip.with(|gossip| lost_nodes(gossip, zone, replicas));
    lost.map_err(refused)
}

/// Returns the members of a zone, or why the state of the cluster forbids their removal.
fn lost_nodes(gossip: &Gossip, zone: &Zone, replicas: usize) -> Result<BTreeSet<NodeId>, String> {
    let ring_state = gossip
        .ring_state()
        .ok_or("this node is waiting to join a cluster")?;
    let coming = ring_state.open.iter().flat_map(|open| &open.target.members);
    let members: Vec<&Member> = ring_state.current.members.iter().chain(coming).collect();
    let listed = |nodes: &BTreeSet<NodeId>| names(nodes.iter().copied()).join(", ");

    let of_zone = members.iter().filter(|member| member.zone == *zone);
    let lost: BTreeSet<NodeId> = of_zone.map(|member| member.id).collect();
    if lost.is_empty() {
        let zones = BTreeSet::from_iter(members.iter().map(|member| member.zone.as_str()));
        return Err(format!(
            "no member is in the zone {:?}; the zones are {zones:?}. A zone that was removed has \
             no members",
            zone.as_str()
        ));
    }

    // `needed` has the nodes that take part in a membership change.
    let live: BTreeSet<NodeId> = ring_state
        .needed()
        .into_iter()
        .filter(|id| gossip.is_live(*id))
        .collect();
    if !lost.is_disjoint(&live) {
        return Err(format!(
            "the zone has live nodes: {}; `dynamokv leave` takes out a node that runs, and one \
             that has just died counts as live for a few seconds",
            listed(&(&lost & &live))
        ));
    }

    // A change of N waits for every node that stays.
    let others = &(&ring_state.needed() - &lost) - &gossip.removals();
    if !others.is_subset(&live) {
        return Err(format!(
            "all nodes of the other zones must be up; start {}",
            listed(&(&others - &live))
        ));
    }

    let goal = ring_state
        .open
        .as_ref()
        .map_or(&ring_state.current, |open| &open.target);
    let coming_replicas = gossip.replicas_of_removal();
    let is_under_way = !lost.iter().any(|id| goal.contains(*id))
        || coming_replicas.is_some() && lost.is_subset(&gossip.removals());
    if is_under_way && coming_replicas != Some(replicas) {
        return Err(format!(
            "the zone is being removed already, and leaves {} replicas; when that has finished, \
             use `dynamokv set-replicas`",
            coming_replicas.unwrap_or(goal.replicas)
        ));
    }

    let remaining = goal.ids().filter(|id| others.contains(id)).count();
    if remaining < replicas {
        return Err(format!(
            "{} would remain, too few for {replicas} replicas; ask for fewer, or start new nodes \
             with `dynamokv replace`",
            counted(remaining, "member", "members")
        ));
    }
    Ok(lost)
}
