//! Runs one request: connects its [`RetryState`] with the transport and the clock.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_ring::{NodeId, Token};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use crate::prepare::Prepared;
use crate::retry::{Attempt, Kind, RetryState, Step};
use crate::shared::Shared;
use crate::sharing::SHARED_MAX;
use crate::transport::{Answered, AttemptError, Cause, Reply, Request, Transport};
use crate::{Options, Result, Topology, route};

/// A response, and how often the request was sent.
pub(crate) struct Completed {
    pub(crate) reply: Reply,
    pub(crate) attempts: u32,
}

/// A request in progress.
pub(crate) struct Started {
    pub(crate) operation: RetryState,
    /// Selects the replica that is tried first.
    pub(crate) random: u64,
    kind: Kind,
    start: Instant,
}

impl<T: Transport> Shared<T> {
    /// Sends a request to a replica of the token, or to another node if none is left. Retries if
    /// that is safe.
    pub(crate) async fn call(
        self: &Arc<Self>,
        mut prepared: Prepared,
        options: &Options,
    ) -> Result<Completed> {
        prepared.protect_condition();
        let _counted = self.sharing.begin();
        let started = self.begin(&prepared, options, Instant::now());
        self.run(started, prepared).await
    }

    pub(crate) fn begin(&self, prepared: &Prepared, options: &Options, now: Instant) -> Started {
        let kind = prepared.kind;
        let mut state = self.state.lock();
        state.retries.earn();
        let mut hedge_after = None;
        if kind == Kind::Read {
            state.hedges.earn();
            hedge_after = options.hedge.then(|| state.latency.get());
        }
        let timeout = options.timeout.unwrap_or(self.config.timeout);
        let (seed, random) = (state.random.u64(..), state.random.u64(..));
        // The writes of a key go to one owner, which saves a linearizable key a round trip.
        let random = if kind != Kind::Read {
            prepared.token.0
        } else {
            random
        };
        let size = (kind, prepared.request.bytes());
        let mut operation =
            RetryState::new(size, &self.config, now.into(), timeout, hedge_after, seed);
        if let Request::DeleteRange(_) = prepared.request {
            operation.prolong_attempts();
        }
        Started {
            operation,
            random,
            kind,
            start: now,
        }
    }

    /// Runs a request until it is answered or has failed.
    pub(crate) async fn run(
        self: &Arc<Self>,
        mut started: Started,
        mut prepared: Prepared,
    ) -> Result<Completed> {
        let mut in_flight = FuturesUnordered::new();
        loop {
            let now = Instant::now();
            let until = match self.step(&mut started, now) {
                Step::Fail(error) => return Err(error),
                Step::Wait(until) => until.into(),
                Step::Send(attempt) => {
                    let topology = self.topology();
                    let chosen = self.choose(&topology, prepared.token, &started, attempt, now);
                    let Some((node, address)) = chosen else {
                        started.operation.no_node_left(now.into());
                        continue;
                    };
                    self.sent(&mut started, node);
                    if started.operation.is_uncertain() {
                        prepared.mark_repeated();
                    }
                    let (request, timeout) = (prepared.request.clone(), attempt.timeout);
                    let is_first = started.operation.attempts() == 1;
                    in_flight.push(async move {
                        let to = (node, address.as_str());
                        (node, self.attempt(to, request, timeout, is_first).await)
                    });
                    continue;
                }
            };
            let Ok((node, result)) = tokio::time::timeout_at(until, next(&mut in_flight)).await
            else {
                continue;
            };
            match result {
                Ok(answered) => {
                    self.answered(node, &started);
                    return Ok(Completed {
                        reply: answered.reply,
                        attempts: started.operation.attempts(),
                    });
                }
                Err(failed) => self.failed(&mut started, node, failed),
            }
        }
    }

    pub(crate) fn step(&self, started: &mut Started, now: Instant) -> Step {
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
        now: Instant,
    ) -> Option<(NodeId, String)> {
        let again = attempt.node.filter(|node| topology.is_reachable(*node));
        let node = again.or_else(|| {
            let health = &self.state.lock().health;
            let avoided = |node| health.is_avoided(node, now.into());
            route::next(
                topology,
                token,
                started.operation.tried(),
                avoided,
                started.random,
            )
        })?;
        let address = topology.node(node)?.address.clone();
        Some((node, address))
    }

    /// Sends a request. The first attempt shares a stream with other calls if it suits them; a retry
    /// or a hedge is a call of its own, which nothing else can delay.
    async fn attempt(
        self: &Arc<Self>,
        to: (NodeId, &str),
        request: Request,
        timeout: Duration,
        is_first: bool,
    ) -> Result<Answered, AttemptError> {
        let sharing = &self.sharing;
        let shared = (is_first && sharing.suits(&request))
            .then(|| {
                sharing
                    .lanes
                    .send(self, to, request.clone(), timeout, SHARED_MAX)
            })
            .flatten();
        let answered = match shared {
            Some(response) => Answered {
                reply: response.receive().await?,
                topology: None,
            },
            None => self.ask(to.0, to.1, request, timeout).await?,
        };
        sharing.received(&answered.reply);
        Ok(answered)
    }

    /// Sends a request, and records the topology version in the response.
    pub(crate) async fn ask(
        &self,
        node: NodeId,
        address: &str,
        request: Request,
        timeout: Duration,
    ) -> Result<Answered, AttemptError> {
        let result = self.transport.attempt(address, request, timeout).await;
        let topology = match &result {
            Ok(answered) => answered.topology,
            Err(failed) => failed.topology,
        };
        self.note_topology(node, topology);
        result
    }

    /// Records a successful attempt.
    pub(crate) fn answered(&self, node: NodeId, started: &Started) {
        let mut state = self.state.lock();
        state.health.answered(node);
        if started.kind == Kind::Read {
            state.latency.sample(started.start.elapsed());
        }
    }

    /// Records a failed attempt.
    pub(crate) fn failed(&self, started: &mut Started, node: NodeId, failed: AttemptError) {
        let now = Instant::now().into();
        match failed.cause {
            Cause::Said(_) => self.state.lock().health.answered(node),
            Cause::NotSent | Cause::Lost => self.note_unreachable(node, now),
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
