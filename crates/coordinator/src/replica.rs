//! The replica's side of reads and writes of *objects*: keys with their siblings. It wraps the
//! generic replica of `replication`, and adds what the coordinator does to its own copy.
//!
//! A *dot* is the unique id of a write, and its *delta* the state that each replica *joins*
//! (merges) into its own. An *owner* is one of the N replicas of a key. A *view* is this node's
//! snapshot of the rings and the live members. `planted::is` switches on a deliberate bug, which
//! tests must find.

use std::sync::Arc;

use dynamokv_replication::{Found, Read, Write};
use dynamokv_ring::{NodeId, PartitionId, Token};
#[cfg(feature = "planted-bugs")]
use dynamokv_storage::planted;
use dynamokv_storage::{
    Applied, Batch, Delta, ObjectKey, ObjectStore, StateHash, Value, WriteOrder, WriteSeq,
};
use dynamokv_vclock::CausalContext;

use crate::object::Object;
use crate::object_store::Objects;
use crate::{
    HintSink, LocalRole, Membership, RECOVERING, ReplicaAnswer, ReplicaError, ReplicaRead,
    ReplicaState, ReplicaWrite, View, replication,
};

/// A [`replication::Replica`] of the objects in an [`ObjectStore`].
pub struct Replica<M, H> {
    pub(crate) general: Arc<replication::Replica<Objects<H>, M>>,
}

impl<M: Membership, H: HintSink> Replica<M, H> {
    /// Creates a replica over `store`.
    pub fn new(store: Arc<ObjectStore>, membership: Arc<M>, hints: Arc<H>) -> Self {
        let general = replication::Replica::new(Objects::new(store, hints), membership);
        Self {
            general: Arc::new(general),
        }
    }

    pub(crate) fn objects(&self) -> &Objects<H> {
        self.general.store()
    }

    /// The store.
    pub fn store(&self) -> &Arc<ObjectStore> {
        &self.objects().store
    }

    /// The hints that this node keeps for others.
    pub fn hints(&self) -> &Arc<H> {
        &self.objects().hints
    }

    /// Joins a delta, and completes when the copy is durable. A hint always waits for an fsync,
    /// since its sender then stops trying to reach the replica that it is for.
    ///
    /// # Errors
    /// A [`Refusal`](crate::Refusal) if nothing was done, or a failure of the store.
    pub async fn write(&self, request: ReplicaWrite) -> Result<(), ReplicaError> {
        self.general.write(general_write(request)).await
    }

    /// Carries out several [`write`](Self::write)s that arrived together, which share batches and
    /// syncs. Returns one result for each, in order.
    pub async fn write_all(&self, writes: Vec<ReplicaWrite>) -> Vec<Result<(), ReplicaError>> {
        self.general
            .write_all(writes.into_iter().map(general_write))
            .await
    }

    /// Reads this node's own copy.
    ///
    /// # Errors
    /// A [`Refusal`](crate::Refusal) if this node owns no complete copy, since "not found" would be
    /// wrong for another node's partition. A failure if the record is damaged, or if this node has
    /// not recovered the partition yet.
    pub fn read(&self, request: &ReplicaRead) -> Result<ReplicaAnswer, ReplicaError> {
        let (answer, _) = self.find(request, request.known)?;
        Ok(answer)
    }

    /// Returns the answer, and the hash of a copy in it.
    fn find(
        &self,
        request: &ReplicaRead,
        known: Option<StateHash>,
    ) -> Result<(ReplicaAnswer, Option<StateHash>), ReplicaError> {
        let mut read = Read::new(request.fence, &request.key);
        read.as_fallback = request.as_fallback;
        read.known = known.map(|hash| hash.0);

        Ok(match self.general.read(read)? {
            Found::Same { held } => (ReplicaAnswer::Same { marked: held }, None),
            Found::Copy { value, held, hash } => {
                let state = value.map(Object::into_state).unwrap_or_default();
                let copy = ReplicaState {
                    state,
                    marked: held,
                };
                (ReplicaAnswer::Copy(copy), hash.map(StateHash))
            }
        })
    }

    /// As [`read`](Self::read), for this node itself. Returns the copy and its hash, if there is a
    /// record.
    ///
    /// # Errors
    /// As those of [`read`](Self::read).
    pub fn read_own(
        &self,
        request: &ReplicaRead,
    ) -> Result<(ReplicaState, Option<StateHash>), ReplicaError> {
        match self.find(request, None)? {
            (ReplicaAnswer::Copy(copy), hash) => Ok((copy, hash)),
            (ReplicaAnswer::Same { .. }, _) => unreachable!("no hash was sent"),
        }
    }

