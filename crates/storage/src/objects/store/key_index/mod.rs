//! The key index: finds the keys of a keyspace with a prefix, without reading the other records.
//!
//! Records are ordered by token, so keyspaces and prefixes are scattered. The index has one
//! [entry] for each key that has a value, and one for each partition key that has items, ordered by
//! partition, keyspace and key. It lies in the family `tombstones`, behind the tombstones. An entry
//! changes in one batch with its record, and only when the key is created or deleted.
//!
//! To *stage* a change is to add it to a batch. A *stripe* is one of the locks of keys. The
//! *representative* of an ordinary key is that key; all items of a partition key share one.
//!
//! Invariant: once the index is [complete](build), no record with a value lacks its entry. An entry
//! may outlast its record, so readers check what they find.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

mod build;
mod entry;

use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use bytes::Bytes;
use dynamokv_ring::{PartitionId, Token, TokenRange};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::entry::Partitions;
use super::bounds::Bounds;
use super::items::successor;
use super::meta::{self, Owner};
use super::{ItemRange, ObjectStore, RecordKind, StoreSnapshot};
use crate::engine::{Batch, Engine, Family};
use crate::objects::key::keyspace_in;
use crate::{Error, Keyspace, ObjectKey, Result, planted};

/// The meta entry of a complete index, with its number of partitions.
const COMPLETE_ENTRY: &str = "key-index";

/// The number of [versions](ObjectStore::objects_version) that partitions and keyspaces share.
const VERSIONS: usize = 4_096;

/// What the store keeps in memory about the index.
pub(super) struct KeyIndex {
    /// 0 while writes keep no index. Changes only while every stripe is locked.
    partitions: AtomicU32,
    is_complete: AtomicBool,
    /// The engine key at which a build continues; `None` if the next one begins anew.
    built_until: Mutex<Option<Bytes>>,
    /// Counters of changes, by a hash of partition and keyspace.
    versions: Box<[AtomicU64]>,
}

impl KeyIndex {
    /// Opens the index. If the disk may have lost entries, `batch` marks it as incomplete.
    pub(super) fn open(engine: &dyn Engine, batch: &mut Batch) -> Self {
        let saved = meta::read_number(engine, COMPLETE_ENTRY);
        let has_unknown_loss = engine.losses().iter().any(|loss| loss.entry.is_none());
        let is_intact = saved.is_ok() && !engine.lost_synced_writes() && !has_unknown_loss;
        if !is_intact {
            meta::stage_removal(batch, Owner::Store, COMPLETE_ENTRY);
        }

        let saved = saved.ok().flatten().filter(|_| is_intact);
        let partitions = saved.map_or(0, |saved| saved.try_into().unwrap_or(0));
        Self {
            partitions: AtomicU32::new(partitions),
            is_complete: AtomicBool::new(partitions > 0),
            built_until: Mutex::default(),
            versions: (0..VERSIONS).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    fn partitions(&self) -> Option<Partitions> {
        let partitions = self.partitions.load(Ordering::Acquire);
        (partitions > 0).then_some(Partitions(partitions))
    }

    /// Adds the removal of a key's entry to a batch.
    pub(super) fn stage_removal(&self, batch: &mut Batch, kind: RecordKind, key: &ObjectKey) {
        if let Some(partitions) = self.partitions() {
            batch.delete(&Family::TOMBSTONES, partitions.entry(kind, key));
        }
    }

    /// Adds the removal of entries to the batch that deletes all records of a range.
    pub(super) fn stage_purge(&self, batch: &mut Batch, kind: RecordKind, range: TokenRange) {
        if let Some(partitions) = self.partitions() {
            let (first, end) = partitions.within(kind, range);
            if first < end {
                batch.delete_range(&Family::TOMBSTONES, first, end);
            }
        }
    }

    /// Raises the version of an object's partition and keyspace, once its change is visible.
    pub(super) fn note_change(&self, engine_key: &[u8]) {
        if let Some(partitions) = self.partitions()
            && let Some(token) = engine_key.first_chunk()
            && let Some(keyspace) = keyspace_in(engine_key)
        {
            let partition = partitions.of(Token(u64::from_be_bytes(*token)));
            self.version(partition, keyspace)
                .fetch_add(1, Ordering::Release);
        }
    }

    /// Raises all versions, after objects were deleted unread.
    pub(super) fn note_purge(&self) {
        for version in &self.versions {
            version.fetch_add(1, Ordering::Release);
        }
    }

    fn version(&self, partition: PartitionId, stored_name: &str) -> &AtomicU64 {
        let hash = xxh3_64_with_seed(stored_name.as_bytes(), partition.0.into());
        &self.versions[hash as usize % VERSIONS]
    }
}

impl ObjectStore {
    /// Returns whether the key index is complete, and has this number of partitions. O(1).
    #[doc(hidden)]
    pub fn has_key_index(&self, partitions: u32) -> bool {
        let index = &self.key_index;
        index.is_complete.load(Ordering::Acquire)
            && index.partitions() == Some(Partitions(partitions))
    }

    /// Returns a number that changes with each object of a keyspace in a partition of the key
    /// index, and now and then with others. It holds only while there is such an index, and only
    /// within one opening. O(1).
    #[doc(hidden)]
    pub fn objects_version(&self, partition: PartitionId, keyspace: &Keyspace) -> u64 {
        let version = self.key_index.version(partition, keyspace.stored_name());
        version.load(Ordering::Acquire)
    }

    /// Adds the entry of a key that has a value to the batch of its record, unless it `had_value`.
    pub(super) fn stage_key(
        &self,
        batch: &mut Batch,
        kind: RecordKind,
        key: &ObjectKey,
        had_value: bool,
    ) {
        // A failed write may take effect after a crash, and remove the entry that is there now.
        let is_indexed = had_value && !self.has_failed_writes();

        if let Some(partitions) = self.key_index.partitions()
            && !is_indexed
            && !planted::is("key-not-indexed")
        {
            let entry = partitions.entry(kind, key);
            batch.put(&Family::TOMBSTONES, entry, Bytes::new());
        }
    }

    /// Adds the removal of an entry to the batch that deletes the record of an object, or the items
    /// of a partition key from `first` to `last`. The entry stays if other items do. The key must be
    /// locked.
    pub(super) fn stage_dropped_key(
        &self,
        batch: &mut Batch,
        first: &ObjectKey,
        last: &ObjectKey,
    ) -> Result<()> {
        if self.key_index.partitions().is_some() && !self.may_have_other_items(first, last)? {
            self.key_index
                .stage_removal(batch, RecordKind::Object, first);
        }
        Ok(())
    }

    fn may_have_other_items(&self, first: &ObjectKey, last: &ObjectKey) -> Result<bool> {
        if first.sort().is_none() {
            return Ok(false);
        }
        // A failed write may add an item at the next opening.
        if self.has_failed_writes() {
            return Ok(true);
        }

        let (start, end) = ItemRange::default().engine_keys(first);
        let snapshot = self.engine().snapshot();
        let has_any = |range| Ok(snapshot.range(&Family::OBJECTS, range)?.next().is_some());

        // Items are mostly dropped in ascending order, and RocksDB is slow to pass dropped ones.
        let first = first.encode();
        let last = last.encode();
        let has_later: Result<bool> = has_any((Bound::Excluded(&*last), Bound::Excluded(&*end)));
        Ok(has_later? || has_any((Bound::Included(&*start), Bound::Excluded(&*first)))?)
    }

    /// Takes a snapshot of the key index; `None` unless it is complete with so many partitions.
    #[doc(hidden)]
    pub fn key_index(&self, partitions: u32) -> Option<KeyIndexSnapshot<'_>> {
        // The lock keeps a new build from deleting the entries before the snapshot is taken. The
        // first check spares the caller the wait for a step.
        let has_index = || self.has_key_index(partitions);
        let _no_step = has_index().then(|| self.key_index.built_until.lock())?;

        has_index().then(|| KeyIndexSnapshot {
            records: self.snapshot(),
        })
    }
}

/// The complete key index of a store at one moment.
pub struct KeyIndexSnapshot<'a> {
    /// The records at the same moment.
    pub records: StoreSnapshot<'a>,
}

