//! Reads of single keys: asks the *owners* (replicas) of a key until R have answered.
//!
//! 1. A read is admitted, which fixes its deadline.
//! 2. If this node is an owner, it reads its own copy first. The requests to the others carry the
//!    hash of that copy, so an equal one is not sent back.
//! 3. The [driver](super::driver) runs the state machine of `dynamokv-quorum`, which decides the
//!    answer and the repairs.
//! 4. A read without a quorum leaves its batch, and may be [retried](super::attempts).
//!
//! A *view* is this node's snapshot of the rings and the live members. A *probe* is an extra
//! request to a node that was slow, to measure it again. A node is *quiet* if it owes an answer and
//! has sent nothing for a few round trips, and *avoided* while its circuit breaker is open. The
//! *fence* in a request identifies the sender's view, so that a replica can refuse an outdated one.
//!
//! Invariant: an attempt has one view, and counts no answer to another attempt.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_quorum::{ReadAction, Wait};
use futures_util::StreamExt;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::attempts::{Attempts, Miss};
use super::driver::{Answers, Batch, Effects, Operation};
use super::timed_read::TimedRead;
use super::{Coordinator, Reply, Shared, check_member};
use crate::batch::{self, BoxStream, Progress};
use crate::{
    Found, Hints, Key, Membership, Merge, NodeId, Options, QuorumError, Read, ReplicaError,
    Transport, View,
};

type Outcome<V> = Result<Reply<Option<V>>, QuorumError>;

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Coordinator<S, M, T> {
    /// Reads a key: the merge of R replicas, or `None` if none of them knows it. Repairs stale
    /// replicas in the background.
    ///
    /// # Errors
    /// [`QuorumError::Unreadable`] has the answers of the nodes.
    pub async fn get(&self, key: impl Into<S::Key>) -> Result<Option<S::Value>, QuorumError> {
        Ok(self.get_with(key.into(), Options::default()).await?.value)
    }

    /// As [`get`](Self::get), with options, and with the answers of the nodes.
    ///
    /// # Errors
    /// As those of [`get`](Self::get).
    pub async fn get_with(
        &self,
        key: impl Into<S::Key>,
        options: Options,
    ) -> Result<Reply<Option<S::Value>>, QuorumError> {
        batch::only(self.get_all([(key.into(), options)].into_iter())).await
    }

    /// Carries out several [`get_with`](Self::get_with)s as one batch, in which each node gets one
    /// list of requests. Returns the results as they come, each with the index of its read.
    ///
    /// The call reads the store of this node, for each read before it takes the next one.
    pub fn get_all(
        &self,
        reads: impl Iterator<Item = (S::Key, Options)>,
    ) -> BoxStream<'_, (usize, Outcome<S::Value>)> {
        let (least, most) = reads.size_hint();
        let mut batch = Batch::begin(&self.shared, most.unwrap_or(least));
        let mut refused = Vec::new();

        for (index, (key, options)) in reads.enumerate() {
            match self.admit_read(&batch.view, batch.began, &options) {
                Ok((deadline, permit)) => {
                    let get = AdmittedGet {
                        index,
                        key,
                        options,
                        deadline,
                    };
                    batch.push(self.start_read(&batch.view, batch.began, get), Some(permit));
                }
                Err(error) => refused.push(Progress::Done((index, Err(error)))),
            }
        }

        let progress = batch.run(None).map(|result| match result {
            Ok((index, reply)) => Progress::Done((index, Ok(reply))),
            Err(missed) => Progress::alone(missed.get.index, self.retry_read(missed)),
        });
        batch::complete(refused, progress).boxed()
    }

    /// Checks a read. Returns its deadline, and a guard to hold until it is answered.
    pub(super) fn admit_read(
        &self,
        view: &View,
        now: Instant,
        options: &Options,
    ) -> Result<(Instant, OwnedSemaphorePermit), QuorumError> {
        check_member(view)?;
        self.check_read_quorum(view, options)?;
        self.admit(now, options.timeout)
    }

    fn start_read(
        &self,
        view: &Arc<View>,
        began: Instant,
        get: AdmittedGet<S::Key>,
    ) -> ReadAttempt<S::Key, S::Value> {
        // Order the owners: near and fast ones first, quiet and avoided ones last.
        let mut plan = self.plan_read(view, get.key.token(), &get.options);
        let needed = plan.quorum;
        let is_probe_due = self.shared.latencies.order(view, &mut plan.first, needed);
        let is_local = get.options.is_local();
        self.shared.order_by_health(view, &mut plan.first, is_local);
        let is_own_first = plan.first.first() == Some(&view.me);

        // The answer to a probe counts towards R. So a `local` read, whose quorum should come from
        // this zone, probes only if all nodes that it asks are in this zone.
        let is_near = |node: &NodeId| view.shares_zone(*node);
        let probes = is_probe_due && (!is_local || plan.first.iter().take(needed + 1).all(is_near));

        // *Full* owners are out of disk space, so their latest writes may be on fallbacks.
        let full = self.shared.full_owners(view, &plan.owners, plan.mode);
        let mut attempt = ReadAttempt {
            read: TimedRead::start(plan, full, get.options.degrade, began),
            get,
            known: None,
        };
        if probes {
            // This asks one more node, which is the slow one.
            attempt.read.op.on_slow();
        }

        // This node reads its copy at once, so that the requests to the others carry its hash.
        if is_own_first
            && let Some(ReadAction::Ask { as_fallback, .. }) = attempt.read.op.poll_action()
        {
            attempt.read_own(&self.shared, view, as_fallback);
        }
        attempt
    }

    /// Retries a read that has found no quorum, as long as that may help.
    async fn retry_read(&self, mut missed: Box<MissedGet<S::Key>>) -> Outcome<S::Value> {
        let mut attempts = Attempts::new(missed.get.key.token(), missed.get.deadline);

        loop {
            let MissedGet { get, miss } = *missed;
            attempts.failed(&*self.shared.membership, miss).await?;

            let mut batch = Batch::begin(&self.shared, 1);
            batch.push(self.start_read(&batch.view, batch.began, get), None);
            missed = match batch::only(batch.run(None).enumerate()).await {
                Ok((_, reply)) => return Ok(reply),
                Err(missed) => missed,
            };
        }
    }
}

