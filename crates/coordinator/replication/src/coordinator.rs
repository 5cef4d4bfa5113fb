//! The generic quorum coordinator. It runs the state machines of `dynamokv-quorum` on tokio, and
//! connects them with the transport, the store and the clock.
//!
//! - [`mod@read`] and [`mod@write`] admit requests, and retry the [`attempts`] that find no quorum.
//!   [`timed_read`] and [`write_attempt`] time one attempt; [`quorums`] finds its R or W.
//! - [`driver`] runs a batch of attempts, and [`outcomes`] brings their results to the caller.
//! - [`scan`] and [`range`] read many keys, each with a loop of its own over [`calls`].
//! - [`repairs`], [`delivery`] and [`rebalance`] bring replicas what they have missed.
//!
//! A *view* is this node's immutable snapshot of the rings and the live members.
//!
//! Invariant: each attempt runs under one view, and holds a [`DrainGuard`] for it, which makes the
//! next stage of a membership change wait.

mod attempts;
mod calls;
mod delivery;
mod driver;
mod latencies;
mod outcomes;
mod quiet;
mod quorums;
mod range;
mod read;
mod rebalance;
mod repairs;
mod scan;
mod standing_timer;
mod timed_read;
mod write;
mod write_attempt;

use std::sync::Arc;
use std::time::Duration;

use dynamokv_quorum::Silences;
use dynamokv_ring::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

use self::latencies::Latencies;
use self::repairs::Repairs;
pub use self::scan::Scan;
use self::standing_timer::StandingTimer;
pub use self::write::Writes;
use crate::config::Config;
use crate::{
    Answer, Drain, DrainGuard, Hints, Membership, QuorumError, Replica, ReplicaError, Transport,
    View, Write,
};

/// The answer to a read or write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reply<V> {
    /// What was read.
    pub value: V,
    /// The answers of the nodes at that time.
    pub answers: Vec<Answer>,
    /// The node that coordinated.
    pub coordinator: NodeId,
}

impl<V> Reply<V> {
    /// Returns whether the read is [degraded](crate::Degrade).
    pub fn is_degraded(&self) -> bool {
        self.answers.iter().any(Answer::degrades)
    }
}

/// Coordinates reads and writes of the values of the store `S`, among the members `M`, over the
/// transport `T`. Every node takes every request.
///
/// Cheap to clone.
pub struct Coordinator<S, M, T> {
    shared: Arc<Shared<S, M, T>>,
    /// Ends the delivery of hints: by a message, or by the drop of its last clone.
    stop: watch::Sender<()>,
}

struct Shared<S, M, T> {
    config: Config,
    membership: Arc<M>,
    transport: T,
    replica: Arc<Replica<S, M>>,
    drain: Arc<Drain>,
    repairs: Repairs,
    latencies: Latencies,
    silences: Silences,
    standing_timer: StandingTimer,
    /// Limits the work that goes on after its caller was answered.
    background: Arc<Semaphore>,
    /// Limits the requests whose callers wait.
    foreground: Arc<Semaphore>,
}

