//! Builds the responses to operators from the node's state: members, ring, transfers and problems.
//!
//! The *open* change is the membership change in progress, which leads from the current ring to the
//! next one in *stages*. A *wish* is a request for such a change. The *view* is this node's
//! snapshot of both rings and the live nodes.

use std::collections::BTreeMap;

use dynamokv_coordinator::View;
use dynamokv_gossip::{
    Change, ChangeProgress, Gossip, KEY_STOPPING, NodeState, PendingRequest, RingState, Stage,
    Status,
};
use dynamokv_handoff::{Progress, Stream, TransferConfig};
use dynamokv_ring::{Member, NodeId, Placement};
use dynamokv_rpc::pb;

use super::admin_fields::object_key;
use crate::cluster::settings::names::TOKEN;
use crate::local::admin_error::AdminError;
use crate::local::audience::Audience;
use crate::local::problems::Problem;
use crate::local::problems::gossiped::KEY_PROBLEMS;
use crate::membership::advice;
use crate::membership::rebalance::StreamInStatus;
use crate::services::activity::admin_commands;
use crate::services::health::changes;

/// Returns the open membership change as this node sees it.
pub(super) fn open_change(
    gossip: &Gossip,
    view: &View,
    streaming: Option<&StreamInStatus>,
) -> Option<pb::OpenChange> {
    let next = view.next.as_ref()?;
    let ring_state = gossip.ring_state()?;
    let open = ring_state.open.as_ref()?;

    let progress = streaming
        .filter(|streaming| streaming.change == open.id())
        .map(|streaming| streaming.progress)
        .unwrap_or_default();
    let walk = ChangeProgress::new(view.me, gossip.local().stage_mark());
    let stage = walk.stage(ring_state);

    Some(pb::OpenChange {
        number: open.target.number,
        proposer: open.proposer.to_string(),
        stage: stage.map_or_else(|| "none".to_owned(), |stage| stage.to_string()),
        fingerprint: format!("{:016x}", next.fingerprint()),
        joining: names(coming(ring_state, open)),
        leaving: names(leaving(ring_state, open)),
        removing: names(open.removing.iter().copied()),
        blocked_by: names(changes::awaited(gossip, view)),
        partitions_gained: count(progress.partitions),
        partitions_streamed: count(progress.complete),
        altered: names(altered(ring_state, open)),
        // What this node must do to reach the next stage.
        duty: Stage::after(stage).map_or("", Stage::duty).to_owned(),
    })
}

/// Returns the membership requests that wait for a change. Until the migration from an earlier
/// release has made the catalog of settings, only removals go on.
pub(super) fn pending_requests(gossip: &Gossip, has_catalog: bool) -> Vec<pb::PendingWish> {
    let is_held_back = |node| !has_catalog && !gossip.removals().contains(&node);
    let show = |pending: PendingRequest| pb::PendingWish {
        node: pending.node.to_string(),
        wish: pending.wish.to_string(),
        waits_for: match pending.waits_for {
            _ if is_held_back(pending.node) => {
                "the migration must end first; `dynamokv status` says what it waits for".to_owned()
            }
            Some(wait) => advice::on_wait(gossip, wait, Audience::Operator),
            None => "no member is live".to_owned(),
        },
    };
    gossip.pending().into_iter().map(show).collect()
}

/// Returns the state of the last transfer to this node.
pub(super) fn transfers(
    streaming: Option<&StreamInStatus>,
    config: &TransferConfig,
) -> pb::TransfersResponse {
    let limit = config.bytes_per_second.get();
    // The response says 0 for no limit.
    let bytes_per_second_max = if limit == u64::MAX { 0 } else { limit };
    let Some(StreamInStatus {
        change,
        began,
        ended,
        progress,
        streams,
    }) = streaming
    else {
        return pb::TransfersResponse {
            bytes_per_second_max,
            ..Default::default()
        };
    };

    let Progress {
        partitions,
        complete,
        items,
        bytes,
        failures,
        bytes_per_second,
        ..
    } = *progress;
    let elapsed = ended.map_or_else(|| began.elapsed(), |ended| ended.duration_since(*began));
    let show = |stream: &Stream| pb::TransferStream {
        partition: stream.partition.0,
        source: stream.source.to_string(),
        under_way: stream.under_way,
        items: stream.items,
        bytes: stream.bytes,
        failures: stream.failures,
    };

    pb::TransfersResponse {
        change: change.to_string(),
        running: ended.is_none(),
        partitions: count(partitions),
        partitions_complete: count(complete),
        items,
        bytes,
        bytes_per_second: if ended.is_none() { bytes_per_second } else { 0 },
        bytes_per_second_max,
        elapsed_ms: u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
        failures,
        streams: streams.iter().map(show).collect(),
    }
}

/// Returns the nodes that join in the change.
fn coming(ring_state: &RingState, open: &Change) -> Vec<NodeId> {
    open.target
        .ids()
        .filter(|id| !ring_state.current.contains(*id))
        .collect()
}

/// Returns the members whose weight or zone changes.
fn altered(ring_state: &RingState, open: &Change) -> Vec<NodeId> {
    let altered = |id: &NodeId| {
        let before = ring_state.current.member(*id);
        before.is_some() && before != open.target.member(*id)
    };
    open.target.ids().filter(altered).collect()
}

/// Returns the members that leave by their own request, and are not being removed.
fn leaving(ring_state: &RingState, open: &Change) -> Vec<NodeId> {
    let stays = |id: &NodeId| open.target.contains(*id) || open.removing.contains(id);
    ring_state.current.ids().filter(|id| !stays(id)).collect()
}

pub(super) fn names(ids: impl IntoIterator<Item = NodeId>) -> Vec<String> {
    ids.into_iter().map(|id| id.to_string()).collect()
}

