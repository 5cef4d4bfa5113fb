//! Tracks the health of nodes by the outcomes of attempts and by probes.
//!
//! A *probe* is a health check in the background, so that no request of the caller has to find out
//! whether a node is healthy. A *suspected* node is probed before it is judged. An *avoided* node
//! has an open circuit breaker: it is tried last until a probe finds it healthy.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dynamokv_api::Probe;
use dynamokv_proto::pb;
use dynamokv_quorum::{ErrorKind, PeerHealth, Retry, Silences};
use dynamokv_ring::{NodeId, Placement, Token};
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::cluster::CLUSTER;
use crate::shared::Shared;
use crate::transport::{AttemptError, Cause, Transport};
use crate::wire::{Received, Request};

/// Time within which a healthy node answers most requests.
pub(crate) const SLOW: Duration = Duration::from_millis(200);

/// The attempt that a call waits for. If the caller drops the call meanwhile, a probe judges the
/// node: the caller's own limit may end each attempt before any limit of the client.
pub(crate) struct Awaited<'a, T: Transport> {
    shared: &'a Arc<Shared<T>>,
    /// The node while it has not answered, and since when.
    pub(crate) attempt: Option<(NodeId, Instant)>,
}

impl<T: Transport> Drop for Awaited<'_, T> {
    fn drop(&mut self) {
        // A future may outlive its runtime, and a probe needs one.
        if let Some((node, sent)) = self.attempt
            && sent.elapsed() >= Silences::TIMEOUT_MIN
            && Handle::try_current().is_ok()
        {
            self.shared.suspect(node);
        }
    }
}

impl<T: Transport> Shared<T> {
    /// Begins to wait. The caller clears the attempt when that has ended.
    pub(crate) fn awaiting(self: &Arc<Self>, attempt: Option<(NodeId, Instant)>) -> Awaited<'_, T> {
        Awaited {
            shared: self,
            attempt,
        }
    }

    /// Records how an attempt with this timeout has failed.
    pub(crate) fn note_failure(self: &Arc<Self>, node: NodeId, cause: Cause, timeout: Duration) {
        match cause {
            // A probe would only add to the load.
            Cause::Said(ErrorKind::Overloaded) => {}
            Cause::Said(kind) if kind.retry() == Retry::Never => {}
            // After a shorter timeout even a healthy node may be silent, so it is only suspected.
            Cause::NotSent | Cause::Lost if timeout >= SLOW => {
                self.avoid(node);

                // The address of the node may have changed.
                self.stale.notify_one();
            }
            _ => self.suspect(node),
        }
    }

    fn avoid(self: &Arc<Self>, node: NodeId) {
        let now = Instant::now().into();
        let pause = self.state.lock().breakers.failed(node, now);
        self.probe_after(node, pause);
    }

    /// Lets a probe decide whether a node is avoided.
    pub(crate) fn suspect(self: &Arc<Self>, node: NodeId) {
        let now = Instant::now().into();
        let pause = self.state.lock().breakers.suspect(node, now);
        self.probe_after(node, pause);
    }

    /// Probes the nodes that could get the next attempt of a slow request. A partition silences
    /// several at once, and the request has no time to try each.
    pub(crate) fn suspect_candidates(self: &Arc<Self>, token: Token) {
        let topology = self.topology();
        let Some(ring) = topology.ring() else {
            return;
        };

        let count = 2 * ring.owners(token).len();
        for node in ring.ranking(token).iter().take(count) {
            if topology.is_reachable(*node) {
                self.suspect(*node);
            }
        }
    }

    fn probe_after(self: &Arc<Self>, node: NodeId, pause: Option<Duration>) {
        if let Some(pause) = pause {
            tokio::spawn(probe_until_healthy(Arc::downgrade(self), node, pause));
        }
    }

    /// Probes a node once. Returns the pause before the next probe, if the node needs one.
    async fn probe(self: &Arc<Self>, node: NodeId) -> Option<Duration> {
        let topology = self.topology();
        let Some(member) = topology.node(node) else {
            self.state.lock().breakers.forget(node);
            return None;
        };

        // The health check travels as a get, encoded in its field `program`.
        let request = Request::Get(pb::GetRequest {
            program: Probe::Health.program(),
            ..pb::GetRequest::default()
        });
        let timeout = self.config.background_timeout().max(SLOW);
        let asked = async {
            let calls = vec![request.into_call()];
            let replies = self.exchange(node, &member.address, calls, timeout).await;
            let answer = replies.and_then(Received::of_single);
            answer.inspect_err(|_| self.silences.failed(node))
        };
        let mut asked = pin!(CLUSTER.scope(topology.cluster_id(), asked));
        let answer = match tokio::time::timeout(timeout / 2, &mut asked).await {
            Ok(answer) => answer,
            Err(_) => {
                // The node is avoided before the probe has ended: attempts that began earlier will
                // time out soon, and should not choose this node for their retry.
                self.avoid(node);
                asked.await
            }
        };

        self.note_foreign(node, answer.as_ref().is_err_and(AttemptError::is_foreign));
        let found = match answer {
            Err(failed) if !matches!(failed.cause, Cause::Said(_)) => PeerHealth::Unreachable,
            Err(failed) if Probe::is_negative(&failed.failure) => PeerHealth::Impaired,
            _ => PeerHealth::Healthy,
        };

        let now = Instant::now().into();
        self.state.lock().breakers.probed(node, found, now)
    }
}

async fn probe_until_healthy<T: Transport>(client: Weak<Shared<T>>, node: NodeId, pause: Duration) {
    let mut next = Some(pause);
    while let Some(pause) = next {
        tokio::time::sleep(pause).await;
        let Some(shared) = client.upgrade() else {
            return;
        };
        next = shared.probe(node).await;
    }
}
