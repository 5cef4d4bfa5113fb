//! The versioned object store: replicated states by key, over any engine.
//!
//! This file has [`ObjectStore`], its opening and closing, and its own durable entries; the modules
//! below add its other methods. A *state* is the siblings of a key with their causal context. A
//! *put* is a new write, and a *join* merges a state from another replica. A *dot* is the unique id
//! of a write: a node, an *epoch* and a counter. A *stripe* is one of the locks of keys.

mod admission;
mod bounds;
mod cache;
mod check;
mod counters;
mod dead_runs;
mod element_sums;
mod epochs;
mod expiry;
mod fingerprints;
mod hidden_damage;
mod identity;
mod index;
mod items;
mod join;
mod key_index;
mod live_items;
mod loans;
mod lost;
mod meta;
mod observer;
mod options;
mod preload;
mod range;
mod read;
mod registers;
mod removal;
mod replaced_damage;
mod scan;
mod spliced;
mod stripes;
#[cfg(test)]
mod tests;
mod tombstone_count;
mod tombstones;
mod walk;
mod write;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;

pub use bounds::Cursor;
pub use check::{DamagedRecord, Scrubbed, VerifyReport};
pub use counters::Counters;
pub use element_sums::ElementSum;
pub use expiry::Expired;
pub use identity::Opened;
pub use items::ItemRange;
pub use join::Joined;
pub use key_index::KeyIndexSnapshot;
pub use loans::Loan;
pub use lost::LostRecord;
pub use observer::{Change, Observer};
pub use options::StoreOptions;
pub use preload::RecordKind;
pub use range::{Purged, RangeStatistics};
pub use registers::{Presence, RegisterSpan};
pub use scan::Page;
pub use tombstones::{Tombstone, TombstoneConfirmation};
pub use walk::{EncodedRecord, ScannedRecord, StoreSnapshot};
pub use write::{Applied, LockedUpdate, UpdateOutcome};

use cache::RecordCache;
use counters::Meters;
use dead_runs::DeadRuns;
use element_sums::ElementSums;
use epochs::Epochs;
use key_index::KeyIndex;
use meta::Owner;
use replaced_damage::ReplacedDamage;
use stripes::Stripes;
use tombstone_count::TombstoneCount;

use crate::engine::sync::{GroupCommit, SyncWait, WriteSeq};
use crate::engine::{Batch, Engine, Family};
use crate::memory_gate::OptionalGate;
use crate::objects::key::ObjectKey;
use crate::objects::record;
use crate::objects::value::State;
use crate::{Error, Result, Usage};

