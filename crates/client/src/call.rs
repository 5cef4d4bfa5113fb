//! Runs one request: connects its [`RetryState`] with the transport and the clock.
//!
//! An *attempt* sends the request to one node. A *hedge* is a second attempt of a read, sent while
//! the first one is still unanswered. A *ticket* is the automatic idempotency key of a write. Its
//! *slot* is reused by a later write once the outcome is known.
//!
//! A node refuses an attempt of a write after its *deadline* (see `deadline`). To *settle* a write
//! is to find out for good whether it was applied.
//!
//! A *removal* is a request that removes or replaces whatever the node finds when it begins, such
//! as the delete of a range. A node is *quiet* if it owes an answer, and has sent nothing for a few
//! of its usual round trips. To *suspect* a node is to have its health checked in the background.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{Reason, Ticket};
use dynamokv_proto::pb;
use dynamokv_quorum::{ErrorKind, PeerHealth, Retry, Silences, Wait};
use dynamokv_ring::{NodeId, Token};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use crate::cancelled::OpenWrite;
use crate::cluster::{CLUSTER, left_behind};
use crate::deadline::Deadlines;
use crate::degraded::too_few_replicas;
use crate::prepare::Prepared;
use crate::probe::SLOW;
use crate::retry::{Attempt, Kind, RetryState, Step, retry};
use crate::shared::Shared;
use crate::sharing::SHARED_MAX;
use crate::transport::{AttemptError, Cause, Transport};
use crate::unknown_outcome::{Age, Unresolved};
use crate::wire::{Completed, Marks, Received, Reply, Request, Stamped};
use crate::{Error, Options, QuorumMode, Result, Topology, crdt, quiet, route};

/// Time after a degraded read for which the cluster may be partitioned.
const DEGRADED_LASTS: Duration = Duration::from_secs(60);

/// Returns whether the last degraded read is recent. Such a read has reached too few copies of its
/// key, which is a sign of a network partition.
pub(crate) fn may_be_partitioned(degraded_at: Option<Instant>, now: Instant) -> bool {
    degraded_at.is_some_and(|at| now < at + DEGRADED_LASTS)
}

/// A request in progress.
pub(crate) struct Started {
    pub(crate) operation: RetryState,
    /// Selects the replica that is tried first.
    pub(crate) random: u64,
    /// The slot of an automatic idempotency key.
    pub(crate) ticket: Option<Ticket>,
    /// The id of the cluster that all attempts are meant for.
    pub(crate) cluster: u64,
    deadlines: Deadlines,
    /// Records a [cancellation](crate::cancelled) if the request is dropped. `None` if later writes
    /// need not wait for this request.
    open: Option<OpenWrite>,
    /// The time since the first attempt.
    age: Age,
    kind: Kind,
    /// Whether it is a strict read, which counts a degraded answer as a failure. Never set for a
    /// write: one that has succeeded is not sent again, even if the read before it was degraded.
    is_strict_read: bool,
    /// The kind of its round trip, if it may leave a [quiet](crate::quiet) node.
    pub(crate) wait: Option<Wait>,
    start: Instant,
}

impl Started {
    /// Records that the caller has sent the write before, with an unknown outcome.
    pub(crate) fn begin_as_retry(&mut self) {
        self.deadlines.begin_as_retry();
        self.operation.begin_as_retry();
    }

    /// Records that the caller gets the outcome.
    pub(crate) fn end(&mut self) {
        if let Some(write) = self.open.take() {
            write.end();
        }
    }
}

impl<T: Transport> Shared<T> {
    /// Sends a request to a replica of the token, or to another node if none is left. Retries if
    /// that is safe.
    pub(crate) async fn call(
        self: &Arc<Self>,
        mut prepared: Prepared,
        options: &Options,
    ) -> Result<Completed> {
        self.outlast_cancelled(&prepared).await;

        let _counted = self.sharing.begin();
        let started = self.begin(&mut prepared, options, Instant::now());
        self.run(started, prepared).await
    }

    /// Before a write, waits until no cancelled write of its key can undo it.
    pub(crate) async fn outlast_cancelled(&self, prepared: &Prepared) {
        if prepared.is_unordered_write() {
            self.cancelled.outlast(prepared.token).await;
        }
    }

