//! Writes: sends a value to the replicas until W have a durable copy.
//!
//! 1. A write is admitted, which fixes its deadline, and planned, which checks that W nodes are
//!    live.
//! 2. Its value is either *given* by the caller ([`Coordinator::put`]), or made by *applying* the
//!    write to this node's store ([`Writes::apply`]).
//! 3. The [driver](super::driver) sends the value to the other nodes while this node syncs.
//! 4. A write without a quorum leaves its batch, and is [retried](super::attempts) with the same
//!    value.
//!
//! A *view* is this node's snapshot of the rings and the live members. A *slot* is the place of a
//! write in its batch. A *dot* is the unique id of a write, which only applying can issue.
//!
//! Invariant: once a value may have been stored anywhere, the only error is
//! [`QuorumError::Unknown`].

use std::sync::Arc;

use dynamokv_quorum::WritePlan;
use futures_util::future::ready;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use smallvec::SmallVec;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::attempts::Attempts;
use super::driver::{Batch, OwnSync, Slots};
use super::write_attempt::{AdmittedPut, MissedPut, WriteAttempt};
use super::{Coordinator, Reply, check_member};
use crate::batch::{self, Progress};
use crate::{
    Hints, Key, LocalRole, Membership, Options, QuorumError, ReplicaError, Token, Transport, View,
};

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Coordinator<S, M, T> {
    /// Merges `value` into the value of a key. Answers when W replicas have a durable copy, and
    /// continues with the rest in the background. Retrying a write does no harm.
    ///
    /// # Errors
    /// After [`QuorumError::Unknown`] some replicas may have the value. After all others none has.
    pub async fn put(&self, key: impl Into<S::Key>, value: S::Value) -> Result<(), QuorumError> {
        let written = self.put_with(key.into(), value, Options::default());
        written.await.map(drop)
    }

    /// As [`put`](Self::put), with options, and with the answers of the nodes.
    ///
    /// # Errors
    /// As those of [`put`](Self::put).
    pub async fn put_with(
        &self,
        key: impl Into<S::Key>,
        value: S::Value,
        options: Options,
    ) -> Result<Reply<()>, QuorumError> {
        batch::only(self.put_all([(key.into(), value, options)].into_iter())).await
    }

    /// Carries out several [`put_with`](Self::put_with)s as one batch, in which each node gets one
    /// list of requests, and the store of this node one merge. Returns the results as they come,
    /// each with the index of its write. If the stream is dropped, the writes go on, but are not
    /// retried.
    pub fn put_all(
        &self,
        writes: impl ExactSizeIterator<Item = (S::Key, S::Value, Options)>,
    ) -> impl Stream<Item = (usize, Result<Reply<()>, QuorumError>)> + Send + Unpin {
        let mut batch = self.begin_writes(writes.len());
        let mut refused = Vec::new();

        for (index, (key, value, options)) in writes.enumerate() {
            let added = batch.reserve(&options).and_then(|(deadline, permit)| {
                let put = AdmittedPut {
                    index,
                    key,
                    value,
                    options,
                    deadline,
                    is_given: true,
                };
                batch.push(put, Some(permit))
            });
            refused.extend(added.err().map(|error| (index, Err(error))));
        }

        stream::iter(refused).chain(batch.run(ready(Ok(()))))
    }

    /// Begins a batch of up to `count` writes whose values depend on the copy of this node, as
    /// those that issue a dot do.
    pub fn begin_writes(&self, count: usize) -> Writes<'_, S, M, T> {
        let batch = Batch::begin(&self.shared, count);
        Writes {
            coordinator: self,
            copies_deadline_min: batch.began + self.shared.config.copy_timeout_min(),
            batch,
            applied: Slots::with_capacity(count),
        }
    }

    /// Retries a write that has found no quorum, as long as that may help. Merging is idempotent,
    /// so the same value continues under a newer view.
    async fn retry_write(
        &self,
        mut missed: Box<MissedPut<S::Key, S::Value>>,
    ) -> Result<Reply<()>, QuorumError> {
        let mut attempts = Attempts::new(missed.put.key.token(), missed.put.deadline);
        loop {
            let MissedPut { put, miss } = *missed;
            let may_succeed = attempts.wait(&*self.shared.membership, &miss).await;

            // The new attempt stores this node's copy again: under a newer view this node may hold
            // it for another node, and must then store a hint with it.
            let again = may_succeed.then(|| self.begin_writes(1));
            let again = again.and_then(|mut writes| writes.push(put, None).ok().map(|()| writes));
            let Some(writes) = again else {
                let needed = miss.needed;
                let answers = miss.answers;
                return Err(QuorumError::Unknown { needed, answers });
            };

            missed = match batch::only(writes.batch.run(None).enumerate()).await {
                Ok((_, reply)) => return Ok(reply),
                Err(missed) => missed,
            };
        }
    }
}