impl<S, M, T> Clone for Coordinator<S, M, T> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            stop: self.stop.clone(),
        }
    }
}

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Shared<S, M, T> {
    fn begin(&self) -> (DrainGuard, Arc<View>) {
        self.drain.enter(|| {
            let view = self.membership.view();
            (view.phase, view)
        })
    }

    /// Sends a copy outside of an operation to a node, which may be this one.
    async fn send(
        &self,
        to: NodeId,
        mut request: Write<S::Key, S::Value>,
    ) -> Result<(), ReplicaError> {
        request.to = Some(to);
        if to == self.membership.view().me {
            return self.replica.write(request).await;
        }

        // A transport that ignores its timeout must not hold up repairs and hints for ever.
        let limit = self.config.timeout;
        let sent = tokio::time::timeout(limit, self.transport.write(to, request, limit)).await;
        sent.unwrap_or_else(|late| Err(ReplicaError::Lost(late.to_string())))
    }

    /// Returns the text of a node's failure, after its name if it has one.
    fn reason(&self, node: NodeId, error: &ReplicaError) -> String {
        match self.membership.name(node) {
            Some(name) => format!("{name}: {error}"),
            None => error.to_string(),
        }
    }

    /// Reports to the failure detector.
    fn report<R>(&self, node: NodeId, result: &Result<R, ReplicaError>) {
        self.membership.report(node, is_answered(result));
    }

    /// Reports the other nodes among those that are slow to answer.
    fn suspect(&self, view: &View, slow: impl Iterator<Item = NodeId>) {
        for node in slow.filter(|node| *node != view.me) {
            self.membership.suspect(node);
        }
    }

    /// Returns whether the distance to another zone may explain the silence of a node, so that no
    /// fallback should replace it yet. Never within two ticks of the caller's `deadline`, since the
    /// fallbacks need that time.
    fn is_merely_far(
        &self,
        view: &View,
        node: NodeId,
        silent_for: Duration,
        deadline: Option<Instant>,
    ) -> bool {
        let ticks = |count| self.config.tick().saturating_mul(count);
        silent_for < ticks(Config::FAR_FACTOR)
            && deadline.is_none_or(|deadline| deadline - Instant::now() > ticks(2))
            && !view.shares_zone(node)
            && !self.membership.is_avoided(node)
    }

    fn report_timed<R>(
        &self,
        node: NodeId,
        result: &Result<R, ReplicaError>,
        asked: Instant,
        deadline: Instant,
    ) {
        // A timeout counts against the node only if it was long enough: one client with a short
        // timeout must not make the node count as down for all.
        let may_be_timeout = match result {
            Err(ReplicaError::Lost(_)) => true,
            // The deadline may have passed in a queue of this node, or while it was connecting.
            Err(ReplicaError::Unreachable(_)) => Instant::now() >= deadline,
            _ => false,
        };
        let had_time = || {
            let is_near = self.membership.view().shares_zone(node);
            deadline - asked >= self.config.suspicion_timeout_min(is_near)
        };

        if is_answered(result) {
            self.membership.report(node, true);
        } else if !may_be_timeout || had_time() {
            self.membership.report_unanswered(node, asked);
        }
    }
}

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Coordinator<S, M, T> {
    /// Creates a coordinator on the node of `replica`. The caller delivers the hints that its store
    /// holds; [`open`](Self::open) does that too.
    pub fn new(
        config: Config,
        membership: Arc<M>,
        transport: T,
        replica: Arc<Replica<S, M>>,
    ) -> Self {
        Self {
            shared: Arc::new(Shared {
                background: Arc::new(Semaphore::new(config.background_max.get())),
                foreground: Arc::new(Semaphore::new(config.in_flight_max.get())),
                silences: Silences::new(config.slow_after, Instant::now().into_std()),
                standing_timer: StandingTimer::default(),
                config,
                membership,
                transport,
                replica,
                drain: Arc::default(),
                repairs: Repairs::default(),
                latencies: Latencies::default(),
            }),
            stop: watch::Sender::new(()),
        }
    }

    /// The id of this node.
    pub fn id(&self) -> NodeId {
        self.shared.membership.view().me
    }

    /// The replica of this node, which serves the requests that a [`Transport`] brings.
    pub fn replica(&self) -> &Arc<Replica<S, M>> {
        &self.shared.replica
    }

    /// The transport to the other nodes.
    pub fn transport(&self) -> &T {
        &self.shared.transport
    }

    /// The operations in progress, which membership changes wait for.
    pub fn drain(&self) -> Arc<Drain> {
        Arc::clone(&self.shared.drain)
    }

    /// Begins an operation under the current view. The next stage of a membership change waits
    /// until the guard is dropped.
    pub fn begin(&self) -> (DrainGuard, Arc<View>) {
        self.shared.begin()
    }

    /// Reports to the failure detector whether a request reached `node`, which a refusal proves.
    pub fn report<R>(&self, node: NodeId, result: &Result<R, ReplicaError>) {
        self.shared.report(node, result);
    }

    /// As [`report`](Self::report), for a request whose deadline a client has chosen. Silence does
    /// not count if the node had less than [`Config::slow_after`] and less than half of
    /// [`Config::timeout`]: one client with a short timeout would make it count as down for all. A
    /// node of another zone gets three times `slow_after`.
    pub fn report_timed<R>(
        &self,
        node: NodeId,
        result: &Result<R, ReplicaError>,
        asked: Instant,
        deadline: Instant,
    ) {
        self.shared.report_timed(node, result, asked, deadline);
        // Also tell `silences`, which tracks the peers whose answers are overdue.
        self.shared.note_end(node, None, result, asked);
    }

    /// Admits a request that the caller coordinates itself, within the limits of all others.
    /// Returns its deadline, and a guard to hold while it is in progress.
    ///
    /// # Errors
    /// [`QuorumError::NotMember`], [`QuorumError::Timeout`] or [`QuorumError::Overloaded`].
    pub fn reserve(
        &self,
        timeout: Option<Duration>,
    ) -> Result<(Instant, OwnedSemaphorePermit), QuorumError> {
        check_member(&self.shared.membership.view())?;
        self.admit(Instant::now(), timeout)
    }

    /// Returns the deadline of a request, and its permit.
    fn admit(
        &self,
        now: Instant,
        timeout: Option<Duration>,
    ) -> Result<(Instant, OwnedSemaphorePermit), QuorumError> {
        let config = &self.shared.config;
        let limit = config.timeout_max;
        if let Some(value) = timeout.filter(|value| value.is_zero() || *value > limit) {
            return Err(QuorumError::Timeout { value, limit });
        }

        let permit = Arc::clone(&self.shared.foreground).try_acquire_owned();
        let permit = permit.map_err(|_| QuorumError::Overloaded {
            limit: config.in_flight_max.get(),
        })?;
        Ok((now + timeout.unwrap_or(config.timeout), permit))
    }
}

fn check_member(view: &View) -> Result<(), QuorumError> {
    match view.has_member(view.me) {
        true => Ok(()),
        false => Err(QuorumError::NotMember),
    }
}

/// Returns whether a node has answered. A refusal or a failure is an answer too.
fn is_answered<R>(result: &Result<R, ReplicaError>) -> bool {
    !matches!(
        result,
        Err(ReplicaError::Unreachable(_) | ReplicaError::Lost(_))
    )
}