/// Versioned store of one node's replicas: a [`State`] for each [`ObjectKey`], changed under the
/// key's lock.
///
/// **Durability.** A write is visible when the call returns, and has a [`WriteSeq`].
/// [`wait_durable`](Self::wait_durable) waits until it is as durable as the store's
/// [`Durability`](crate::Durability) asks, [`wait_fsync`](Self::wait_fsync) until it is on disk.
/// After a failed sync the store refuses writes ([`Error::Poisoned`]) and still serves reads.
///
/// **No dot is issued twice.** The last dot that the node issued for a key, its *position*, is
/// written with the key's state. It is valid within one incarnation only. The incarnation is a
/// durable number that grows when the store opens after an unclean stop, with
/// [`void_positions`](Self::void_positions), and before the next put after a failed one. This voids
/// all positions at once, in O(1), and the next put to each key takes a new epoch.
///
/// **Damage.** A record that fails its checksum is reported and counted, but never served. A put or
/// join replaces it and says so ([`may_lack_writes`](Self::may_lack_writes)); a scan skips it.
///
/// Calls block for engine reads and writes, which are mostly in memory. They do not block for syncs
/// unless their documentation says so.
///
/// ```
/// use std::sync::Arc;
/// use dynamokv_storage::{Family, MemoryEngine, ObjectKey, ObjectStore, StoreOptions, Value, visible_values};
/// use dynamokv_storage::vclock::{CausalContext, HybridTime};
///
/// let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
/// let store = ObjectStore::open(engine, StoreOptions::new(/* node */ 1, /* random seed */ 7))?;
///
/// let cart = ObjectKey::new("default", "cart")?;
/// let nothing_seen = CausalContext::new();
/// let value = |body| Value::new(HybridTime(0), body);
/// store.put(&cart, value("milk"), &nothing_seen, |_| {})?;
/// let write = store.put(&cart, value("eggs"), &nothing_seen, |_| {})?;
/// let durable = store.wait_durable(write.seq); // a future: `durable.await?` before acknowledging
/// # drop(durable);
/// let state = store.get(&cart)?.unwrap_or_default();
/// assert_eq!(visible_values(&state).len(), 2, "concurrent writes are both kept");
///
/// store.put(&cart, value("milk and eggs"), state.context(), |_| {})?;
/// let state = store.get(&cart)?.unwrap_or_default();
/// assert_eq!(visible_values(&state).len(), 1, "a write supersedes what its context covers");
/// store.close()?;
/// # Ok::<(), dynamokv_storage::Error>(())
/// ```
///
/// For last-writer-wins or idempotent retries, use `put_ordered` with a `WriteOrder`. Both rely on
/// marks, so first call `begin_marks`, and merge states with `join_states`.
pub struct ObjectStore {
    options: StoreOptions,
    sync: GroupCommit,
    stripes: Stripes,
    cache: RecordCache,
    /// The ranges of deleted or expired items, which reads skip.
    dead_runs: DeadRuns,
    /// Cached counts and hashes of the elements of sets and maps.
    element_sums: ElementSums,
    key_index: KeyIndex,
    tombstone_count: TombstoneCount,
    epochs: Epochs,
    observer: Option<Box<dyn Observer>>,
    opened: Opened,
    generation: u64,
    format: identity::Format,
    /// There are values that expire, or have been since the opening.
    has_expiry: AtomicBool,
    /// Changes only while every stripe is locked.
    incarnation: AtomicU64,
    /// A put failed, and its dot may reappear with the log. The positions must be voided before the
    /// next dot is issued.
    dots_in_doubt: AtomicBool,
    /// Number of sync failures for which the positions were voided already.
    sync_failures_voided: AtomicU64,
    /// Deleting a record failed. The deletion may reappear with the log and hide later writes, so
    /// until the next opening, every write that relies on a record writes it again.
    drops_in_doubt: AtomicBool,
    /// Changes only while every stripe is locked.
    closed: AtomicBool,
    /// The keys whose damaged record a write has replaced, and that may lack other writes.
    replaced_damage: ReplacedDamage,
    memory: OptionalGate,
    /// The token ranges whose copies may use the reserve of a full disk.
    loans: loans::Loans,
    meters: Meters,
}

impl ObjectStore {
    /// Opens the store in `engine`, which must have the families of [`Family::CLUSTER`]. Blocks for
    /// one sync.
    ///
    /// # Errors
    /// [`Error::ForeignNode`] or [`Error::NewerFormat`] if the store belongs to another node or a
    /// newer release, [`Error::DamagedMeta`], [`Error::UnknownFamily`], or the engine's failure. No
    /// data was changed.
    pub fn open(engine: Arc<dyn Engine>, options: StoreOptions) -> Result<Arc<Self>> {
        Self::open_with(engine, options, None)
    }

    /// As [`open`](Self::open), with an observer of every change.
    ///
    /// # Errors
    /// As those of [`open`](Self::open).
    pub fn open_observed(
        engine: Arc<dyn Engine>,
        options: StoreOptions,
        observer: impl Observer,
    ) -> Result<Arc<Self>> {
        Self::open_with(engine, options, Some(Box::new(observer)))
    }

    fn open_with(
        engine: Arc<dyn Engine>,
        options: StoreOptions,
        observer: Option<Box<dyn Observer>>,
    ) -> Result<Arc<Self>> {
        let families = engine.families();
        if let Some(family) = [Family::OBJECTS, Family::TOMBSTONES, Family::META]
            .into_iter()
            .find(|family| !families.contains(family))
        {
            return Err(Error::UnknownFamily { family });
        }

        // Record this start durably, before anything else is written.
        let sync = GroupCommit::new(engine, options.durability, options.sync_mode)?;
        let mut batch = Batch::new();
        let identity = identity::advance(sync.engine().as_ref(), options.node, &mut batch)?;
        let dead_runs = DeadRuns::open(sync.engine().as_ref(), &identity, &mut batch);
        let key_index = KeyIndex::open(sync.engine().as_ref(), &mut batch);
        sync.write(batch)?;
        sync.sync_now()?;

        let epochs = Epochs::open(&sync, options.random_seed)?;
        let replaced_damage = ReplacedDamage::load(sync.engine().as_ref())?;
        let has_expiry = index::has_expiry(sync.engine().as_ref())?;
        tracing::debug!(
            engine = sync.engine().name(),
            generation = identity.generation,
            opened = ?identity.opened,
            "store opened"
        );

        Ok(Arc::new(Self {
            cache: RecordCache::new(options.cache_bytes),
            dead_runs,
            element_sums: ElementSums::default(),
            key_index,
            tombstone_count: TombstoneCount::default(),
            options,
            sync,
            stripes: Stripes::new(),
            epochs,
            observer,
            opened: identity.opened,
            generation: identity.generation,
            format: identity.format,
            has_expiry: AtomicBool::new(has_expiry),
            incarnation: AtomicU64::new(identity.incarnation),
            dots_in_doubt: AtomicBool::new(false),
            sync_failures_voided: AtomicU64::new(0),
            drops_in_doubt: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            replaced_damage,
            memory: OptionalGate::default(),
            loans: loans::Loans::default(),
            meters: Meters::default(),
        }))
    }

