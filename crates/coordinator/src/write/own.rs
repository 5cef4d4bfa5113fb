//! A batch of writes that this node coordinates.
//!
//! Each write is admitted, gets its dot (its unique id), and is stored here without a sync.
//! [`OwnWrites::run`] then sends all of them to the other replicas while this node syncs once.
//!
//! Invariant: this node's copy counts towards W only after that sync.
//!
//! An *owner* is a replica of the key. The *delta* of a write is the state that the other replicas
//! merge into theirs. `planted::is` switches on a deliberate bug, which tests must find.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_replication::{Reply, Writes, batch};
use dynamokv_storage::{Error as StorageError, ObjectKey, Part, WriteSeq};
use dynamokv_vclock::CausalContext;
use futures_util::{Stream, StreamExt};

use super::{AdmittedWrite, TimeLimits};
use crate::object::{Object, ObjectTransport};
use crate::object_store::Objects;
use crate::{
    Coordinator, Error, HintSink, LocalRole, Membership, PutReply, PutRequest, ReplicaTransport,
    View, WriteOptions,
};

pub(super) struct OwnWrites<'a, M, T, H: HintSink> {
    coordinator: &'a Coordinator<M, T, H>,
    writes: Writes<'a, Objects<H>, M, ObjectTransport<T>>,
    /// By the index of the write.
    replies: Vec<ReplyParts>,
    /// The last write to the store. Its sync covers all earlier ones.
    last: Option<WriteSeq>,
    /// `Owner`, unless a copy of the batch is a hint, which needs an fsync in every durability
    /// mode.
    role: LocalRole,
}

/// What the reply to a write needs beside its outcome.
#[derive(Default)]
struct ReplyParts {
    seen: CausalContext,
    /// The key, if the client wants its values.
    returned: Option<ObjectKey>,
}

impl<'a, M: Membership, T: ReplicaTransport, H: HintSink> OwnWrites<'a, M, T, H> {
    pub(super) fn begin(coordinator: &'a Coordinator<M, T, H>, count: usize) -> Self {
        Self {
            coordinator,
            writes: coordinator.shared.general.begin_writes(count),
            replies: Vec::with_capacity(count),
            last: None,
            role: LocalRole::Owner,
        }
    }

    pub(super) fn view(&self) -> &Arc<View> {
        self.writes.view()
    }

    /// Checks a write, and admits it if the limit allows it.
    pub(super) fn admit(
        &self,
        request: &PutRequest,
        write_options: WriteOptions,
    ) -> Result<AdmittedWrite, Error> {
        if !self.view().has_member(self.view().me) {
            return Err(Error::NotMember);
        }
        if request.value.is_none() && request.context.is_empty() && !write_options.last_writer {
            return Err(Error::ContextRequired);
        }

        let (deadline, permit) = self.writes.reserve(&(&request.options).into())?;
        let pauses = self.coordinator.shared.pauses.as_ref();
        let waited = pauses.map_or(Duration::ZERO, |pauses| pauses.lag());
        let time = TimeLimits {
            deadline,
            begin_before: deadline.checked_sub(waited).unwrap_or(deadline),
            period: pauses.map(|pauses| pauses.period()),
        };

        Ok(AdmittedWrite {
            permit,
            time,
            write_options,
        })
    }

    /// Admits a write and adds it. Returns it instead if another owner should coordinate it.
    pub(super) fn apply_if_owner(
        &mut self,
        index: usize,
        request: &PutRequest,
        write_options: WriteOptions,
    ) -> Result<Option<AdmittedWrite>, Error> {
        let admitted = self.admit(request, write_options)?;
        let view = self.view();
        if !view.takes_writes(view.me, request.key.token()) {
            return Ok(Some(admitted));
        }

        let time = admitted.time;
        match self.apply(index, request, admitted) {
            // This node is full and has stored nothing, but other owners may have free space. The
            // failed attempt has used up the permit, so the write is admitted again.
            Err(Error::Storage(
                StorageError::DiskFull { .. } | StorageError::MemoryFull { .. },
            )) => {
                let admitted = self.admit(request, write_options)?;
                Ok(Some(AdmittedWrite { time, ..admitted }))
            }
            applied => applied.map(|()| None),
        }
    }

