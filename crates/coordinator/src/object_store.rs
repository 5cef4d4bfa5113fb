//! Adapts an [`ObjectStore`] with its hints to the [`Store`] that the generic replica needs.
//!
//! An *object* is a key with its siblings, and to *join* is to merge an incoming state into it. To
//! *mark* a key is to write a hint for it. A *dot* is the unique id of a write. `planted::is`
//! switches on a deliberate bug, which tests must find.
//!
//! Invariant: a value that is held for another node is written in one batch with its hint. Without
//! the hint the value would never be delivered.

use std::sync::Arc;

use dynamokv_replication::{Found, Hints, Read, Store, StoreError};
use dynamokv_ring::{NodeId, Token, TokenRange};
#[cfg(feature = "planted-bugs")]
use dynamokv_storage::planted;
use dynamokv_storage::{Batch, Error, Incoming, ObjectKey, ObjectStore, StateHash, WriteSeq};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::idempotency::IdempotencyCache;
use crate::object::Object;
use crate::{Config, HintSink, LocalRole, RECOVERING, ReplicaState};

/// The objects of one node. A copy for another node is stored like any other object, with a hint in
/// the same batch.
pub(crate) struct Objects<H> {
    pub(crate) store: Arc<ObjectStore>,
    /// The recent writes with an idempotency key.
    pub(crate) idempotency: IdempotencyCache,
    /// Notified when a write has replaced a damaged record, which the other replicas must complete.
    pub(crate) damage_replaced: Notify,
    pub(crate) hints: Arc<H>,
}

impl<H: HintSink> Objects<H> {
    pub(crate) fn new(store: Arc<ObjectStore>, hints: Arc<H>) -> Self {
        Self {
            store,
            idempotency: IdempotencyCache::new(&Config::default()),
            damage_replaced: Notify::new(),
            hints,
        }
    }

    /// Adds the hint to the batch of a write, if the copy is for another node.
    pub(crate) fn mark(&self, batch: &mut Batch, key: &ObjectKey, role: LocalRole) {
        if let LocalRole::HoldsFor(target) = role {
            self.hints.mark(batch, key, target);
        }
    }

    pub(crate) fn join(
        &self,
        key: &ObjectKey,
        incoming: Incoming<'_>,
        role: LocalRole,
    ) -> Result<WriteSeq, Error> {
        let hints = |batch: &mut Batch| self.mark(batch, key, role);
        let joined = self.store.join(key, incoming, hints)?;
        if joined.replaced_damaged {
            self.damage_replaced.notify_one();
        }
        Ok(joined.seq)
    }

    /// Waits until a write is as durable as `durability` asks. A hint always waits for an fsync,
    /// since its sender then stops trying to reach the replica that it is for.
    pub(crate) fn durable(
        &self,
        written: Result<WriteSeq, Error>,
        role: LocalRole,
    ) -> impl Future<Output = Result<(), Error>> + Send + use<H> {
        let wait = written.map(|seq| match role {
            LocalRole::Owner => self.store.wait_durable(seq),
            LocalRole::HoldsFor(_) => self.store.wait_fsync(seq),
        });
        async move {
            let wait = wait?;
            #[cfg(feature = "planted-bugs")]
            if planted::is("fallback-not-durable") && role != LocalRole::Owner {
                return Ok(());
            }
            // Yielding lets other tasks write first, so that they share this sync.
            if wait.lets_others_write() {
                tokio::task::yield_now().await;
            }
            wait.await
        }
    }

    /// Returns the copy, and its hash if there is a record.
    pub(crate) fn copy(&self, key: &ObjectKey) -> Result<(ReplicaState, Option<StateHash>), Error> {
        let (state, hash) = self.store.get_hashed(key)?.unzip();
        let marked = self.hints.is_marked(key)?;
        let state = state.unwrap_or_default();
        Ok((ReplicaState { state, marked }, hash))
    }

    /// Returns whether a write has replaced a damaged record of the key.
    pub(crate) fn may_lack_writes(&self, token: Token) -> bool {
        let first = token;
        let last = token;
        self.store.may_lack_writes(TokenRange { first, last })
    }

    /// Returns the copy, or only that it has the `known` hash.
    fn find(&self, key: &ObjectKey, known: Option<StateHash>) -> Result<Found<Object>, Error> {
        if known.is_some_and(|known| self.store.has_cached_hash(key, known)) {
            let held = self.hints.is_marked(key)?;
            return Ok(Found::Same { held });
        }

        let (ReplicaState { state, marked }, hash) = self.copy(key)?;
        if hash.is_some() && hash == known {
            return Ok(Found::Same { held: marked });
        }
        Ok(Found::Copy {
            value: (!state.is_unknown()).then(|| state.into()),
            held: marked,
            hash: hash.map(|hash| hash.0),
        })
    }

    /// Refuses to read a key whose damaged record was replaced, and so may lack writes.
    fn check_complete(&self, read: &Read<&ObjectKey>) -> Result<(), StoreError> {
        // Owners complete such a key by asking each other as fallbacks. If those reads were refused
        // too, two incomplete owners would wait for each other.
        if !read.as_fallback && self.may_lack_writes(read.key.token()) {
            return Err(RECOVERING.into());
        }
        Ok(())
    }

    /// Joins the changes into the store. Returns the last write; `None` if there are no changes.
    fn join_all(&self, changes: &[(ObjectKey, Object)]) -> Result<Option<WriteSeq>, Error> {
        // The cache comes first, or a retry in between would issue a second dot. A retry that finds
        // the write only there stores it itself.
        let deltas = changes.iter().filter_map(|(_, object)| object.delta());
        self.idempotency.remember(deltas, Instant::now);

        #[cfg(feature = "planted-bugs")]
        for (key, object) in changes {
            if planted::is("repair-overwrites") && object.delta().is_none() {
                self.store
                    .update_locked(key, |_, update| update.drop_record())?;
            }
        }

        match changes {
            [(key, object)] => self.join(key, object.into(), LocalRole::Owner).map(Some),
            _ => self
                .store
                .join_all(changes.iter().map(|(key, object)| (key, object))),
        }
    }
}

impl<H: HintSink> Store for Objects<H> {
    type Key = ObjectKey;
    type Value = Object;

    fn get(
        &self,
        reads: &[Read<&ObjectKey>],
    ) -> impl Iterator<Item = Result<Found<Object>, StoreError>> {
        reads.iter().map(|read| {
            self.check_complete(read)?;
            let found = self.find(read.key, read.known.map(StateHash))?;
            // A write may have replaced a damaged record just before it was read.
            self.check_complete(read)?;
            Ok(found)
        })
    }

    fn merge(
        &self,
        changes: Vec<(ObjectKey, Object)>,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        let written = self.join_all(&changes).transpose();
        let durable = written.map(|written| self.durable(written, LocalRole::Owner));
        async move {
            if let Some(durable) = durable {
                durable.await?;
            }
            Ok(())
        }
    }
}

impl<H: HintSink> Hints for Objects<H> {
    fn hold(
        &self,
        target: NodeId,
        key: ObjectKey,
        object: Object,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        self.idempotency
            .remember(object.delta().into_iter(), Instant::now);
        let role = LocalRole::HoldsFor(target);
        let durable = self.durable(self.join(&key, (&object).into(), role), role);
        async move { Ok(durable.await?) }
    }
}