    /// The id of the node that the store in `engine` belongs to; `None` if there is no store.
    ///
    /// # Errors
    /// [`Error::DamagedMeta`], or the engine's failure.
    pub fn owner(engine: &dyn Engine) -> Result<Option<u64>> {
        identity::owner(engine)
    }

    /// Gives the store in `engine`, with all its data, to another node. No store may have the
    /// engine open. The node then numbers its writes by epochs of its own. Blocks for one sync.
    ///
    /// # Errors
    /// The engine's failure. The owner is then unknown, so repeat the call.
    pub fn change_owner(engine: &dyn Engine, node: u64) -> Result<()> {
        identity::change_owner(engine, node)
    }

    /// Reads the state of `key` from an engine that no store has open, for tools that inspect a
    /// disk.
    ///
    /// # Errors
    /// [`Error::Damaged`] for an unreadable record, or the engine's failure.
    pub fn peek(engine: &dyn Engine, key: &ObjectKey) -> Result<Option<State>> {
        let engine_key = key.encode();
        let Some(stored) = engine.get(&Family::OBJECTS, &engine_key)? else {
            return Ok(None);
        };
        match record::decode(&engine_key, &stored) {
            Ok((record, _)) => Ok(Some(record.state)),
            Err(reason) => Err(Error::Damaged {
                key: key.clone(),
                reason,
            }),
        }
    }

    /// The options that the store was opened with.
    #[must_use]
    pub fn options(&self) -> &StoreOptions {
        &self.options
    }

    /// The engine. Use it for other families than `objects`, `tombstones` and `meta`, which belong
    /// to the store.
    #[must_use]
    pub fn engine(&self) -> &Arc<dyn Engine> {
        self.sync.engine()
    }

    /// Durable number of this opening. Grows by one with each opening, or more after
    /// [`raise_generation`](Self::raise_generation).
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// State of the store when it was opened.
    #[must_use]
    pub fn opened(&self) -> Opened {
        self.opened
    }

    /// Returns whether no write was lost before this opening: the store is new or was closed
    /// cleanly.
    #[must_use]
    pub fn opened_clean(&self) -> bool {
        self.opened != Opened::Unclean
    }

