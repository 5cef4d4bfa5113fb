//! Finds out what the membership change in progress (the *open* change) and the requests for
//! further ones wait for, for the health checks and the status. All of it comes from gossip, so
//! every node tells the same.
//!
//! A *wish* is such a request, as to join or to leave.

use std::collections::BTreeSet;

use dynamokv_coordinator::View;
use dynamokv_gossip::{Contact, Gossip, MembershipRequest, PendingRequest, WaitReason};
use dynamokv_ring::NodeId;

use crate::local::audience::Audience;
use crate::local::problems::Kind;
use crate::local::problems::gossiped::{KEY_PROBLEMS, reports};
use crate::membership::advice;

/// Returns the nodes that the open change waits for: to reach a stage, or to send data.
/// O(nodes + partitions).
pub(crate) fn awaited(gossip: &Gossip, view: &View) -> BTreeSet<NodeId> {
    let mut awaited = gossip.change_waits_for();
    let Some((ring_state, open)) = gossip.ring_state().zip(gossip.open_change()) else {
        return awaited;
    };

    // No node waits for the *excused* ones, which are being removed.
    let needed = &ring_state.needed() - &gossip.change_view().excused;
    let absent = gossip.absent();
    let sources = lacking_sources(gossip, view, &needed);
    // The change goes on without a member that is marked absent, if that stays and no transfer
    // needs it.
    let is_passed_over =
        |id: &NodeId| absent.contains(id) && open.target.contains(*id) && !sources.contains(id);

    let down = needed.into_iter().filter(|id| !gossip.is_live(*id));
    awaited.extend(down.filter(|id| !is_passed_over(id)));
    awaited
}

/// Returns the owners of the moving partitions that no majority can send, while a transfer fails.
fn lacking_sources(gossip: &Gossip, view: &View, needed: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let mut live = needed.clone();
    live.retain(|id| gossip.is_live(*id));
    let is_stalled = live.iter().any(|id| reports(gossip, *id, Kind::Transfers));
    let Some(next) = view.next.as_ref().filter(|_| is_stalled) else {
        return BTreeSet::new();
    };

    let can_send = |id: &&NodeId| live.contains(id) && !reports(gossip, **id, Kind::Refill);
    let mut sources = BTreeSet::new();
    for partition in view.current.partition_ids() {
        let owners = view.current.owners_of(partition);
        let moves = BTreeSet::from_iter(owners) != BTreeSet::from_iter(next.owners_of(partition));
        if moves && owners.iter().filter(can_send).count() * 2 <= owners.len() {
            sources.extend(owners);
        }
    }
    sources
}

/// Returns the nodes that block the open change: those that are down or report problems.
pub(super) fn blockers(gossip: &Gossip, view: &View) -> Vec<(NodeId, String)> {
    let reason = |id| {
        if gossip.is_live(id) {
            let problems = gossip.kv(id, KEY_PROBLEMS)?;
            Some((id, format!("it is up, but reports: {problems}")))
        } else {
            Some((id, "it is down".to_owned()))
        }
    };
    awaited(gossip, view)
        .into_iter()
        .filter_map(reason)
        .collect()
}

/// Returns the membership requests that wait for an operator. Nodes that are down only count if
/// others want to remove them.
pub(super) fn pending(gossip: &Gossip, audience: Audience) -> Vec<(NodeId, String)> {
    let is_wanted =
        |wish: &PendingRequest| wish.wish == MembershipRequest::Remove || gossip.is_live(wish.node);

    // Only reasons that an operator must mend are reported, each with advice.
    let waits_in_vain = |wish: PendingRequest| {
        let reason = match wish.waits_for? {
            // A dead node counts as live for some seconds, above all on a node that has just started.
            WaitReason::StillLive(replaced) if !has_answered(gossip, replaced) => return None,
            wait @ (WaitReason::StillLive(_)
            | WaitReason::Unknown(_)
            | WaitReason::Silent
            | WaitReason::Replacement(_)
            | WaitReason::Others
            | WaitReason::Majority { .. }
            | WaitReason::Owners { .. }) => advice::on_wait(gossip, wait, audience),
            WaitReason::Proposal(_) => advice::on_minority(gossip)?,
            _ => return None,
        };
        Some((wish.node, format!("{}: {reason}", wish.wish)))
    };

    let wanted = gossip.pending().into_iter().filter(is_wanted);
    wanted.filter_map(waits_in_vain).collect()
}

/// Leaves out the members that wait for a replacement. Starting one again would only remove it.
pub(super) fn without_vacancies(gossip: &Gossip, mut down: Vec<NodeId>) -> Vec<NodeId> {
    for request in gossip.pending() {
        down.retain(|id| request.waits_for != Some(WaitReason::Replacement(*id)));
    }
    down
}

/// Returns whether a node has answered the last exchange that this one began with it.
fn has_answered(gossip: &Gossip, id: NodeId) -> bool {
    let address = gossip.address_of(id);
    let contact = address.and_then(|address| gossip.contact_at(address));
    matches!(contact, Some(Contact::Answered { .. }))
}