    /// Issues the dot of a write, and stores it here. The indices of a batch must ascend.
    fn apply(
        &mut self,
        index: usize,
        request: &PutRequest,
        admitted: AdmittedWrite,
    ) -> Result<(), Error> {
        let time = admitted.time;
        let write_options = admitted.write_options;

        let apply = |role| {
            let applied =
                (self.coordinator).apply_idempotently(request, write_options, role, &time)?;
            self.last = self.last.max(Some(applied.seq));
            if role != LocalRole::Owner {
                self.role = role;
            }

            // Writes that were forwarded or refused leave gaps in the indices.
            self.replies.resize_with(index, ReplyParts::default);
            self.replies.push(ReplyParts {
                seen: applied.seen,
                returned: request.return_values.then(|| request.key.clone()),
            });

            let delta = applied.delta;
            #[cfg(feature = "planted-bugs")]
            let delta = planted_delta(delta);
            Ok(Object::Delta(delta))
        };

        let key = request.key.clone();
        let options = self.coordinator.put_options(request, write_options);
        let reserved = (time.deadline, admitted.permit);
        self.writes.apply(index, key, options, reserved, apply)
    }

    /// Replicates the writes. Returns their results as they come.
    pub(super) fn run(
        self,
    ) -> impl Stream<Item = (usize, Result<PutReply, Error>)> + Send + Unpin + 'a {
        let coordinator = self.coordinator;
        let mut replies = self.replies;

        let objects = coordinator.shared.replica.objects();
        let durable = self.last.map(|seq| objects.durable(Ok(seq), self.role));
        let durable = async move {
            if let Some(durable) = durable {
                durable.await?;
            }
            Ok(())
        };

        self.writes.run(durable).map(move |(index, written)| {
            let parts = std::mem::take(&mut replies[index]);
            let reply = written.map(|written| coordinator.reply(parts, written));
            (index, reply.map_err(Error::from))
        })
    }

    /// Carries out one write, whether this node owns its key or not.
    pub(super) async fn run_one(
        mut self,
        request: &PutRequest,
        admitted: AdmittedWrite,
    ) -> Result<PutReply, Error> {
        self.apply(0, request, admitted)?;
        batch::only(self.run()).await
    }
}

impl<M: Membership, T: ReplicaTransport, H: HintSink> Coordinator<M, T, H> {
    fn reply(&self, parts: ReplyParts, written: Reply<()>) -> PutReply {
        let key = parts.returned.filter(|key| self.own_copy_counts(key));
        // The write is applied, even if reading all values fails.
        let state = key.and_then(|key| self.shared.replica.store().get(&key).ok().flatten());
        // A state that exceeds one message is left out; the client can read it in parts.
        let state = state.filter(|state| Part::fits(state, Part::BYTES_MAX));

        let context = state.as_ref().map(|state| state.context().clone());
        PutReply {
            context: context.unwrap_or(parts.seen),
            state,
            answers: written.answers,
            coordinator: written.coordinator,
        }
    }

    /// Returns whether this node's copy counts in reads. The copy of a fallback or of an incomplete
    /// new owner may lack acknowledged writes.
    fn own_copy_counts(&self, key: &ObjectKey) -> bool {
        let view = self.shared.membership.view();
        let token = key.token();
        let owners = view.read_ring().owners(token);
        owners.contains(&view.me) && self.shared.replica.is_complete(&view, token)
    }
}

/// Returns the delta that is sent: without the client's context if that bug is planted.
#[cfg(feature = "planted-bugs")]
fn planted_delta(delta: dynamokv_storage::Delta) -> dynamokv_storage::Delta {
    use dynamokv_storage::{State, planted};

    if !planted::is("delta-without-context") {
        return delta;
    }
    let mut bare = State::new();
    for (dot, value) in delta.values() {
        bare.join(State::delta(*dot, value.clone(), &Default::default()));
    }
    bare.into()
}