pub(super) fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

pub(super) fn problem(problem: &Problem) -> pb::Problem {
    pb::Problem {
        kind: problem.kind.name().to_owned(),
        subject: problem.subject.clone(),
        what: problem.to_string(),
        help: problem.help(),
        lasts_ms: u64::try_from(problem.lasts.as_millis()).unwrap_or(u64::MAX),
        not_ready: problem.is_not_ready(),
    }
}

/// Returns the nodes that gossip knows, and the members that it has not met since this node
/// started, by ascending id.
pub(super) fn members(gossip: &Gossip, view: &View) -> Vec<pb::Member> {
    let met = listed(gossip).map(|state| (state.id, member_info(state, gossip, view)));
    let unmet = unmet(gossip).map(|member| (member.id, unmet_member_info(member, gossip, view)));
    let members: BTreeMap<NodeId, pb::Member> = met.chain(unmet).collect();
    members.into_values().collect()
}

/// Returns the nodes that gossip knows, without those that another has superseded at their address.
pub(super) fn listed(gossip: &Gossip) -> impl Iterator<Item = &NodeState> {
    gossip
        .members()
        .filter(|state| !gossip.is_superseded(state))
}

/// Returns the members of the current and the next ring that gossip has not met since this node
/// started.
pub(super) fn unmet(gossip: &Gossip) -> impl Iterator<Item = &Member> {
    let ring_state = gossip.ring_state().into_iter();
    let rings = ring_state.flat_map(|ring_state| {
        let coming = ring_state.open.iter().flat_map(|open| &open.target.members);
        let coming = coming.filter(move |member| !ring_state.current.contains(member.id));
        ring_state.current.members.iter().chain(coming)
    });
    rings.filter(move |member| gossip.member(member.id).is_none())
}

/// Describes a member from the state saved before this start, and from the ring.
fn unmet_member_info(member: &Member, gossip: &Gossip, view: &View) -> pb::Member {
    let known = gossip.remembered().find(|known| known.id == member.id);
    let removing = gossip.removals().contains(&member.id)
        || gossip
            .open_change()
            .is_some_and(|open| open.removing.contains(&member.id));
    let status = if removing {
        Status::Removing
    } else {
        Status::Up
    };
    pb::Member {
        node: member.id.to_string(),
        name: known.map_or_else(|| member.id.to_string(), |known| known.name.clone()),
        address: known.map_or_else(String::new, |known| known.address.clone()),
        zone: member.zone.as_str().to_owned(),
        weight: member.weight.get(),
        status: pb::NodeStatus::from(status).into(),
        generation: known.map_or(0, |known| known.generation),
        heartbeat: known.map_or(0, |known| known.heartbeat),
        in_ring: view.current.contains(member.id),
        in_next_ring: view
            .next
            .as_ref()
            .is_some_and(|ring| ring.contains(member.id)),
        ..Default::default()
    }
}

fn member_info(state: &NodeState, gossip: &Gossip, view: &View) -> pb::Member {
    let status = gossip.status_of(state.id).unwrap_or(state.profile.status);

    pb::Member {
        node: state.id.to_string(),
        name: state.profile.name.clone(),
        address: state.profile.address.clone(),
        zone: state.profile.zone.as_str().to_owned(),
        weight: state.profile.weight.get(),
        status: pb::NodeStatus::from(status).into(),
        live: gossip.is_live(state.id),
        generation: state.generation,
        heartbeat: gossip.heartbeats(state.id).unwrap_or_default(),
        in_ring: view.current.contains(state.id),
        in_next_ring: view
            .next
            .as_ref()
            .is_some_and(|ring| ring.contains(state.id)),
        details: state
            .kv
            .iter()
            // Before the catalog, tokens travel in gossip. Only operators may list them.
            .filter(|(key, _)| !key.starts_with(TOKEN) && *key != admin_commands::KEY)
            .map(|(key, entry)| {
                let key = if key == KEY_STOPPING { "stopping" } else { key };
                (key.to_owned(), entry.value.clone())
            })
            .collect(),
        problems: state
            .value(KEY_PROBLEMS)
            .map(|kinds| kinds.split(',').map(str::to_owned).collect())
            .unwrap_or_default(),
    }
}

/// Returns for each member how many partitions it holds, and of how many it is the first replica.
pub(super) fn ring_shares(ring: &dyn Placement) -> Vec<pb::RingShare> {
    let mut held: BTreeMap<NodeId, (u32, u32)> = ring
        .members()
        .iter()
        .map(|member| (member.id, (0, 0)))
        .collect();
    for partition in ring.partition_ids() {
        for (place, owner) in ring.owners_of(partition).iter().enumerate() {
            let (partitions, first) = held.entry(*owner).or_default();
            *partitions += 1;
            *first += u32::from(place == 0);
        }
    }
    let copies: u32 = held.values().map(|(partitions, _)| partitions).sum();
    held.into_iter()
        .map(|(node, (partitions, first))| pb::RingShare {
            node: node.to_string(),
            partitions,
            first,
            share: f64::from(partitions) / f64::from(copies.max(1)),
        })
        .collect()
}

/// Returns the partition, the replicas and the fallbacks of a key.
pub(super) fn locate(locator: pb::KeyLocator, view: &View) -> Result<pb::KeyLocation, AdminError> {
    let key = object_key(&locator.keyspace, locator.key)?;
    let token = key.token();
    let owners = view.current.owners(token);
    Ok(pb::KeyLocation {
        token: token.to_string(),
        partition: view.current.partition_of(token).0,
        owners: names(owners.iter().copied()),
        next_owners: names(
            view.next
                .iter()
                .flat_map(|next| next.owners(token).iter().copied()),
        ),
        fallbacks: names(view.fallbacks(token, &[owners])),
    })
}