    /// Counters since the opening.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.meters.read()
    }

    /// Waits until the write is as durable as the store's [`Durability`](crate::Durability) asks.
    pub fn wait_durable(&self, seq: WriteSeq) -> SyncWait {
        self.sync.wait_durable(seq)
    }

    /// Waits until the write is on disk, whatever the store's [`Durability`](crate::Durability) is.
    pub fn wait_fsync(&self, seq: WriteSeq) -> SyncWait {
        self.sync.wait_fsync(seq)
    }

    /// Runs a sync on the caller's thread if one is due: a write waits for it, or the durability is
    /// an interval and there are unsynced writes. Returns whether there was one. For
    /// [`SyncMode::Manual`](crate::SyncMode::Manual).
    pub fn run_pending_syncs(&self) -> bool {
        self.sync.run_pending()
    }

    /// The newest write that is as durable as configured. Grows while writes succeed. O(1).
    #[must_use]
    pub fn newest_durable(&self) -> WriteSeq {
        self.sync.newest_durable()
    }

    /// Returns whether the last write or sync found the disk full. Writes are then refused until
    /// there is space again. Reads work, and deletes while their [`Claim`](crate::Claim) is met.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.sync.is_full()
    }

    /// Returns whether a write has failed since the opening. It is not visible now, but may be
    /// after the next opening, even after a clean stop.
    #[must_use]
    pub fn has_failed_writes(&self) -> bool {
        self.sync.write_failed()
    }

    /// Why writes are refused since a sync failed; `None` if they are not. The store must be opened
    /// again.
    #[must_use]
    pub fn poison(&self) -> Option<Arc<str>> {
        self.sync.poison()
    }

    /// Reads an entry of the store's user.
    ///
    /// # Errors
    /// [`Error::DamagedMeta`], or the engine's failure.
    pub fn meta_get(&self, name: &str) -> Result<Option<Bytes>> {
        Self::meta_in(self.engine().as_ref(), name)
    }

    /// As [`meta_get`](Self::meta_get), in an engine that no store has open.
    ///
    /// # Errors
    /// As those of [`meta_get`](Self::meta_get).
    pub fn meta_in(engine: &dyn Engine, name: &str) -> Result<Option<Bytes>> {
        meta::read(engine, Owner::User, name)
    }

    /// Reads the values of all entries of the store's user whose names begin with `prefix`; `None`
    /// stands for a damaged one.
    ///
    /// # Errors
    /// The engine's failure.
    pub fn meta_values(&self, prefix: &str) -> Result<Vec<Option<Bytes>>> {
        meta::read_all(self.engine().as_ref(), Owner::User, prefix)
    }

    /// Lets all further writes have [marks](dynamokv_vclock::Mark), the metadata for
    /// last-writer-wins and retries, also after a restart. Earlier releases then refuse the store
    /// and its deltas. The first state with marks has the same effect.
    ///
    /// # Errors
    /// As those of [`write`](Self::write).
    pub fn begin_marks(&self) -> Result<()> {
        self.raise_format(identity::MARKS_FORMAT)
    }

    /// The data format, which rises with the first record that needs a later one. One atomic load.
    #[must_use]
    pub fn format(&self) -> u64 {
        self.format.get()
    }

    /// Raises the data format, so that releases with an earlier one refuse the store. From 6 on,
    /// that includes [`begin_marks`](Self::begin_marks). Durable with the next write.
    ///
    /// # Errors
    /// [`Error::NewerFormat`] if this release could not open the store again, or as those of
    /// [`write`](Self::write).
    pub fn raise_format(&self, format: u64) -> Result<()> {
        self.refuse_if_closed()?;
        identity::check_format(format)?;
        self.format.raise(format, &self.sync)
    }

    /// Returns whether writes have marks: see [`begin_marks`](Self::begin_marks).
    pub fn has_marks(&self) -> bool {
        self.format.has_reached(identity::MARKS_FORMAT)
    }

    /// Writes an entry of the store's user, durably. Blocks for a sync.
    ///
    /// # Errors
    /// [`Error::Closed`], [`Error::Poisoned`] or the engine's failure. The outcome is then unknown.
    pub fn meta_put(&self, name: &str, value: impl AsRef<[u8]>) -> Result<()> {
        let mut batch = Batch::new();
        Self::stage_meta(&mut batch, name, value);
        self.write(batch)?;
        self.sync.sync_now()
    }

    /// Adds the write of [`meta_put`](Self::meta_put) to `batch`, so that it is atomic with other
    /// changes.
    pub fn stage_meta(batch: &mut Batch, name: &str, value: impl AsRef<[u8]>) {
        meta::stage(batch, Owner::User, name, value.as_ref());
    }

    /// Adds the deletion of such an entry to `batch`.
    pub fn stage_meta_removal(batch: &mut Batch, name: &str) {
        meta::stage_removal(batch, Owner::User, name);
    }

    /// Writes a batch that concerns no single key, in families of the store's user such as `hints`.
    ///
    /// # Errors
    /// [`Error::Closed`], [`Error::Poisoned`] or the engine's failure.
    pub fn write(&self, batch: Batch) -> Result<WriteSeq> {
        self.refuse_if_closed()?;
        self.sync.write(batch)
    }

    /// Returns whether an fsync has covered a write. Asks for none.
    #[must_use]
    pub fn is_synced(&self, seq: WriteSeq) -> bool {
        self.sync.is_synced(seq)
    }

    /// Waits until every change of a key that is in progress has ended, so that it is visible or
    /// has failed. Later changes may begin meanwhile. O(1), a few microseconds.
    pub fn barrier(&self) {
        self.stripes.pass();
    }

    /// Makes the next generation greater than `at_least`. For a store made from an older copy,
    /// whose cluster has seen later generations. Blocks for a sync.
    ///
    /// # Errors
    /// [`Error::Closed`], [`Error::Poisoned`] or the engine's failure. The outcome is then unknown.
    pub fn raise_generation(&self, at_least: u64) -> Result<()> {
        let mut batch = Batch::new();
        identity::stage_generation(&mut batch, self.generation.max(at_least));
        self.write(batch)?;
        self.sync.sync_now()
    }

    /// Voids all positions, so that the next put to each key takes a new epoch. For a node that
    /// finds out that its data is an older copy. Stops all writers and blocks for a sync; O(1)
    /// otherwise.
    ///
    /// # Errors
    /// The engine's failure. The positions are then voided at the next put.
    pub fn void_positions(&self) -> Result<()> {
        let _all = self.stripes.lock_all();
        // From here until the positions are void, no dot is issued.
        self.dots_in_doubt.store(true, Ordering::Release);
        self.begin_incarnation()
    }

    /// Voids the positions if that is still necessary. If several writers find it necessary, one
    /// does it.
    fn resolve_doubt(&self) -> Result<()> {
        let _all = self.stripes.lock_all();
        if self.in_doubt() {
            self.begin_incarnation()
        } else {
            Ok(())
        }
    }

    /// Returns whether the node may have issued a dot that its disk does not know.
    fn in_doubt(&self) -> bool {
        self.dots_in_doubt.load(Ordering::Acquire)
            || self.sync_failures_voided.load(Ordering::Acquire) != self.sync.sync_failures()
    }

    /// Raises the incarnation durably, which voids all positions. Every stripe must be locked.
    fn begin_incarnation(&self) -> Result<()> {
        self.refuse_if_closed()?;
        let sync_failures = self.sync.sync_failures();
        let next = self.incarnation.load(Ordering::Acquire) + 1;
        let mut batch = Batch::new();
        identity::stage_incarnation(&mut batch, next);
        self.sync.write(batch)?;
        self.sync.sync_now()?;
        self.incarnation.store(next, Ordering::Release);
        self.dots_in_doubt.store(false, Ordering::Release);
        self.sync_failures_voided
            .store(sync_failures, Ordering::Release);
        Ok(())
    }

    /// Refuses further writes, makes all earlier ones durable, and marks the stop as clean, so that
    /// the positions stay valid. Blocks for two syncs. Reads still work.
    ///
    /// # Errors
    /// [`Error::Closed`] at the second call, [`Error::Poisoned`] or the engine's failure. The stop
    /// then counts as unclean, or as clean with all data on disk.
    pub fn close(&self) -> Result<()> {
        self.close_with(|_| {})
    }

    /// As [`close`](Self::close). `last` runs after all other changes. Its operations on other
    /// families, and its [`stage_meta`](Self::stage_meta) entries, become durable together with the
    /// mark.
    ///
    /// # Errors
    /// As those of [`close`](Self::close).
    pub fn close_with(&self, last: impl FnOnce(&mut Batch)) -> Result<()> {
        let _all = self.stripes.lock_all();
        self.refuse_if_closed()?;
        // Set before the mark is written: no write may follow it, and the mark may be on disk even
        // if writing it failed.
        self.closed.store(true, Ordering::Release);
        self.sync.sync_now()?;
        let mut batch = Batch::new();
        if self.in_doubt() {
            identity::stage_incarnation(&mut batch, self.incarnation.load(Ordering::Acquire) + 1);
        }
        // After a failed write the runs of dead items are not saved: the write may be visible after
        // the next opening, and a run would hide it.
        if !self.has_failed_writes() {
            self.dead_runs.save(self.generation + 1, &mut batch);
        }
        last(&mut batch);
        identity::stage_clean_stop(&mut batch);
        self.sync.write(batch)?;
        self.sync.sync_now()
    }

    /// Returns whether the store was opened with an observer.
    #[doc(hidden)]
    pub fn is_observed(&self) -> bool {
        self.observer.is_some()
    }

    /// Tells the observer about a visible change. The key must still be locked.
    fn notify_observer(&self, change: Change) {
        // A record was deleted, so the cached counts and hashes of its token are outdated.
        if change.new.is_none() {
            self.element_sums.forget_token(change.token);
        }
        if let Some(observer) = &self.observer
            && change.old != change.new
        {
            observer.changed(&change);
        }
    }

    fn notify_resized(&self, key: &ObjectKey, before: Usage, after: Usage) {
        if let Some(observer) = &self.observer
            && before != after
        {
            observer.resized_from(key, before, after);
        }
    }

    fn refuse_if_closed(&self) -> Result<()> {
        if self.closed.load(Ordering::Acquire) {
            Err(Error::Closed)
        } else {
            Ok(())
        }
    }
}

impl fmt::Debug for ObjectStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectStore")
            .field("engine", &self.engine().name())
            .field("node", &self.options.node)
            .field("generation", &self.generation)
            .field("opened", &self.opened)
            .finish_non_exhaustive()
    }
}