impl KeyIndexSnapshot<'_> {
    /// Returns the [representatives](ObjectKey::representative) of a partition's keys that begin
    /// with `prefix`, in the order of records. Some may have no value any more.
    ///
    /// Returns `None` if there are more than `limit`, or if the index is damaged, which calls for a
    /// new build. O(log n + keys).
    ///
    /// # Errors
    /// The engine's failure.
    pub fn keys(
        &self,
        kind: RecordKind,
        partition: PartitionId,
        keyspace: &Keyspace,
        prefix: &[u8],
        limit: usize,
    ) -> Result<Option<Vec<ObjectKey>>> {
        let first = entry::prefix(kind, partition, keyspace, prefix);
        let end = successor(&first);
        let range = (Bound::Included(&*first), Bound::Excluded(&*end));

        let mut keys = Vec::new();
        for entry in self.records.snapshot.range(&Family::TOMBSTONES, range)? {
            let key = match entry {
                Ok((entry, _)) => entry::key_of(entry, keyspace),
                Err(Error::Corrupted { .. }) => None,
                Err(error) => return Err(error),
            };
            let Some(key) = key else {
                self.records.store.discard_key_index();
                return Ok(None);
            };

            // The last byte of an entry is no part of its key, but may have matched the prefix.
            if key.key().len() >= prefix.len() {
                keys.push(key);
            }
            if keys.len() > limit {
                return Ok(None);
            }
        }

        keys.sort_unstable();
        Ok(Some(keys))
    }

    /// Returns the representatives of the deleted objects of a range, whatever their keyspace, in the
    /// order of records. Returns `None` if there are more than `limit` tombstones, or if an entry
    /// is damaged. O(log n + tombstones).
    ///
    /// # Errors
    /// The engine's failure.
    pub fn deleted_keys(&self, range: TokenRange, limit: usize) -> Result<Option<Vec<ObjectKey>>> {
        let bounds = Bounds::of(range);
        let snapshot = &self.records.snapshot;

        let mut keys = Vec::new();
        for entry in snapshot.range(&Family::TOMBSTONES, bounds.after(None))? {
            match entry.map(|(engine_key, _)| ObjectKey::decode(&engine_key)) {
                Ok(Ok(key)) if keys.len() < limit => keys.push(key.representative()),
                Ok(_) | Err(Error::Corrupted { .. }) => return Ok(None),
                Err(error) => return Err(error),
            }
        }

        keys.dedup();
        Ok(Some(keys))
    }
}
