//! Operations on all records of a token range: counts them, or *purges* them, which deletes them
//! without tombstones.
//!
//! A *position* is the id of this node's last write to a key. A *stripe* is one of the locks of
//! keys.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use dynamokv_ring::TokenRange;

use super::bounds::{Bounds, Cursor};
use super::index::Indexed;
use super::{Change, ObjectStore, RecordKind, check};
use crate::Result;
use crate::engine::sync::WriteSeq;
use crate::engine::{Batch, Family, KeyRange};
use crate::objects::key::{ObjectKey, keyspace_in};
use crate::objects::keyspace::Keyspace;

/// Statistics of a token range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeStatistics {
    /// Number of records, including tombstones and damaged ones.
    pub keys: u64,
    /// Size of the records with their keys in bytes, before compression.
    pub bytes: u64,
}

/// Result of one step of [`ObjectStore::purge_keyspace`].
#[derive(Clone, Debug)]
pub struct Purged {
    /// Number of deleted records.
    pub records: u64,
    /// Where the next step continues; `None` at the end of the range.
    pub next: Option<Cursor>,
    /// For [`ObjectStore::wait_durable`] and [`ObjectStore::wait_fsync`].
    pub seq: WriteSeq,
}

impl ObjectStore {
    /// Counts the records of `range`, at one moment. Reads the whole range: O(records and their
    /// bytes). Blocks the caller, but no writes.
    ///
    /// # Errors
    /// The engine's failure.
    pub fn range_statistics(&self, range: TokenRange) -> Result<RangeStatistics> {
        let bounds = Bounds::of(range);
        let snapshot = self.engine().snapshot();
        let mut found = RangeStatistics::default();
        for entry in self.records(snapshot.as_ref(), bounds.after(None))? {
            let (engine_key, stored) = entry?;
            found.keys += 1;
            found.bytes += (engine_key.len() + stored.len()) as u64;
        }
        Ok(found)
    }

    /// Deletes every record in `range`, with states and positions, after the data was moved to
    /// other nodes. `hints` adds operations on other families to the same atomic batch. Earlier
    /// pages and snapshots stay valid. The next put to a key takes a new epoch.
    ///
    /// This is one range deletion: O(1) on RocksDB, which frees the space in later compactions.
    /// Stops all writers meanwhile.
    ///
    /// # Errors
    /// [`Error::Closed`](crate::Error::Closed), [`Error::Poisoned`](crate::Error::Poisoned) or the
    /// engine's failure: no change is visible.
    pub fn purge(&self, range: TokenRange, hints: impl FnOnce(&mut Batch)) -> Result<WriteSeq> {
        let bounds = Bounds::of(range);
        let _all = self.stripes.lock_all();
        self.refuse_if_closed()?;
        let mut batch = Batch::new();
        let (first, end) = bounds.for_deletion();
        batch.delete_range(&Family::TOMBSTONES, first.clone(), end.clone());
        batch.delete_range(&Family::OBJECTS, first, end);
        self.key_index
            .stage_purge(&mut batch, RecordKind::Object, range);
        hints(&mut batch);
        self.cache.clear();
        let seq = self.drop_records(batch)?;
        // It is unknown how many tombstones the range had, so all are counted again.
        self.tombstone_count.restart();
        if let Some(observer) = &self.observer {
            observer.cleared(range);
        }
        Ok(seq)
    }

    /// As [`purge`](Self::purge), for one keyspace. Its keys are scattered, so each call reads up
    /// to `limit_records` records after `after`, and deletes those in `keyspace` in one batch, of
    /// about a mebibyte at most.
    /// Writers are stopped only where there are any.
    ///
    /// # Errors
    /// As [`purge`](Self::purge).
    pub fn purge_keyspace(
        &self,
        range: TokenRange,
        keyspace: &Keyspace,
        after: Option<&Cursor>,
        limit_records: usize,
    ) -> Result<Purged> {
        self.purge_keyspaces(range, |other| other == keyspace, after, limit_records)
    }

