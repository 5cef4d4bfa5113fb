//! Sends the programs for several keys in one call of the store. A
//! [`Program`](dynamokv_redis_core::Program) has the commands for one key.
//!
//! A write has a *ticket*, which holds its idempotency key. It is *late* if this process has
//! stalled since it arrived, and must then not begin (see `stall`).

use bytes::Bytes;
use dynamokv_api::{Action, ErrorKind, Mutation, Outcome, Request, Response, Ticket};
use dynamokv_redis_core::{Answer, Program};
use futures_util::StreamExt;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::fault::Fault;
use crate::keyspace::{Keyspace, answer_in, interrupted, operation};
use crate::width::ROUND_BYTES;

/// Once the answers of a batch exceed this size, those to reads are dropped, and the reads run
/// again alone. They would keep the memory that the other requests of the batch wait for.
const KEPT_BYTES_MAX: usize = 2 * ROUND_BYTES;

/// An encoded program for a key.
pub(crate) struct KeyProgram<'a> {
    pub(crate) key: &'a Bytes,
    pub(crate) program: Bytes,
    pub(crate) commands: usize,
    /// `None` for a read.
    pub(crate) ticket: Option<Ticket>,
}

impl Keyspace<'_> {
    /// Runs programs in any order. A result is `None` if its program had no effect, and may succeed
    /// alone.
    pub(crate) async fn run_all(
        &self,
        calls: Vec<KeyProgram<'_>>,
    ) -> Vec<Option<Result<Answer, Fault>>> {
        let began = Instant::now();
        let outcomes = self.attempt_all(&calls).await;

        let mut results = Vec::with_capacity(calls.len());
        let mut retries = Vec::new();
        for (at, (call, outcome)) in calls.into_iter().zip(outcomes).enumerate() {
            results.push(match outcome {
                Some(Ok(response)) => self.conclude(call, Ok(response)),
                // A program that has failed is retried on its own, as far as that can help.
                Some(Err(failure)) if failure.kind != ErrorKind::Overloaded => {
                    retries.push(async move {
                        let sent = self.resume(self.request(&call), began, Some(failure)).await;
                        (at, self.conclude(call, sent))
                    });
                    None
                }
                _ => {
                    self.release(call.ticket, None);
                    None
                }
            });
        }

        for (at, result) in join_all(retries).await {
            results[at] = result;
        }
        results
    }

    /// Tells the store that these keys will be written soon. That needs the role of a write, but
    /// changes no value, so its outcomes do not matter.
    pub(crate) async fn announce(&self, keys: Vec<&Bytes>) {
        let request = |key: &Bytes| {
            let announcement = Mutation::new(Action::Program(Program::ANNOUNCEMENT));
            Request::new(self.name, key.clone(), announcement)
        };
        let requests = keys.into_iter().filter(|key| !key.is_empty()).map(request);
        self.store
            .call(self.access, requests.collect())
            .count()
            .await;
    }

    /// Makes the first attempts. Each write that was sent has an outcome.
    async fn attempt_all(&self, calls: &[KeyProgram<'_>]) -> Vec<Option<Outcome>> {
        let mut outcomes: Vec<_> = calls.iter().map(|_| None).collect();
        let has_writes = calls.iter().any(|call| call.ticket.is_some());
        let requests = calls.iter().map(|call| self.request(call)).collect();
        if calls.is_empty() || has_writes && self.arrival.is_late() {
            return outcomes;
        }

        let mut running = self.store.call(self.access, requests);
        let mut bytes = 0;
        while let Some((at, outcome)) = match has_writes {
            true => self.arrival.unless_stalled(running.next()).await.flatten(),
            false => running.next().await,
        } {
            if let Ok(Response::Values(found)) = &outcome {
                // The store answers again, so later failures get their full time of retries.
                self.record_success();
                bytes += found.values.last().map_or(0, |value| value.bytes.len());
            }
            if bytes <= KEPT_BYTES_MAX || calls[at].ticket.is_some() {
                outcomes[at] = Some(outcome);
            } else if !has_writes {
                break;
            }
        }

        // A write that a stall has left without an outcome may still be applied.
        for (call, outcome) in calls.iter().zip(&mut outcomes) {
            if call.ticket.is_some() {
                outcome.get_or_insert_with(|| Err(interrupted()));
            }
        }
        outcomes
    }

    fn request(&self, call: &KeyProgram<'_>) -> Request {
        let operation = operation(call.program.clone(), call.ticket.as_ref());
        Request::new(self.name, call.key.clone(), operation)
    }

    /// Releases the ticket of a program, and decodes its answer; `None` if it may succeed alone.
    fn conclude(
        &self,
        call: KeyProgram<'_>,
        sent: Result<Response, Fault>,
    ) -> Option<Result<Answer, Fault>> {
        self.release(call.ticket, sent.as_ref().err());
        match sent {
            // The refusal may concern only some of its commands.
            Err(fault) if fault.may_spare_some() => None,
            sent => Some(sent.and_then(|it| answer_in(it.try_into()?, call.commands))),
        }
    }
}