/// A read that was admitted.
#[derive(Clone)]
struct AdmittedGet<K> {
    /// Its place among the reads of the caller.
    index: usize,
    key: K,
    options: Options,
    deadline: Instant,
}

/// A read whose attempt has found no quorum. It is boxed, so that the usual outcome stays small.
struct MissedGet<K> {
    get: AdmittedGet<K>,
    miss: Miss,
}

/// One attempt of a read, including its repairs.
struct ReadAttempt<K, V> {
    get: AdmittedGet<K>,
    read: TimedRead<V>,
    /// The hash of this node's copy.
    known: Option<u128>,
}

impl<K: Key, V: Merge> ReadAttempt<K, V> {
    fn read_own<S: Hints<Key = K, Value = V>, M: Membership, T: Transport<K, V>>(
        &mut self,
        shared: &Shared<S, M, T>,
        view: &View,
        as_fallback: bool,
    ) {
        let found = shared.replica.read(Read {
            as_fallback,
            ..Read::new(view.fence, &self.get.key)
        });
        if let Ok(Found::Copy { hash, .. }) = &found {
            self.known = *hash;
        }
        self.on_answer(shared, view.me, found);
    }
}

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Operation<S, M, T>
    for ReadAttempt<S::Key, S::Value>
{
    type Request = Read<S::Key>;
    type Answer = Found<S::Value>;
    type Outcome = Result<(usize, Reply<Option<S::Value>>), Box<MissedGet<S::Key>>>;
    const WAIT: Wait = Wait::Read;

    fn send<'a>(
        shared: &'a Shared<S, M, T>,
        _: &View,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (Self::Request, Duration)> + 'a,
    ) -> Answers<'a, Self::Answer> {
        shared.transport.read_all(to, requests).boxed()
    }

    fn act(
        &mut self,
        slot: usize,
        effects: &mut Effects<'_, S, M, T, Self>,
    ) -> Option<Self::Outcome> {
        let shared = effects.shared;
        let me = effects.view.me;
        let fence = effects.view.fence;
        let mut repairs = Vec::new();
        let mut result = None;

        while let Some(action) = self.read.op.poll_action() {
            match action {
                ReadAction::Ask { node, as_fallback } if node == me => {
                    self.read_own(shared, effects.view, as_fallback);
                }
                ReadAction::Ask { node, as_fallback } => {
                    let request = Read {
                        fence,
                        to: Some(node),
                        key: self.get.key.clone(),
                        as_fallback,
                        known: self.known,
                    };
                    effects.ask(slot, node, request, self.get.deadline);
                }
                ReadAction::Respond(outcome) if outcome.reached => {
                    let reply = Reply {
                        value: outcome.value,
                        answers: outcome.answers,
                        coordinator: me,
                    };
                    result = Some(Ok((self.get.index, reply)));
                }
                ReadAction::Respond(outcome) => {
                    let miss = self.read.miss(outcome.answers, fence);
                    let get = self.get.clone();
                    result = Some(Err(Box::new(MissedGet { get, miss })));
                }
                ReadAction::Repair { to, delta } => repairs.push((to, delta)),
            }
        }

        if !repairs.is_empty() {
            effects.add_follow_up(shared.repair(fence, self.get.key.clone(), repairs));
        }
        result
    }

    fn on_answer(
        &mut self,
        shared: &Shared<S, M, T>,
        node: NodeId,
        answer: Result<Self::Answer, ReplicaError>,
    ) {
        self.read.on_answer(shared, node, answer);
    }

    /// Asks further owners in place of those that have turned quiet.
    fn on_quiet(&mut self, shared: &Shared<S, M, T>, view: &View) {
        shared.hedge(view, &mut self.read.op, self.get.options.is_local());
    }

    /// Reacts to a timer: another `slow_after` has passed, whether or not a node is quiet.
    fn on_slow(&mut self, shared: &Shared<S, M, T>, view: &View) -> bool {
        self.read.on_slow(shared, view, self.get.deadline);
        // A read always wants the next alarm too.
        true
    }

    fn on_deadline(&mut self) {
        self.read.op.on_deadline();
    }

    fn deadline(&self) -> Instant {
        self.get.deadline
    }

    fn is_finished(&self) -> bool {
        self.read.op.is_finished()
    }
}
