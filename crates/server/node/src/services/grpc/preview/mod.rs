//! Predicts the effect of a membership change before it is made: which partitions and how many
//! bytes would move, and what an operator should be warned of.
//!
//! The *open* change is the one in progress, and a preview begins where that ends. A `Density`
//! estimates the size of partitions from samples of this node's store.

pub(super) mod warn;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{Gossip, RingMembers, RingState, Status};
use dynamokv_ring::{Forecast, Member, NodeId, PartitionRing, Placement, Zone};
use dynamokv_rpc::pb;

use super::admin_fields::{node_id, weight, zone};
use super::admin_format::{count, names};
use super::survival;
use crate::base::density::Density;
use crate::base::gossiped_settings::GossipedSettings;
use crate::local::admin_error::AdminError;
use crate::membership::cancel::{self, Scope};
use crate::requests::data_path::DataPath;

/// Previews the requested change, or the next planned one if the request is empty, after the open
/// change.
pub(super) fn preview(
    core: &DataPath,
    request: &pb::PreviewChangeRequest,
) -> Result<pb::PreviewChangeResponse, AdminError> {
    let Change {
        ring_state,
        live,
        removals,
        gives_up_join,
        before,
        target,
    } = change(core, request)?;

    let current = ring_of(&ring_state, &before)?;
    let next = ring_of(&ring_state, &target)?;
    let forecast =
        Forecast::of(&current, &next).map_err(|error| AdminError::Failed(error.to_string()))?;
    let view = core.cluster.view();
    let density = Density::sample(&core.store, view.current.as_ref(), core.me)
        .map_err(|error| AdminError::Failed(error.to_string()))?;

    let quorums = core.config.quorums();
    let write_quorum = quorums.write_of(target.replicas).get();
    let mut warnings = Vec::from_iter(warn::too_few(&target, write_quorum));
    warnings.extend(survival::report(core, &next).warnings);
    // A change of N waits for every member that stays. Other changes can pass over one that is
    // down.
    let allows_absence = target.replicas == before.replicas;
    if !gives_up_join {
        warnings.extend(warn::down(&before, &target, &live, allows_absence));
    }
    warnings.extend(warn::postponed(&target, request));
    if target.replicas != before.replicas {
        warnings.extend(warn::other_copies(&target, quorums));
        warnings.extend(warn::larger_quorums(
            &core.keyspaces.table(),
            target.replicas,
        ));
    }
    warnings.extend(warn::single_copy(&before, &target));

    let going = removed_by(request)?;
    if !going.is_empty() && !gives_up_join {
        let removed = &removals | &going;
        warnings.extend(warn::minority(&ring_state.current, &removed));

        let ring = view.read_ring();
        let acknowledged = core.smallest_write_quorum(ring).get();
        warnings.extend(warn::data_loss(ring, &removed, acknowledged, &density));
        if !request.removing.is_empty() {
            warnings.extend(warn::earlier_removals(&(&removals - &going)));
        }
    }

    for warning in &mut warnings {
        *warning = core.cluster.with_names(warning);
    }
    Ok(answer(&current, &next, &forecast, &density, warnings))
}

/// Returns the ring that the change of a [`preview`] leads to.
pub(super) fn ring_after(
    core: &DataPath,
    request: &pb::PreviewChangeRequest,
) -> Result<PartitionRing, AdminError> {
    let change = change(core, request)?;
    ring_of(&change.ring_state, &change.target)
}

fn ring_of(ring_state: &RingState, members: &RingMembers) -> Result<PartitionRing, AdminError> {
    let ring = ring_state.ring_of(members);
    ring.map_err(|error| AdminError::Failed(error.to_string()))
}

/// The members before and after a change, and the state of the cluster from which they follow.
struct Change {
    ring_state: RingState,
    live: BTreeSet<NodeId>,
    /// The nodes whose removal was requested earlier.
    removals: BTreeSet<NodeId>,
    /// Whether the request only takes back joins, so that the members keep all data.
    gives_up_join: bool,
    before: RingMembers,
    target: RingMembers,
}

