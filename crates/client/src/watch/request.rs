//! Sends one request of a watch, and moves it to the next node when its node fails. `message.token`
//! is the watch token, which names the state that the caller has seen; a `Token` is the hash of the
//! key.
//!
//! A wait is no sign of a slow node, so a watch is never hedged, and counts in no latency and no
//! budget of retries.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{Failure, Request, Response, Watch, Watched};
use dynamokv_proto::pb;
use dynamokv_quorum::{PeerHealth, Retry};
use dynamokv_ring::Token;
use prost::Message;
use tokio::time::{Instant, timeout_at};

use crate::degraded::too_few_replicas;
use crate::prepare::{invalid, millis};
use crate::retry::retry;
use crate::shared::Shared;
use crate::{
    AttemptError, Cause, Details, Error, ErrorKind, Node, NodeId, QuorumMode, Reason, Result,
    Transport, route,
};

/// Greatest request. A message above the limit of a node would end the stream of other watches too.
const REQUEST_BYTES_MAX: usize = 4 << 20;

impl<T: Transport> Shared<T> {
    /// Sends a request whose operation is a [`Watch`]. Returns within its wait and its timeout.
    pub(crate) async fn call_watch(self: &Arc<Self>, request: Request) -> Result<Watched> {
        let token = Token::of(request.keyspace().as_bytes(), &request.key);
        let timeout = self.config.timeout_of(request.timeout);
        let mode = request.mode;
        let mut message = encode(request).map_err(invalid)?;

        let wait = Duration::from_millis(message.wait_ms.unwrap_or(0)).min(Watch::WAIT_MAX);
        let wait_end = Instant::now() + wait;
        let deadline = wait_end + timeout;

        let mut tried = Vec::new();
        // The failure that the caller will get: the most informative one so far.
        let mut told = AttemptError::new(Cause::NotSent, "no node is known");
        let mut attempts_left = self.config.attempts_max;
        while attempts_left > 0
            && Instant::now() < deadline
            && let Some(node) = self.next_node(token, &tried)
        {
            tried.push(node.id);
            message.wait_ms = Some(millis(wait_end.saturating_duration_since(Instant::now())));
            // Without a token the node answers at once, so only then is a wait a sign of trouble.
            // If the caller drops the watch during it, the guard has the node's health checked.
            let due = message.token.is_empty().then(|| (node.id, Instant::now()));
            let mut awaited = self.awaiting(due);
            let reply = timeout_at(deadline, self.wait_at(&node, message.clone())).await;
            awaited.attempt = None;
            let reply = reply.unwrap_or_else(|_| Err(AttemptError::silent(wait + timeout)));

            let failed = match reply.and_then(|reply| decode(reply, mode)) {
                Ok(watched) => return Ok(watched),
                Err(failed) => failed,
            };
            // The stream may have ended although its node is healthy. With a timeout of zero the
            // node is not avoided at once, and a health check decides.
            self.note_failure(node.id, failed.cause, Duration::ZERO);

            // A node at its limit of watches costs no attempt. Nodes are always tried in the same
            // order, so the later ones would otherwise never be reached.
            if failed.failure.reason != Reason::TooManyWatches {
                attempts_left -= 1;
            }
            if Weight::of(&failed) >= Weight::of(&told) {
                told = failed.at(&self.topology().names().of(node.id));
            }
            if Weight::of(&told) == Weight::Final {
                break;
            }
        }

        // A watch only reads, so it has no effect that could be unknown.
        let kind = match told.failure.kind {
            ErrorKind::Unknown => ErrorKind::NotApplied,
            kind => kind,
        };
        Err(Error::of(
            kind,
            Details::of(told.failure, tried.len() as u32),
        ))
    }

    /// Returns the next node to try. The watches of a key all prefer the same replica, where they
    /// share one subscription to its changes. A node that has stopped answering gets only a first
    /// attempt.
    fn next_node(&self, token: Token, tried: &[NodeId]) -> Option<Node> {
        let topology = self.topology();
        let state = self.state.lock();
        let health = |node| state.breakers.health(node);
        let next = route::next(
            &topology,
            token,
            state.zone.as_ref(),
            tried,
            health,
            token.0,
        )?;

        let is_promising = tried.is_empty() || health(next) < PeerHealth::Silent;
        topology.node(next).filter(|_| is_promising).cloned()
    }
}

/// How much a failure tells the caller, from the least to the most.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    Unanswered,
    Transient,
    Final,
}

impl Weight {
    fn of(failed: &AttemptError) -> Self {
        match failed.cause {
            Cause::NotSent | Cause::Lost => Self::Unanswered,
            cause if retry(cause) == Retry::Never => Self::Final,
            Cause::Said(_) => Self::Transient,
        }
    }
}

fn encode(request: Request) -> Result<Box<pb::WatchRequest>, Failure> {
    let message = pb::WatchRequest::try_from(request)?;

    let bytes = message.encoded_len();
    if bytes > REQUEST_BYTES_MAX {
        let text = format!(
            "watch: key, token and names have {bytes} bytes; the limit is {REQUEST_BYTES_MAX}"
        );
        return Err(Failure::beyond(
            Reason::Length,
            REQUEST_BYTES_MAX as u64,
            text,
        ));
    }
    Ok(Box::new(message))
}

fn decode(reply: pb::Reply, mode: QuorumMode) -> Result<Watched, AttemptError> {
    let said = |failure: Failure| AttemptError::said(failure, None);
    let watched = Watched::try_from(reply).map_err(said)?;

    // A range request cannot tell the node that it is strict, so the client rejects a degraded page
    // itself.
    match &watched.changed {
        Some(Response::Items(page)) if page.degraded && mode == QuorumMode::Strict => {
            Err(said(too_few_replicas("and the range is strict")))
        }
        _ => Ok(watched),
    }
}