    /// Checks that no acknowledged write is missing in this node's copy of a partition.
    ///
    /// # Errors
    /// [`ReplicaError::Failed`] with the text [`RECOVERING`].
    pub fn check_complete(&self, view: &View, partition: PartitionId) -> Result<(), ReplicaError> {
        view.check_recovered(partition)?;
        if self
            .store()
            .may_lack_writes(view.current.range_of(partition))
        {
            return Err(ReplicaError::Failed(RECOVERING.to_owned()));
        }
        Ok(())
    }

    /// Returns whether this node's copy of a key counts in reads.
    pub(crate) fn is_complete(&self, view: &View, token: Token) -> bool {
        !view.is_recovering(token) && !self.objects().may_lack_writes(token)
    }

    /// Completes when a single write has replaced a damaged record, so that the key must be
    /// completed from the other owners: see [`ObjectStore::incomplete_keys`].
    pub async fn damage_replaced(&self) {
        self.objects().damage_replaced.notified().await;
    }

    /// Reads this node's copy, whether it owns the key or not.
    ///
    /// # Errors
    /// A failure of the store.
    pub fn own_copy(&self, key: &ObjectKey) -> Result<ReplicaState, ReplicaError> {
        let (copy, _) = self.objects().copy(key)?;
        Ok(copy)
    }

    /// Applies a client's write on this node, which issues its dot. The write is visible at once,
    /// and durable after the sync of its sequence number. A fallback adds the hint in the
    /// same batch.
    ///
    /// # Errors
    /// Those of [`ObjectStore::put`].
    pub fn apply(
        &self,
        key: &ObjectKey,
        value: Value,
        context: &CausalContext,
        role: LocalRole,
    ) -> Result<Applied, dynamokv_storage::Error> {
        self.apply_ordered(key, value, context, &WriteOrder::default(), role, || Ok(()))
    }

    /// As `apply`, with the rules that `order` adds. `check` runs under the key's lock, and may
    /// refuse the write.
    pub(crate) fn apply_ordered<E: From<dynamokv_storage::Error>>(
        &self,
        key: &ObjectKey,
        value: Value,
        context: &CausalContext,
        order: &WriteOrder,
        role: LocalRole,
        check: impl FnOnce() -> Result<(), E>,
    ) -> Result<Applied, E> {
        let hints = |batch: &mut Batch| self.objects().mark(batch, key, role);
        let applied = self
            .store()
            .put_ordered_if(key, value, context, order, hints, check)?;
        if applied.replaced_damaged && !self.complete_only_copy(key) {
            self.objects().damage_replaced.notify_one();
        }
        Ok(applied)
    }

    /// Marks a key as complete if no other node owns it. Returns whether that was done.
    ///
    /// After a write has replaced a damaged record, reads of the key are refused until the other
    /// owners have supplied what was lost. Without other owners there is nothing to wait for.
    fn complete_only_copy(&self, key: &ObjectKey) -> bool {
        let view = self.view();
        let owners = view.write_sets(key.token()).concat();
        owners.iter().all(|owner| *owner == view.me) && self.store().mark_complete(key).is_ok()
    }

    /// Joins the delta once more because the role of this node's copy changed. If it now holds the
    /// copy for another node, the same batch has the hint. Durable after the sync of the
    /// returned sequence number.
    ///
    /// # Errors
    /// Those of [`ObjectStore::join`].
    pub fn hold(
        &self,
        key: &ObjectKey,
        delta: &Delta,
        role: LocalRole,
    ) -> Result<WriteSeq, dynamokv_storage::Error> {
        self.objects().join(key, delta.into(), role)
    }

    /// Writes a hint for `target`, which lacks the delta. The write and its sync begin before the
    /// returned future is polled, so dropping the future loses only the result.
    ///
    /// # Errors
    /// A failure of the store.
    pub fn keep_hint(
        &self,
        key: &ObjectKey,
        delta: &Delta,
        target: NodeId,
    ) -> impl Future<Output = Result<(), ReplicaError>> + Send + use<M, H> {
        let role = LocalRole::HoldsFor(target);
        let durable = self.objects().durable(self.hold(key, delta, role), role);
        async move { Ok(durable.await?) }
    }

    /// The current view.
    pub fn view(&self) -> Arc<View> {
        self.general.view()
    }
}

fn general_write(request: ReplicaWrite) -> Write<ObjectKey, Object> {
    let object = Object::Delta(request.delta);
    #[cfg(feature = "planted-bugs")]
    let object = match planted::is("repair-overwrites") && request.hint_for.is_some() {
        true => object.into_state().into(),
        false => object,
    };
    let mut write = Write::new(request.fence, request.key, object);
    write.hint_for = request.hint_for;
    write
}
