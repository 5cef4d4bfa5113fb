//! Writes: sends a value to the replicas until W have a durable copy.

use std::sync::Arc;

use dynamokv_quorum::WritePlan;
use futures_util::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::detach::until_answered;
use super::run::{PutRun, run_put};
use super::{Coordinator, RETRY_WAITS_MS, Reply, sleep_before_retry};
use crate::{
    Hints, Key, LocalRole, Membership, Options, QuorumError, ReplicaError, Transport, View,
};

/// Completes when the copy of this node is durable.
pub type Durable = BoxFuture<'static, Result<(), ReplicaError>>;

/// Where the value of a write comes from.
enum Source<V, F> {
    /// The caller has it, so only the owners of the key need to store it.
    Given(V),
    /// The function makes it by writing to the store of this node.
    Applied(F),
}

/// The function of a write that has none.
type Unused<V> = fn(LocalRole) -> Result<(V, Durable), QuorumError>;

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Coordinator<S, M, T> {
    /// Merges `value` into the value of a key. Answers when W replicas have a durable copy, and
    /// continues with the rest in the background. Repeating a write does no harm.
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
        self.check_write_quorum(&*self.member_view()?, &options)?;
        let reserved = self.reserve(options.timeout)?;
        let source = Source::<_, Unused<_>>::Given(value);
        self.write(&key.into(), options, reserved, source).await
    }

    /// Carries out a write whose value depends on the copy of this node, as one that issues a dot
    /// does. `reserved` is from [`reserve`](Self::reserve).
    ///
    /// `apply` is called once, and only if W nodes can take part. It writes to the store, as a hint
    /// if the role says so, and returns the value for the other replicas.
    ///
    /// # Errors
    /// As those of [`put`](Self::put), and that of `apply`.
    pub fn apply<E: From<QuorumError>>(
        &self,
        key: &S::Key,
        options: Options,
        reserved: (Instant, OwnedSemaphorePermit),
        apply: impl FnOnce(LocalRole) -> Result<(S::Value, Durable), E>,
    ) -> impl Future<Output = Result<Reply<()>, E>> {
        self.write(key, options, reserved, Source::Applied(apply))
    }

    async fn write<E: From<QuorumError>>(
        &self,
        key: &S::Key,
        options: Options,
        (deadline, permit): (Instant, OwnedSemaphorePermit),
        source: Source<S::Value, impl FnOnce(LocalRole) -> Result<(S::Value, Durable), E>>,
    ) -> Result<Reply<()>, E> {
        let (token, is_given) = (key.token(), matches!(source, Source::Given(_)));
        let plan_for = |view: &Arc<View>| {
            // A membership change waits only for members, and this node may have left since it
            // admitted the request.
            if !view.has_member(view.me) {
                return Err(QuorumError::NotMember);
            }
            let quorums = self.write_quorums(view, &options);
            let plan = WritePlan::of(view, token, &quorums, options.mode)?;
            Ok((
                if is_given {
                    plan.without_own_hint()
                } else {
                    plan
                },
                quorums,
            ))
        };
        let (mut guard, mut view) = self.shared.begin();
        let (mut plan, mut quorums) = plan_for(&view)?;
        let (value, mut applied) = match source {
            Source::Given(value) => (value, None),
            Source::Applied(apply) => {
                apply(plan.local).map(|(value, durable)| (value, Some(durable)))?
            }
        };
        let mut permit = Some(permit);
        let mut waits = RETRY_WAITS_MS.iter();
        loop {
            let (respond, response) = oneshot::channel();
            let needed = plan.quorum;
            let unknown = |answers| QuorumError::Unknown { needed, answers };
            // A further attempt stores the value here again, since its role may have changed.
            let run = PutRun {
                key: key.clone(),
                value: value.clone(),
                applied: applied.take(),
                fence: view.fence,
                permit: permit.take(),
                quorums,
            };
            let shared = Arc::clone(&self.shared);
            let running = Box::pin(run_put(guard, shared, run, plan, deadline, respond));
            let answered = until_answered(running, response).await;
            let (verdict, refused_by) = answered.map_err(|_| unknown(Vec::new()))?;
            if verdict.applied {
                return Ok(Reply {
                    value: (),
                    answers: verdict.answers,
                    coordinator: view.me,
                });
            }
            // Merging is idempotent, so the same write continues under the newer view.
            match refused_by {
                Some(peer) if Box::pin(self.catch_up_with(peer, view.fence, deadline)).await => {}
                None if self.may_recover(token, &verdict.answers)
                    && sleep_before_retry(waits.next(), deadline).await => {}
                _ => return Err(unknown(verdict.answers).into()),
            }
            (guard, view) = self.shared.begin();
            (plan, quorums) = plan_for(&view).map_err(|_| unknown(verdict.answers))?;
        }
    }
}