/// Works out the members before and after the change that a request describes.
fn change(core: &DataPath, request: &pb::PreviewChangeRequest) -> Result<Change, AdminError> {
    let wait = || AdminError::Precondition("this node is waiting to join a cluster".to_owned());
    let (ring_state, live) = core
        .cluster
        .gossip()
        .with(|gossip| {
            let ring_state = gossip.ring_state().cloned()?;
            let live = ring_state
                .needed()
                .into_iter()
                .filter(|id| gossip.is_live(*id));
            Some((ring_state.clone(), live.collect::<BTreeSet<NodeId>>()))
        })
        .ok_or_else(wait)?;
    let removals = core.cluster.gossip().with(|gossip| gossip.removals());

    let gives_up_join = gives_up_join(core, &ring_state, request)?;
    let (before, target) = if gives_up_join {
        (ring_state.current.clone(), ring_state.current.clone())
    } else if *request == pb::PreviewChangeRequest::default() {
        // An empty request previews the next planned change, or else the open one.
        let coming = core.cluster.gossip().with(|gossip| gossip.next_members());
        match (coming, &ring_state.open) {
            (Some(target), Some(open)) => (open.target.clone(), target),
            (Some(target), None) => (ring_state.current.clone(), target),
            (None, Some(open)) => (ring_state.current.clone(), open.target.clone()),
            (None, None) => (ring_state.current.clone(), ring_state.current.clone()),
        }
    } else {
        let before = goal(&ring_state);
        let ordered = core
            .cluster
            .gossip()
            .with(|gossip| gossip.settings().replicas());
        let going = core
            .cluster
            .gossip()
            .with(|gossip| going(gossip, request))?;

        // A new N takes effect together with the joins and leaves that are pending.
        let mut start = before.clone();
        let only_replicas = pb::PreviewChangeRequest {
            replicas: request.replicas,
            ..pb::PreviewChangeRequest::default()
        };
        if *request == only_replicas
            && let Some(coming) = core.cluster.gossip().with(|gossip| gossip.next_members())
        {
            start.members = coming.members;
        }

        let target = planned(&start, request, ordered, &(&going | &removals))?;
        (before.clone(), target)
    };

    Ok(Change {
        ring_state,
        live,
        removals,
        gives_up_join,
        before,
        target,
    })
}

/// Returns whether a request only removes nodes whose join can still be taken back. The members
/// then keep all data.
fn gives_up_join(
    core: &DataPath,
    ring_state: &RingState,
    request: &pb::PreviewChangeRequest,
) -> Result<bool, AdminError> {
    let only_removals = pb::PreviewChangeRequest {
        removing: request.removing.clone(),
        ..pb::PreviewChangeRequest::default()
    };
    if request.removing.is_empty() || *request != only_removals {
        return Ok(false);
    }

    let can_be_given_up = |id| {
        !ring_state.current.contains(id)
            && cancel::preview(core, &core.metadata, Scope::Node(id)).is_ok()
    };
    Ok(removed_by(request)?.into_iter().all(can_be_given_up))
}

/// Returns the members after the open change.
fn goal(ring_state: &RingState) -> &RingMembers {
    let open = ring_state.open.as_ref();
    open.map_or(&ring_state.current, |open| &open.target)
}

/// Returns the nodes that a request takes out. They need not be members after the open change: a
/// node can die while it leaves, or while it waits to join.
fn going(
    gossip: &Gossip,
    request: &pb::PreviewChangeRequest,
) -> Result<BTreeSet<NodeId>, AdminError> {
    let mut going = BTreeSet::new();
    let mut add = |field: &str, text: &str, may_be_outside: fn(Status) -> bool| {
        let id = node_id(field, text)?;
        let can_go = gossip
            .ring_state()
            .is_some_and(|ring_state| ring_state.in_a_ring(id))
            || gossip.status_of(id).is_some_and(may_be_outside);
        if can_go && going.insert(id) {
            return Ok(());
        }

        let reason = if can_go { "named twice" } else { "no member" };
        Err(AdminError::InvalidArgument(format!(
            "{field}: {text} is {reason}"
        )))
    };

    for node in &request.leaving {
        add("leaving", node, |status| status == Status::Leaving)?;
    }
    for node in &request.removing {
        add("removing", node, |status| status != Status::Left)?;
    }
    for node in request
        .joining
        .iter()
        .filter(|node| !node.replaces.is_empty())
    {
        add("joining.replaces", &node.replaces, |_| false)?;
    }
    Ok(going)
}

