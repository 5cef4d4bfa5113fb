//! Writes: forwards them to an owner, or issues their dot here.

mod apply;

use std::time::Duration;

use dynamokv_ring::{NodeId, Token};
use dynamokv_storage::{Error as StorageError, Part};
use dynamokv_vclock::CausalContext;
use futures_util::{FutureExt, TryFutureExt};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::object::Object;
use crate::{
    Answer, AnswerKind, Coordinator, Error, ErrorKind, Fence, Forwarded, HintSink, Membership,
    PutReply, PutRequest, Refusal, ReplicaError, ReplicaTransport, Retry, RunPeriod, Terms, View,
};

/// A write that was admitted.
struct AdmittedWrite {
    permit: OwnedSemaphorePermit,
    time: TimeLimits,
    terms: Terms,
}

#[derive(Clone, Copy)]
struct TimeLimits {
    /// When it must be answered.
    deadline: Instant,
    /// The write must begin before this time, after which the client may have given up. Earlier
    /// than `deadline` by the time for which the request may have waited unread while the process
    /// was paused.
    begin_before: Instant,
    period: Option<RunPeriod>,
}

impl<M: Membership, T: ReplicaTransport, H: HintSink> Coordinator<M, T, H> {
    /// Writes or deletes a key. Answers when W replicas have a durable copy, and continues with the
    /// rest in the background.
    ///
    /// # Errors
    /// Each [`Error`] says whether the write was applied, was not applied, or may have been.
    pub async fn put(&self, request: PutRequest) -> Result<PutReply, Error> {
        self.write(request, Terms::default()).await
    }

    /// As [`put`](Self::put), on further terms.
    ///
    /// # Errors
    /// As those of [`put`](Self::put).
    pub async fn write(&self, request: PutRequest, terms: Terms) -> Result<PutReply, Error> {
        let view = self.shared.membership.view();
        if !view.has_member(view.me) {
            return Err(Error::NotMember);
        }
        let mut admitted = self.admit_write(&view, &request, terms)?;
        let token = request.key.token();
        if view.takes_writes(view.me, token) {
            let time = admitted.time;
            match self.coordinate(&request, admitted).await {
                // Nothing was done, and the other owners may have room.
                Err(Error::Storage(
                    StorageError::DiskFull { .. } | StorageError::MemoryFull { .. },
                )) => {}
                verdict => return verdict,
            }
            admitted = self.admit_write(&view, &request, terms)?;
            admitted.time = time;
        }
        let owners = other_live_owners(&view, token);
        // Rare work is boxed, so that the future of a normal write stays small.
        Box::pin(self.forward_to_owners(&request, admitted, &owners, view.fence)).await
    }

    /// Forwards the write to an owner that coordinates it. If an owner did nothing, the next one is
    /// asked, and this node coordinates if none did. A write that may have been applied is repeated
    /// only with an idempotency key.
    async fn forward_to_owners(
        &self,
        request: &PutRequest,
        mut admitted: AdmittedWrite,
        owners: &[NodeId],
        fence: Fence,
    ) -> Result<PutReply, Error> {
        let mut uncertain = None;
        for owner in owners {
            let error = match self.forward(*owner, fence, request, &admitted).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            match error.kind().retry() {
                Retry::Safe => {}
                Retry::IfIdempotent if request.idempotency_key.is_some() => {
                    admitted.terms.repeated = self.shared.replica.store().has_marks();
                    uncertain = Some(error);
                }
                Retry::IfIdempotent | Retry::Never => return Err(uncertain.unwrap_or(error)),
            }
        }
        let verdict = self.coordinate(request, admitted).await;
        verdict.map_err(|error| uncertain.unwrap_or(error))
    }

    /// Forwards the write to `owner`.
    async fn forward(
        &self,
        owner: NodeId,
        fence: Fence,
        request: &PutRequest,
        AdmittedWrite { time, terms, .. }: &AdmittedWrite,
    ) -> Result<PutReply, Error> {
        if !self.client_may_wait(time) {
            return Err(Error::TooLate);
        }
        let left = time.deadline.saturating_duration_since(Instant::now());
        // Leaves time to ask another node if this one does not answer.
        let timeout = match request.idempotency_key {
            Some(_) => left / 2,
            None => left,
        };
        let forwarded = Forwarded {
            fence,
            put: request.clone(),
        };
        let answer = self
            .shared
            .general
            .transport()
            .0
            .forward_with(owner, forwarded, *terms, timeout);
        let answer = answer.await;
        self.report(owner, &answer);
        answer.unwrap_or_else(|error| {
            Err(match error {
                ReplicaError::Refused(refusal) => refusal.into(),
                ReplicaError::Unreachable(_) | ReplicaError::Failed(_) => Error::Relayed {
                    node: owner,
                    kind: ErrorKind::NotApplied,
                    message: error.to_string(),
                },
                _ => self.unknown(request, owner, &error),
            })
        })
    }

