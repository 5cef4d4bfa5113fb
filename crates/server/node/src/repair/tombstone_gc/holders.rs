//! Asks the other members what they hold of some keys, before records are deleted for good.
//!
//! Any member may hold an old copy: an owner, a former owner, or a fallback with a hint. That copy
//! would bring a deleted value back once the tombstone is gone. [`ask`] sends the requests, and
//! [`answer`](super::answer) is the other side.
//!
//! The sweep of expired counters, sets and maps asks in the same way. The *lifetime* of such a key
//! is the record that holds its expiry time. A member may hold an *extension*: a later expiry time
//! that has not reached the owners yet. `planted::is` enables a deliberate bug, in tests only.

use std::time::Duration;

use dynamokv_coordinator::{Fence, ReplicaError, View};
use dynamokv_handoff::repair::node::{accepted_by_all, by_recipient};
use dynamokv_handoff::{CollectRequest, CollectStep};
use dynamokv_ring::{NodeId, Token};
use dynamokv_rpc::PeerRequest;
use dynamokv_storage::{ObjectKey, StateHash, planted};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::presence::Presence;
use super::{Found, TombstoneGc};

/// Greatest number of members that are asked at the same time.
const ASKED_AT_ONCE: usize = 32;
/// Longest time for a member to look the records up and to sync.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The answer of one member.
pub(super) struct Vote {
    pub(super) from: NodeId,
    /// The positions in `records` of those that it was asked about.
    pub(super) indices: Vec<usize>,
    /// For each of these records, whether the member agrees.
    pub(super) answer: Result<Vec<bool>, ReplicaError>,
}

/// Asks the other nodes to confirm or to delete records, as `step` says, with one request each.
///
/// `needed` returns the nodes to ask about the keys with a ring token. `fence` names the ring of
/// this node: a member with another ring refuses.
pub(super) async fn ask(
    gc: &TombstoneGc,
    fence: Fence,
    step: CollectStep,
    records: &[Found],
    needed: impl Fn(Token) -> Vec<NodeId>,
) -> Vec<Vote> {
    let vote = |(from, indices): (NodeId, Vec<usize>)| async move {
        let found = indices.iter().filter_map(|nth| records.get(*nth));
        let request = CollectRequest {
            step,
            tombstones: found.cloned().collect(),
        };

        let asked = Instant::now();
        let answer = gc
            .transport
            .send(
                from,
                fence,
                PeerRequest::CollectTombstones(request),
                ANSWER_TIMEOUT,
            )
            .await;
        gc.coordinator
            .report_timed(from, &answer, asked, asked + ANSWER_TIMEOUT);
        Vote {
            from,
            indices,
            answer,
        }
    };

    let tokens = records.iter().map(|(key, _)| key.token());
    let mut unasked = by_recipient(gc.me, tokens, needed).into_iter();
    let mut votes = Vec::with_capacity(unasked.len());
    while unasked.len() > 0 {
        votes.extend(join_all(unasked.by_ref().take(ASKED_AT_ONCE).map(vote)).await);
    }
    votes
}

/// Returns whether all members are up, and no membership change is open.
pub(crate) fn are_all_present(gc: &TombstoneGc, view: &View) -> bool {
    gc.presence(view).is_complete() || planted::is("extension-not-awaited")
}

/// Returns the lifetimes of those keys of which no member but the owners holds anything: neither
/// the lifetime nor an element. A read of all owners then misses no extension.
///
/// # Errors
/// The error of the first member that has failed or refused.
pub(crate) async fn held_by_owners_alone(
    gc: &TombstoneGc,
    view: &View,
    lifetimes: Vec<ObjectKey>,
) -> Result<Vec<ObjectKey>, ReplicaError> {
    if planted::is("extension-not-awaited") {
        return Ok(lifetimes);
    }

    let Presence { live, absent, .. } = gc.presence(view);
    // Absent members are asked too: they may hold a copy, so their silence must be an error.
    let others = |token| {
        let members = live.iter().chain(&absent).copied();
        members
            .filter(|node| !view.current.owners(token).contains(node))
            .collect()
    };
    // The hash is a placeholder. A node that is no owner only checks that it has nothing of the
    // key.
    let records = Vec::from_iter(lifetimes.into_iter().map(|key| (key, StateHash(0))));

    let mut agreed = Vec::new();
    for vote in ask(gc, view.fence, CollectStep::Confirm, &records, others).await {
        agreed.push((vote.indices, vote.answer?));
    }

    let judged = accepted_by_all(records.len(), &agreed)
        .into_iter()
        .zip(records);
    Ok(judged
        .filter_map(|(agrees, (key, _))| agrees.then_some(key))
        .collect())
}
