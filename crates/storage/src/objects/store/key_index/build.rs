//! Builds the [key index](super) in steps, while the store is in use.
//!
//! 1. With all writers stopped, the old entries are deleted. Each later write keeps its own entry.
//! 2. Each step reads some records, and adds their entries.
//! 3. A meta entry marks the index as complete. It follows all entries in the log, so a crash cannot
//!    keep it and lose them. A build that a restart has interrupted begins again.
//!
//! The key index has an entry for each key with a value, so that listings need not read all
//! records. A *register* is a linearizable key. An *engine key* is the key of a record in the
//! engine.

use std::ops::Bound;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::COMPLETE_ENTRY;
use super::entry::{self, Partitions};
use crate::engine::{Batch, Engine, Family, Snapshot};
use crate::objects::store::bounds::BEYOND_ALL;
use crate::objects::store::index::has_value;
use crate::objects::store::meta::{self, Owner};
use crate::objects::store::spliced::base_key;
use crate::objects::store::{LostRecord, ObjectStore, RecordKind, check, registers};
use crate::{ObjectKey, Result};

/// A step ends after so many bytes. A record counts as `OVERHEAD_BYTES` more than it has.
const STEP_BYTES: usize = 4 << 20;
const OVERHEAD_BYTES: usize = 1 << 10;

/// Tells whether the record of a register has a value. Only the store's user can decode it.
type RegisterHasValue<'a> = &'a dyn Fn(Bytes) -> bool;

impl ObjectStore {
    /// Takes a step towards a complete key index of so many partitions, and returns whether more
    /// must follow. A step reads at most 4,096 records or 4 MiB; O(1) once the index is complete.
    ///
    /// Releases that know no index would not keep it, so raise the format to 11 first.
    ///
    /// # Errors
    /// As those of [`write`](Self::write), and [`Error::Corrupted`](crate::Error::Corrupted) until
    /// records that the engine has lost are replaced. The next call repeats the step.
    #[doc(hidden)]
    pub fn build_key_index(
        &self,
        partitions: u32,
        register_has_value: RegisterHasValue<'_>,
    ) -> Result<bool> {
        let index = &self.key_index;
        let mut built_until = index.built_until.lock();
        if self.has_key_index(partitions) {
            return Ok(false);
        }

        let partitions = Partitions(partitions);
        if built_until.is_none() || index.partitions() != Some(partitions) {
            self.begin_key_index(partitions)?;
        }
        let from = built_until.get_or_insert_default();

        let mut batch = Batch::new();
        let snapshot = self.engine().snapshot();
        let next = needed_keys(
            snapshot.as_ref(),
            from,
            register_has_value,
            |kind, key, _| {
                let entry = partitions.entry(kind, &key);
                batch.put(&Family::TOMBSTONES, entry, Bytes::new());
            },
        )?;
        drop(snapshot);

        // A failed write may reappear at the next opening, with a record that no step has seen.
        if next.is_none() && !self.has_failed_writes() {
            meta::stage_number(&mut batch, COMPLETE_ENTRY, partitions.0.into());
        }
        self.write_unless_full(batch)?;

        index.is_complete.store(next.is_none(), Ordering::Release);
        *built_until = next;
        Ok(built_until.is_some())
    }

    /// Returns the keys whose readable records lack their entry, although the index is marked as
    /// complete. O(data).
    ///
    /// # Errors
    /// The engine's failure.
    #[doc(hidden)]
    pub fn unindexed_keys(
        engine: &dyn Engine,
        register_has_value: RegisterHasValue<'_>,
    ) -> Result<Vec<ObjectKey>> {
        let Some(partitions) = meta::read_number(engine, COMPLETE_ENTRY)? else {
            return Ok(Vec::new());
        };
        let partitions = Partitions(partitions as u32);
        let snapshot = engine.snapshot();

        let mut needed = Vec::new();
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let note = |kind, key, is_readable: bool| {
                needed.extend(is_readable.then(|| (partitions.entry(kind, &key), key)));
            };
            next = needed_keys(snapshot.as_ref(), &from, register_has_value, note)?;
        }

        let mut missing = Vec::new();
        for (entry, key) in needed {
            if snapshot.get(&Family::TOMBSTONES, &entry)?.is_none() {
                missing.push(key);
            }
        }
        Ok(missing)
    }

    /// Stops the use of a damaged index, so that the next step builds it again.
    pub(super) fn discard_key_index(&self) {
        if self.key_index.is_complete.swap(false, Ordering::AcqRel) {
            tracing::warn!("key index damaged");
        }
    }

    fn begin_key_index(&self, partitions: Partitions) -> Result<()> {
        let index = &self.key_index;
        let (first, end) = entry::all();
        let mut batch = Batch::new();
        meta::stage_removal(&mut batch, Owner::Store, COMPLETE_ENTRY);
        batch.delete_range(&Family::TOMBSTONES, first, end);

        let _all = self.stripes.lock_all();
        index.is_complete.store(false, Ordering::Release);
        self.write_unless_full(batch)?;

        index.partitions.store(partitions.0, Ordering::Release);
        // Tell the callers of `objects_version` that any object may have changed.
        index.note_purge();
        Ok(())
    }

    /// Checks the free space first, so that a full disk causes no failed write.
    fn write_unless_full(&self, batch: Batch) -> Result<()> {
        self.sync.admit(&batch)?;
        self.write(batch).map(drop)
    }
}

/// Passes the keys that need an entry, among the records of one step from the engine key `from` on,
/// each with whether its record is readable. Returns where the next step begins; `None` at the end.
fn needed_keys(
    snapshot: &dyn Snapshot,
    from: &[u8],
    register_has_value: RegisterHasValue<'_>,
    mut note: impl FnMut(RecordKind, ObjectKey, bool),
) -> Result<Option<Bytes>> {
    // A large register also stores an earlier version, its *base*. The bases lie behind all
    // records, and are no keys of their own.
    let first_base = base_key(&BEYOND_ALL);
    let rest = (Bound::Included(from), Bound::Excluded(&*first_base));
    let mut bytes = 0;
    let mut last = None;

    for record in snapshot.range(&Family::OBJECTS, rest)? {
        let (engine_key, stored) = record?;
        if bytes >= STEP_BYTES {
            return Ok(Some(engine_key));
        }
        bytes += OVERHEAD_BYTES + engine_key.len() + stored.len();

        // This only decodes the engine key; the record need not be lost.
        let Some(LostRecord { key, is_register }) = LostRecord::at(&engine_key) else {
            continue;
        };
        // All items of a partition key share one entry.
        let found = (is_register, key.representative());
        if last.as_ref() == Some(&found) {
            continue;
        }

        let (kind, has_value) = if is_register {
            let read = registers::read(snapshot, &engine_key, &stored)?.ok();
            bytes += read.as_ref().map_or(0, |(_, record)| record.len());
            let has_value = read.map(|(_, record)| register_has_value(record));
            (RecordKind::Register, has_value)
        } else {
            let read = check::read(&engine_key, &stored).ok();
            (RecordKind::Object, read.map(|(_, state)| has_value(&state)))
        };

        // A damaged record may have had a value.
        if has_value != Some(false) {
            note(kind, key, has_value.is_some());
            last = Some(found);
        }
    }
    Ok(None)
}
