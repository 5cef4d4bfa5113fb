//! Attempts that have found no quorum, and whether a read or write is retried then.
//!
//! If a peer has refused the view of this node, the request is retried once gossip has changed the
//! view. If a live owner has failed, it is retried a few times, after a pause. Otherwise it fails.
//! All attempts share one deadline.
//!
//! The *view* is this node's snapshot of the rings and the live members, and its *fence* the
//! summary of it that each request carries. An *owner* is a replica of the key.

use std::time::Duration;

use dynamokv_outbox::Backoff;
use dynamokv_ring::{NodeId, Token};
use futures_util::FutureExt;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::check_member;
use crate::{
    Answer, AnswerKind, Fence, Membership, OVERTAKEN, QuorumError, Refusal, ReplicaError, View,
};

/// The pauses before a retry after a live owner has failed.
const PAUSES: Backoff = Backoff {
    min: Duration::from_millis(25),
    max: Duration::from_millis(200),
};
/// Greatest number of such retries of one request.
const PAUSES_MAX: u32 = 4;

/// An attempt that has found no quorum.
pub(super) struct Miss {
    /// The quorum that was missed: R or W.
    pub(super) needed: usize,
    pub(super) answers: Vec<Answer>,
    /// A peer with a newer view.
    pub(super) refused_by: Option<NodeId>,
    /// The fence of the view under which the attempt ran.
    pub(super) fence: Fence,
}

/// Remembers the node that refused because this node's view is stale.
pub(super) fn note_refusal<R>(
    node: NodeId,
    result: &Result<R, ReplicaError>,
    refused_by: &mut Option<NodeId>,
) {
    let is_stale = match result {
        // A node of another cluster refuses every view, so waiting for a newer one is in vain.
        // `OVERTAKEN` comes from a node that has stored the write, and found the view stale only
        // afterwards.
        Err(ReplicaError::Refused(refusal)) => *refusal != Refusal::OtherCluster,
        Err(ReplicaError::Failed(reason)) => reason == OVERTAKEN,
        _ => false,
    };
    if is_stale {
        *refused_by = Some(node);
    }
}

/// Gossips for an attempt that `peer` has refused under `view`, and returns whether the attempt can
/// be retried at once. The old attempt should then stop waiting for silent nodes, which would use
/// up the time that the retry needs.
pub(super) fn try_catch_up(membership: &impl Membership, peer: NodeId, view: &View) -> bool {
    // One poll starts the gossip, without waiting for it. If the view has not changed yet, the
    // attempt calls this function again at its next timer.
    membership.catch_up(peer, view.fence).now_or_never();

    let latest = membership.view();
    latest.fence != view.fence && check_member(&latest).is_ok()
}

/// The failed attempts of one request.
pub(super) struct Attempts {
    token: Token,
    deadline: Instant,
    pauses: u32,
    /// The answers to the previous attempt of a read.
    previous: Option<Vec<Answer>>,
}

impl Attempts {
    pub(super) fn new(token: Token, deadline: Instant) -> Self {
        Self {
            token,
            deadline,
            pauses: 0,
            previous: None,
        }
    }

    /// Waits until another attempt may succeed. Returns `false` if none can before the deadline.
    pub(super) async fn wait(&mut self, membership: &impl Membership, miss: &Miss) -> bool {
        if let Some(peer) = miss.refused_by {
            let caught_up = membership.catch_up(peer, miss.fence);
            return timeout_at(self.deadline, caught_up).await.is_ok();
        }

        self.pauses += 1;
        let until = Instant::now() + PAUSES.after(self.pauses);
        let may_succeed = self.pauses <= PAUSES_MAX
            && until < self.deadline
            && may_recover(&membership.view(), self.token, &miss.answers);
        if may_succeed {
            sleep_until(until).await;
        }
        may_succeed
    }

    /// As [`wait`](Self::wait), for a read. Fails with [`QuorumError::Unreadable`].
    pub(super) async fn failed(
        &mut self,
        membership: &impl Membership,
        miss: Miss,
    ) -> Result<(), QuorumError> {
        let needed = miss.needed;
        if Instant::now() >= self.deadline {
            // The deadline may have cut the last attempt short, so its answers would blame healthy
            // nodes as silent.
            let answers = self.previous.take().unwrap_or(miss.answers);
            return Err(QuorumError::Unreadable { needed, answers });
        }

        if !self.wait(membership, &miss).await {
            let answers = miss.answers;
            return Err(QuorumError::Unreadable { needed, answers });
        }

        self.previous = Some(miss.answers);
        Ok(())
    }
}

/// Returns whether a failed owner counts as live. It may have just started or changed its address,
/// or be down without the failure detector knowing yet.
fn may_recover(view: &View, token: Token, answers: &[Answer]) -> bool {
    let failed = |answer: &&Answer| matches!(answer.kind, AnswerKind::Failed(_));
    let mut failed = answers.iter().filter(failed).map(|answer| answer.node);
    failed.any(|node| node != view.me && view.live.contains(&node) && view.stores(node, token))
}