    /// As [`purge_keyspace`](Self::purge_keyspace), for all that `is_purged` accepts.
    ///
    /// # Errors
    /// As [`purge`](Self::purge).
    pub fn purge_keyspaces(
        &self,
        range: TokenRange,
        is_purged: impl Fn(&Keyspace) -> bool,
        after: Option<&Cursor>,
        limit_records: usize,
    ) -> Result<Purged> {
        let range = Bounds::of(range);
        let range = range.after(after);
        self.refuse_if_closed()?;

        // Look without locks first, so that a page with nothing to purge holds up no writer.
        if let (found, next) = self.records_of(&is_purged, range, limit_records)?
            && found.is_empty()
        {
            let seq = self.sync.newest();
            return Ok(Purged {
                records: 0,
                next,
                seq,
            });
        }

        let _all = self.stripes.lock_all();
        self.refuse_if_closed()?;
        // Read again: writers may have changed them.
        let (found, next) = self.records_of(&is_purged, range, limit_records)?;

        let mut batch = Batch::new();
        // All items of a partition key share one entry in the key index.
        let keys = found.iter().map(|(key, _)| ObjectKey::decode(key));
        let keys: Vec<ObjectKey> = keys.flatten().collect();
        for of_key in keys.chunk_by(|one, other| one.representative() == other.representative()) {
            self.stage_dropped_key(&mut batch, &of_key[0], &of_key[of_key.len() - 1])?;
        }

        let mut dropped = Vec::new();
        let mut tombstones = Vec::new();
        let records = found.len() as u64;
        for (engine_key, stored) in found {
            match check::read_hashed(&engine_key, &stored) {
                Ok((key, state, hash)) => {
                    let indexed = Indexed::of(&key, &state);
                    indexed.stage_removal(&mut batch, &engine_key);
                    tombstones.extend(indexed.is_deleted.then(|| engine_key.clone()));
                    dropped.push(Change {
                        token: key.token(),
                        old: Some(hash),
                        new: None,
                    });
                }
                // It is unknown whether a damaged record is a tombstone, so any entry of one is
                // deleted.
                Err(_) => {
                    batch.delete(&Family::TOMBSTONES, engine_key.clone());
                }
            }
            batch.delete(&Family::OBJECTS, engine_key);
        }

        self.cache.clear();
        let seq = self.drop_records(batch)?;
        for engine_key in tombstones {
            self.tombstone_count.change(&engine_key, -1);
        }
        dropped
            .into_iter()
            .for_each(|change| self.notify_observer(change));
        Ok(Purged { records, next, seq })
    }

    /// The records of some keyspaces among the first `limit` of a range, and where the next ones begin.
    fn records_of(
        &self,
        is_wanted: impl Fn(&Keyspace) -> bool,
        range: KeyRange<'_>,
        limit: usize,
    ) -> Result<(Records, Option<Cursor>)> {
        let snapshot = self.engine().snapshot();
        let mut found = Vec::new();
        let mut last = None;
        let mut bytes = 0;
        for (nth, entry) in self.records(snapshot.as_ref(), range)?.enumerate() {
            let (engine_key, stored) = entry?;
            if nth >= limit.max(1) || bytes >= PURGE_BYTES_MAX {
                return Ok((found, last.map(Cursor)));
            }
            last = Some(engine_key.clone());
            let keyspace = keyspace_in(&engine_key).map(Keyspace::from_stored_name);
            if matches!(&keyspace, Some(Ok(keyspace)) if is_wanted(keyspace)) {
                bytes += engine_key.len() + stored.len();
                found.push((engine_key, stored));
            }
        }
        Ok((found, None))
    }

    /// Writes a batch that deletes records. Every stripe must be locked. A failed deletion may yet
    /// take effect after a restart, which `drops_in_doubt` notes.
    fn drop_records(&self, batch: Batch) -> Result<WriteSeq> {
        // A full disk refuses the batch here, where it is certain that nothing was written.
        self.sync.admit(&batch)?;
        self.sync
            .write(batch)
            .inspect(|_| self.element_sums.forget_all())
            .inspect(|_| self.key_index.note_purge())
            .inspect_err(|_| self.drops_in_doubt.store(true, Ordering::Release))
    }
}

/// Size of the records that are deleted at once: writers wait meanwhile.
const PURGE_BYTES_MAX: usize = 1 << 20;

/// Engine keys with their records.
type Records = Vec<(Bytes, Bytes)>;