/// Writes that share a view, one wait for the store of this node, and one list of requests for each
/// other node. Membership changes wait for it, so [`run`](Self::run) it without delay.
#[must_use = "the values reach other nodes only by `run`"]
pub struct Writes<'a, S: Hints, M, T> {
    coordinator: &'a Coordinator<S, M, T>,
    batch: Batch<S, M, T, WriteAttempt<S::Key, S::Value>>,
    /// The slots whose values are in the store already.
    applied: Slots,
    /// Replicas have at least until then for their copies, however short the timeout of a write is.
    copies_deadline_min: Instant,
}

impl<'a, S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Writes<'a, S, M, T> {
    /// The view under which the writes are carried out.
    pub fn view(&self) -> &Arc<View> {
        &self.batch.view
    }

    /// Checks W, and admits a write as [`Coordinator::reserve`] does.
    ///
    /// # Errors
    /// As those of [`Coordinator::reserve`], and [`QuorumError::Quorum`].
    pub fn reserve(
        &self,
        options: &Options,
    ) -> Result<(Instant, OwnedSemaphorePermit), QuorumError> {
        check_member(self.view())?;
        self.coordinator.check_write_quorum(self.view(), options)?;
        self.coordinator.admit(self.batch.began, options.timeout)
    }

    /// Adds a write that was [reserved](Self::reserve). Its result will have this `index`.
    ///
    /// `apply` is called only if W nodes can take part. It writes to the store, as a hint if the
    /// role says so, and returns the value for the other replicas.
    ///
    /// # Errors
    /// [`QuorumError::NotMember`], [`QuorumError::Unavailable`], or that of `apply`. The write is
    /// not added then.
    pub fn apply<E: From<QuorumError>>(
        &mut self,
        index: usize,
        key: S::Key,
        options: Options,
        (deadline, permit): (Instant, OwnedSemaphorePermit),
        apply: impl FnOnce(LocalRole) -> Result<S::Value, E>,
    ) -> Result<(), E> {
        let (plan, quorums) = self.plan(key.token(), &options)?;
        let put = AdmittedPut {
            index,
            key,
            value: apply(plan.local)?,
            options,
            deadline,
            is_given: false,
        };

        self.applied.push(self.batch.len());
        let mut attempt = WriteAttempt::new(put, plan, &quorums, true, self.copies_deadline_min);
        attempt.start(&*self.batch.shared.membership);
        self.batch.push(attempt, Some(permit));
        Ok(())
    }

    /// Sends the values to the other replicas. `durable` completes when all that was applied here
    /// is durable. Returns the results as they come. If the stream is dropped, the writes go on,
    /// but are not retried.
    pub fn run(
        self,
        durable: impl Future<Output = Result<(), ReplicaError>> + Send + 'static,
    ) -> impl Stream<Item = (usize, Result<Reply<()>, QuorumError>)> + Send + Unpin + 'a {
        let coordinator = self.coordinator;

        // The one sync is this node's answer to each write that was applied here.
        let count = self.applied.len();
        let answers = durable.map(move |result| stream::repeat(result).take(count).enumerate());
        let own = (count > 0).then(|| OwnSync {
            slots: self.applied,
            answers: answers.flatten_stream().boxed(),
        });

        let progress = self.batch.run(own).map(|outcome| match outcome {
            Ok((index, reply)) => Progress::Done((index, Ok(reply))),
            Err(missed) => Progress::alone(missed.put.index, coordinator.retry_write(missed)),
        });
        batch::complete(Vec::new(), progress)
    }

    /// Adds a write whose value is not in the store yet.
    fn push(
        &mut self,
        put: AdmittedPut<S::Key, S::Value>,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<(), QuorumError> {
        let (mut plan, quorums) = self.plan(put.key.token(), &put.options)?;
        if put.is_given {
            // A given value need not be stored here first. If this node is no owner of the key, it
            // gets a copy only as any other fallback does.
            plan = plan.without_own_hint();
        }

        let mut attempt = WriteAttempt::new(put, plan, &quorums, false, self.copies_deadline_min);
        attempt.start(&*self.batch.shared.membership);
        self.batch.push(attempt, permit);
        Ok(())
    }

    /// Returns the plan, and W for each ring.
    fn plan(
        &self,
        token: Token,
        options: &Options,
    ) -> Result<(WritePlan, SmallVec<usize, 2>), QuorumError> {
        // A membership change waits only for members, and this node may have left since it admitted
        // the request.
        check_member(self.view())?;

        let view = self.view();
        let quorums = self.coordinator.write_quorums_at(view, token, options);
        let plan = WritePlan::by_zones(view, token, &quorums, options.mode, options.named())?;
        Ok((plan, quorums))
    }
}