    /// As [`call`](Self::call), for the caller of a gateway, which may have a deadline.
    pub(crate) async fn pass_on(
        self: &Arc<Self>,
        mut prepared: Prepared,
        options: &Options,
        deadline_ms: Option<u64>,
    ) -> Result<Completed> {
        let _counted = self.sharing.begin();
        let mut started = self.begin(&mut prepared, options, Instant::now());
        // If this caller drops its write, other callers of the gateway must not wait for that.
        started.open = None;

        // The new `Deadlines` forget that the request is a retry, so it does not wait here until
        // the caller's earlier attempts can no longer begin. A caller with a deadline waits for
        // those itself. One without, such as the Redis port, relies on the wait here, but with a
        // short timeout it would then never get an answer.
        let is_short = |timeout: Duration| timeout / 2 < self.config.attempt_timeout;
        if deadline_ms.is_some() || options.timeout.is_some_and(is_short) {
            started.deadlines = Deadlines::within(deadline_ms);
        }
        self.run(started, prepared).await
    }

    /// Begins a request, and gives a retryable write an idempotency key if it needs one.
    pub(crate) fn begin(
        &self,
        prepared: &mut Prepared,
        options: &Options,
        now: Instant,
    ) -> Started {
        let mut kind = prepared.kind;
        let mut ticket = None;
        let mut age = Age::new(None, now);
        let mut is_retry = false;
        if let Some(identity) = prepared.request.identity() {
            age = identity.age(now);
            is_retry = identity.is_retry();
            // Without an idempotency key, a retry could apply the write twice.
            if kind == (Kind::Write { retryable: true }) && identity.needs_key() {
                *identity.idempotency_key = ticket.insert(self.slots.take()).key();
            } else if identity.idempotency_key.is_empty() {
                kind = Kind::Write { retryable: false };
            }
        }
        let cluster = match is_retry.then(|| age.now()).flatten() {
            Some(age) => self.cluster_of_retry(age),
            None => self.cluster_id(),
        };

        let mut state = self.state.lock();
        state.retries.earn();
        // In a network partition this client may reach both sides, so its reads go to the node that
        // gets its writes. So does a read of several elements of a set or map: only that node shows
        // a write of several as a whole.
        let follows_writes = may_be_partitioned(state.degraded_at, now)
            || matches!(&prepared.request, Request::Crdt(read) if crdt::reads_several(read));
        let mut hedge_after = None;
        if kind == Kind::Read {
            state.hedges.earn();
            hedge_after = options.hedge.then(|| match follows_writes {
                true => self.config.hedge_after_max,
                false => state.latency.get(),
            });
        }
        let timeout = self.config.timeout_of(options.timeout);
        let seed = state.random.u64(..);
        let random = state.random.u64(..);
        // The writes of a key go to one replica in the zone, which saves a linearizable key a round
        // trip.
        let random = if kind != Kind::Read || follows_writes {
            prepared.token.0
        } else {
            random
        };
        let size = (kind, prepared.request.bytes());
        let mut operation =
            RetryState::new(size, &self.config, now.into(), timeout, hedge_after, seed);
        let is_long = match &prepared.request {
            Request::DeleteRange(_) => true,
            Request::Crdt(request) => crdt::needs_long_attempts(request),
            _ => false,
        };
        if is_long {
            operation.prolong_attempts();
        }
        if prepared.is_linearizable() {
            operation.retry_anywhere();
        }

        let mut started = Started {
            operation,
            random,
            ticket,
            cluster,
            deadlines: Deadlines::default(),
            open: (prepared.is_unordered_write())
                .then(|| OpenWrite::new(&self.cancelled, prepared.token)),
            age,
            kind,
            is_strict_read: kind == Kind::Read && options.mode == QuorumMode::Strict,
            wait: quiet::wait_of(&prepared.request),
            start: now,
        };
        if is_retry {
            started.begin_as_retry();
        }
        started
    }