/// Returns the members after the requested change, without those that are `going`. `ordered` is the
/// N that an operator has set earlier.
fn planned(
    before: &RingMembers,
    request: &pb::PreviewChangeRequest,
    ordered: Option<usize>,
    going: &BTreeSet<NodeId>,
) -> Result<RingMembers, AdminError> {
    let mut members: BTreeMap<NodeId, Member> = before
        .members
        .iter()
        .map(|member| (member.id, member.clone()))
        .collect();
    let wrong = |reason: String| Err(AdminError::InvalidArgument(reason));

    members.retain(|id, _| !going.contains(id));

    for node in &request.altered {
        let id = node_id("altered.node", &node.node)?;
        match members.get_mut(&id) {
            Some(member) => *member = placed(member.clone(), node)?,
            None => {
                return wrong(format!(
                    "altered.node: {id} is not a member, or does not stay one"
                ));
            }
        }
    }

    for (unused, node) in (UNUSED_ID..).zip(&request.joining) {
        let id = match node.node.as_str() {
            "" => NodeId(unused),
            text => node_id("joining.node", text)?,
        };
        let fresh = Member::new(id).with_zone("default");
        if members.insert(id, placed(fresh, node)?).is_some() || before.contains(id) {
            return wrong(format!("joining.node: {id} is a member already"));
        }
    }
    if members.is_empty() {
        return wrong("leaving: no member would be left".to_owned());
    }

    let asked = request.replicas.map(|asked| asked as usize);
    let replicas = asked.or(ordered).unwrap_or(before.replicas);
    // N cannot be lowered to 1, but a cluster that has 1 may keep it.
    let least = before.replicas.min(2);
    if !(least..=REPLICAS_MAX).contains(&replicas) {
        return wrong(format!(
            "replicas: {replicas}, but must be {least} to {REPLICAS_MAX}"
        ));
    }
    // A larger N takes effect only once there are that many members.
    let is_due = replicas <= members.len();
    Ok(RingMembers {
        number: before.number.saturating_add(1),
        replicas: if is_due { replicas } else { before.replicas },
        members: members.into_values().collect(),
    })
}

/// Returns a member with the weight and zone that the request gives it.
fn placed(member: Member, node: &pb::PlannedNode) -> Result<Member, AdminError> {
    let asked: NonZeroU32 = node.weight.map_or(Ok(member.weight), weight)?;
    let stands: Zone = node
        .zone
        .clone()
        .map_or_else(|| Ok(member.zone.clone()), zone)?;
    Ok(member.with_weight(asked).with_zone(stands))
}

/// Returns the nodes that a request removes or replaces.
fn removed_by(request: &pb::PreviewChangeRequest) -> Result<BTreeSet<NodeId>, AdminError> {
    let replaced = request.joining.iter().map(|node| &node.replaces);
    let going = request.removing.iter().chain(replaced);
    going
        .filter(|id| !id.is_empty())
        .map(|id| node_id("removing", id))
        .collect()
}

fn answer(
    current: &PartitionRing,
    next: &PartitionRing,
    forecast: &Forecast,
    density: &Density,
    warnings: Vec<String>,
) -> pb::PreviewChangeResponse {
    let partitions = current.partitions();
    let gained = forecast.gained();
    let lost = forecast.lost();
    let concerned: BTreeSet<NodeId> = gained.keys().chain(lost.keys()).copied().collect();
    let of = |counts: &BTreeMap<NodeId, usize>, id| counts.get(&id).copied().unwrap_or_default();

    let node = |id: NodeId| {
        let owned = current.partition_ids().filter(|at| current.owns(id, *at));
        pb::PlannedShare {
            node: names([id]).pop().unwrap_or_default(),
            partitions: count(owned.count()),
            gains: count(of(&gained, id)),
            losses: count(of(&lost, id)),
            bytes_in: density.bytes(of(&gained, id), partitions),
        }
    };
    let zone = |(zone, partitions): (&Zone, &BTreeSet<_>)| pb::CrowdedZone {
        zone: zone.as_str().to_owned(),
        partitions: count(partitions.len()),
    };

    pb::PreviewChangeResponse {
        fingerprint: format!("{:016x}", next.fingerprint()),
        moves: count(forecast.moves.len()),
        // The forecast's bound is for exact shares, which a ring with unequal weights may not reach.
        moves_least: count(forecast.least.min(forecast.moves.len())),
        bytes: density.bytes(forecast.moves.len(), partitions),
        keys: density.keys(forecast.moves.len(), partitions),
        nodes: concerned.into_iter().map(node).collect(),
        excess: forecast.excess,
        partitions_short: count(forecast.short),
        crowded: forecast.crowded.iter().map(zone).collect(),
        warnings,
    }
}

/// The same limit as that of a ring.
pub(super) const REPLICAS_MAX: usize = 16;
/// Ids for new nodes that have none yet. Node ids are random, so these are not in use.
const UNUSED_ID: u64 = u64::MAX - (1 << 20);