    /// The error of a write that `node` may have begun.
    fn unknown(&self, request: &PutRequest, node: NodeId, reason: &impl ToString) -> Error {
        let kind = AnswerKind::Failed(reason.to_string());
        let view = self.shared.membership.view();
        Error::Unknown {
            needed: self
                .shared
                .general
                .write_quorum(&view, &(&request.options).into()),
            answers: vec![Answer { node, kind }],
        }
    }

    /// Coordinates a write that another node forwarded, because this node is a replica of the key.
    ///
    /// # Errors
    /// As those of [`put`](Self::put). [`Error::Refused`] if this node is no replica; nothing was
    /// done then.
    pub async fn put_forwarded(&self, request: Forwarded) -> Result<PutReply, Error> {
        self.write_forwarded(request, Terms::default()).await
    }

    /// As [`put_forwarded`](Self::put_forwarded), with the terms of the write.
    ///
    /// # Errors
    /// As those of [`put_forwarded`](Self::put_forwarded).
    pub async fn write_forwarded(
        &self,
        request: Forwarded,
        terms: Terms,
    ) -> Result<PutReply, Error> {
        // This check comes first: a node with a stale view cannot judge a request.
        let view = self.shared.membership.view();
        view.fence.admit(&request.fence, view.required)?;
        let token = request.put.key.token();
        if !view.takes_writes(view.me, token) {
            return Err(Refusal::NotOwner.into());
        }
        let admitted = self.admit_write(&view, &request.put, terms)?;
        self.coordinate(&request.put, admitted).await
    }

    async fn coordinate(
        &self,
        request: &PutRequest,
        admitted: AdmittedWrite,
    ) -> Result<PutReply, Error> {
        let AdmittedWrite {
            permit,
            time,
            terms,
        } = admitted;
        let (key, replica) = (&request.key, &self.shared.replica);
        let mut context = CausalContext::new();
        let apply = |role| {
            let applied = self.apply_idempotently(request, terms, role, &time)?;
            let (delta, seq) = (applied.delta, applied.seq);
            context = applied.seen;
            #[cfg(feature = "planted-bugs")]
            let delta = dynamokv_storage::planted::sent(delta);
            let durable = replica.objects().durable(Ok(seq), role).err_into();
            Ok::<_, Error>((Object::Delta(delta), durable.boxed()))
        };
        let (options, reserved) = ((&request.options).into(), (time.deadline, permit));
        let reply = self
            .shared
            .general
            .apply(key, options, reserved, apply)
            .await?;
        // The write is applied, even if reading all values fails.
        let state = if request.return_values && self.own_copy_counts(key.token()) {
            let state = replica.store().get(key).ok().flatten();
            // Larger states are read in parts.
            state.filter(|state| Part::fits(state, Part::BYTES_MAX))
        } else {
            None
        };
        Ok(PutReply {
            context: state
                .as_ref()
                .map_or(context, |state| state.context().clone()),
            state,
            answers: reply.answers,
            coordinator: reply.coordinator,
        })
    }

    /// Checks a write, and admits it if the limit allows it.
    fn admit_write(
        &self,
        view: &View,
        request: &PutRequest,
        terms: Terms,
    ) -> Result<AdmittedWrite, Error> {
        if request.value.is_none() && request.context.is_empty() && !terms.last_writer {
            return Err(Error::ContextRequired);
        }
        self.check_write_quorum(view, &request.options)?;
        let (deadline, permit) = self.reserve(request.options.timeout)?;
        let pauses = self.shared.pauses.as_ref();
        let waited = pauses.map_or(Duration::ZERO, |pauses| pauses.lag());
        let time = TimeLimits {
            deadline,
            begin_before: deadline.checked_sub(waited).unwrap_or(deadline),
            period: pauses.map(|pauses| pauses.period()),
        };
        Ok(AdmittedWrite {
            permit,
            time,
            terms,
        })
    }

    /// Returns whether the client still waits for its write, as far as this node can know.
    fn client_may_wait(&self, time: &TimeLimits) -> bool {
        let pauses = self.shared.pauses.as_ref().zip(time.period);
        Instant::now() < time.begin_before
            && pauses.is_none_or(|(pauses, period)| pauses.is_current(period))
    }

    /// Returns whether this node's copy counts in reads. The copy of a fallback or of an incomplete
    /// new owner may lack acknowledged writes.
    fn own_copy_counts(&self, token: Token) -> bool {
        let view = self.shared.membership.view();
        let owners = view.read_ring().owners(token);
        owners.contains(&view.me) && self.shared.replica.is_complete(&view, token)
    }
}

/// The nodes that this one may forward a write to, those of its zone first.
fn other_live_owners(view: &View, token: Token) -> Vec<NodeId> {
    let mut owners = view.write_sets(token).concat();
    owners.retain(|owner| *owner != view.me && view.live.contains(owner));
    owners.sort_by_key(|owner| !view.shares_zone(*owner));
    owners
}