    /// Runs a request until it is answered or has failed.
    pub(crate) async fn run(
        self: &Arc<Self>,
        mut started: Started,
        mut prepared: Prepared,
    ) -> Result<Completed> {
        let mut result = self.attempt_all(&mut started, &prepared).await;
        // After the error the caller may repeat the removal, and then write the key. A late attempt
        // of this call would remove that write, so wait until none can begin.
        if result.is_err() && prepared.request.is_removal() {
            started.deadlines.outlast_unknown().await;
        }
        started.end();

        match (&mut result, prepared.request.identity()) {
            // The slot is not used again, so that the caller can retry or settle the write.
            (Err(Error::Unknown(details)), Some(identity)) => {
                let write = Unresolved::new(identity.idempotency_key.clone(), started.age);
                details.unresolved = write.map(Box::new);
            }
            _ => self.give_back(started.ticket),
        }
        result
    }

    /// Frees the slot of a write whose outcome is known.
    pub(crate) fn give_back(&self, ticket: Option<Ticket>) {
        if let Some(ticket) = ticket {
            self.slots.give_back(ticket);
        }
    }

    /// Sends the attempts that the retry state asks for, until one succeeds or the request fails.
    async fn attempt_all(
        self: &Arc<Self>,
        started: &mut Started,
        prepared: &Prepared,
    ) -> Result<Completed> {
        let mut in_flight = FuturesUnordered::new();
        let mut latest = self.awaiting(None);
        let awaited = &mut latest.attempt;
        let mut slow_at = Some(started.start + SLOW);
        let mut check_at = started.wait.map(|_| started.start + Silences::TIMEOUT_MIN);
        loop {
            let now = Instant::now();
            if slow_at.take_if(|at| *at <= now).is_some() && awaited.is_some() {
                self.suspect_candidates(prepared.token);
            }

            if check_at.take_if(|at| *at <= now).is_some()
                && let Some(((node, sent), wait)) = awaited.zip(started.wait)
            {
                check_at = self.check_silence(node, wait, sent, now);
            }

            let until: Instant = match self.step(started, now) {
                Step::Fail(error) => {
                    // Calls with a short timeout end before their attempt does.
                    if let Some((node, sent)) = awaited.take() {
                        self.note_failure(node, Cause::Lost, now - sent);
                    }
                    return Err(error);
                }
                Step::Wait(until) => until.into(),
                Step::Send(attempt) => {
                    let topology = self.topology();
                    let chosen = self.choose(&topology, prepared.token, started, attempt);
                    let Some((node, address)) = chosen else {
                        started.operation.no_node_left(now.into());
                        continue;
                    };
                    self.sent(started, node);
                    *awaited = Some((node, now));
                    let timeout = attempt.timeout;
                    let request = self.stamp(started, prepared, now, timeout);
                    let is_first = started.operation.attempts() == 1;
                    in_flight.push(CLUSTER.scope(started.cluster, async move {
                        let to = (node, address.as_str());
                        (node, self.attempt(to, request, timeout, is_first).await)
                    }));
                    continue;
                }
            };
            // The loop also wakes for the two checks of a slow node at its top.
            let until = slow_at
                .into_iter()
                .chain(check_at)
                .fold(until, Instant::min);
            let Ok((node, result)) = tokio::time::timeout_at(until, next(&mut in_flight)).await
            else {
                continue;
            };
            awaited.take_if(|(awaited, _)| *awaited == node);
            match result {
                // A range request cannot tell the node that it is strict, so the client rejects a
                // degraded answer itself. The next node may reach more replicas.
                Ok(received) if received.marks.degraded && started.is_strict_read => {
                    let failure = too_few_replicas("and the range is strict");
                    self.failed(started, node, AttemptError::said(failure, None));
                }
                Ok(received) => {
                    // A hedge that has lost is no sign of a slow node.
                    *awaited = None;
                    self.answered(node, started);
                    return Ok(self.complete(started, prepared, received).await);
                }
                Err(failed) => self.resend_or_fail(started, node, failed),
            }
        }
    }

    /// Returns the request for an attempt that is sent `now`.
    pub(crate) fn stamp(
        &self,
        started: &mut Started,
        prepared: &Prepared,
        now: Instant,
        timeout: Duration,
    ) -> Stamped {
        let mut request = prepared.request.clone();
        if started.operation.is_uncertain() {
            request.mark_as_retry(started.age);
        }

        if let Some(write) = &mut started.open {
            write.sent(now + timeout);
        }

        // The trial delete of `keeps_siblings` is retried as a read, but needs a deadline too.
        let is_write = prepared.kind != Kind::Read || matches!(request, Request::Delete(_));
        Stamped {
            request,
            deadline_ms: is_write.then(|| started.deadlines.next(&self.clock, now, timeout)),
        }
    }

    /// Returns the result of a request, once no earlier attempt of it can undo a later write.
    pub(crate) async fn complete(
        &self,
        started: &Started,
        prepared: &Prepared,
        mut received: Received,
    ) -> Completed {
        // A linearizable key without a value gets the context that stands for the version 0.
        prepared.mark_absence(&mut received.reply);
        if received.marks.degraded {
            self.state.lock().degraded_at = Some(Instant::now());
        }

        // In these two cases no idempotency key makes a late attempt harmless.
        if (received.marks.last_writer || prepared.request.is_removal())
            && let Some(until) = started.deadlines.outlast_unknown().await
        {
            // A gateway passes this clock on to its caller, so it must include the wait.
            received.marks.clock_ms = received.marks.clock_ms.map(|_| self.clock.at(until));
        }

        Completed {
            reply: received.reply,
            marks: received.marks,
            attempts: started.operation.attempts(),
        }
    }

    /// Makes an attempt due again if it only needs a later deadline, and otherwise records its
    /// failure.
    pub(crate) fn resend_or_fail(
        self: &Arc<Self>,
        started: &mut Started,
        node: NodeId,
        failed: AttemptError,
    ) {
        // A node that refuses an attempt as too late sends its clock, from which the next attempt
        // gets a better deadline.
        let is_late = failed.cause == Cause::Said(ErrorKind::NotApplied)
            && failed.failure.reason == Reason::TooLate;
        let clock_ms = failed.failure.clock_ms.filter(|_| is_late);
        if clock_ms.is_some_and(|clock_ms| started.deadlines.is_caller_late(clock_ms)) {
            return started.operation.refuse(failed);
        }

        if let Some(clock_ms) = clock_ms
            && started.operation.resend(node, Instant::now().into())
        {
            started.deadlines.note_refusal(clock_ms);
            return;
        }

        if retry(failed.cause) == Retry::IfIdempotent {
            started.deadlines.note_unknown();
        }
        self.failed(started, node, failed);
    }

    /// Returns what the request does next. It fails if the client has changed to another cluster
    /// since the request began.
    pub(crate) fn step(&self, started: &mut Started, now: Instant) -> Step {
        if started.cluster != self.cluster_id() {
            let error = left_behind(started.operation.is_uncertain());
            started.operation.abandon(error);
        }

        let hedges = &mut self.state.lock().hedges;
        started.operation.step(now.into(), hedges)
    }

    /// Records that an attempt was sent to `node`.
    pub(crate) fn sent(&self, started: &mut Started, node: NodeId) {
        self.attempts.count(started.operation.sent(node));
    }

    /// Returns the node for the next attempt.
    pub(crate) fn choose(
        &self,
        topology: &Topology,
        token: Token,
        started: &Started,
        attempt: Attempt,
    ) -> Option<(NodeId, String)> {
        let again = attempt.node.filter(|node| topology.is_reachable(*node));
        let node = again.or_else(|| {
            let state = self.state.lock();
            let health = |node| state.breakers.health(node);
            let zone = state.zone.as_ref();
            let tried = started.operation.tried();
            let pick = |tried: &[NodeId]| {
                route::next(topology, token, zone, tried, health, started.random)
            };
            let mut next = pick(tried)?;
            // A quiet node is passed over, but only for one that is as healthy and suits as well.
            if started.wait.is_some() && self.silences.is_quiet(next) {
                let is_equal = |other: &NodeId| {
                    health(*other) <= health(next)
                        && !self.silences.is_quiet(*other)
                        && quiet::may_replace(topology, token, zone, next, *other)
                };
                let other = pick(&[tried, &[next]].concat());
                next = other.filter(is_equal).unwrap_or(next);
            }

            // A silent node would leave a write unknown, so those that answer are asked again.
            let is_silent = |node| health(node) >= PeerHealth::Silent;
            let has_better = || tried.iter().any(|node| !is_silent(*node));
            (started.kind == Kind::Read || !is_silent(next) || !has_better()).then_some(next)
        })?;
        let address = topology.node(node)?.address.clone();
        Some((node, address))
    }

    /// Sends a request. The first attempt shares a stream with other calls if it suits them; a retry
    /// or a hedge is a call of its own, which nothing else can delay.
    async fn attempt(
        self: &Arc<Self>,
        (node, address): (NodeId, &str),
        stamped: Stamped,
        timeout: Duration,
        is_first: bool,
    ) -> Result<Received, AttemptError> {
        if let Request::Ping = stamped.request {
            // Boxed, so that this rare path does not enlarge the future of each attempt.
            Box::pin(self.ping(node, address, timeout)).await?;
            return Ok(Received {
                reply: Reply::Pong,
                marks: Marks::default(),
            });
        }

        let call = stamped.into_call();
        let sharing = &self.sharing;
        let shares = is_first && sharing.suits(&call) && !self.transport.needs_handshake(address);
        let send = || {
            sharing
                .lanes
                .send(self, (node, address), call.clone(), timeout, SHARED_MAX)
        };
        let received = match shares.then(send).flatten() {
            Some(response) => response.receive().await?,
            None => Received::of_single(self.exchange(node, address, vec![call], timeout).await?)?,
        };
        sharing.received(&received.reply);
        Ok(received)
    }

    /// Sends calls in one message, and records what the response tells of the cluster.
    pub(crate) async fn exchange(
        &self,
        node: NodeId,
        address: &str,
        calls: Vec<pb::Call>,
        timeout: Duration,
    ) -> Result<pb::Replies, AttemptError> {
        let result = self
            .transport
            .exchange(address, calls.into(), timeout)
            .await;
        match &result {
            Ok(replies) => self.note_replies(node, replies),
            Err(failed) => self.note_topology(node, failed.topology),
        }
        result
    }

    /// Asks a node for its topology, and records the version.
    async fn ping(
        &self,
        node: NodeId,
        address: &str,
        timeout: Duration,
    ) -> Result<(), AttemptError> {
        let known = Some(self.topology().version());
        let request = pb::TopologyRequest { known };

        match self.transport.topology(address, request, timeout).await {
            Ok(response) => {
                self.note_topology(node, Some(response.version));
                self.silences.heard(node, Instant::now().into_std());
                Ok(())
            }
            Err(failed) => {
                self.note_topology(node, failed.topology);
                self.silences.failed(node);
                Err(failed)
            }
        }
    }

    /// Records a successful attempt.
    pub(crate) fn answered(self: &Arc<Self>, node: NodeId, started: &Started) {
        let now = Instant::now();
        let took = now - started.start;
        if let Some(wait) = started.wait.filter(|_| started.operation.attempts() == 1) {
            let asked = started.start.into_std();
            self.silences.answered(node, wait, asked, now.into_std());
        }
        if started.kind == Kind::Read {
            self.state.lock().latency.sample(took);
        }

        if let Some(&first) = started.operation.tried().first() {
            let is_overtaken = first != node && started.operation.is_hedged();
            if is_overtaken || took >= SLOW {
                self.suspect(first);
            }
        }
    }

    /// Records a failed attempt.
    pub(crate) fn failed(
        self: &Arc<Self>,
        started: &mut Started,
        node: NodeId,
        failed: AttemptError,
    ) {
        let now = Instant::now().into();
        if failed.is_foreign() {
            self.note_foreign(node, true);
        }
        self.note_failure(node, failed.cause, started.operation.last_timeout());
        // A write with an unknown outcome usually returns to its node, but not to an avoided one.
        if self.state.lock().breakers.is_avoided(node) {
            started.operation.retry_anywhere();
        }

        let failed = failed.at(&self.topology().names().of(node));
        let retries = &mut self.state.lock().retries;
        started.operation.failed(node, failed, now, retries);
    }
}

/// Waits for the next attempt to end; forever if there is none.
async fn next<F: Future>(in_flight: &mut FuturesUnordered<F>) -> F::Output {
    match in_flight.next().await {
        Some(finished) => finished,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
