//! Records that the engine has [lost](Loss), but whose keys it knows. The store lists them for
//! repair, and its scans return them as damaged records instead of skipping them.
//!
//! A *register* is a linearizable key; its engine key begins with `BEYOND_ALL`. The *confirmation*
//! of a tombstone says that all replicas have it.

use std::collections::VecDeque;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;

use super::bounds::BEYOND_ALL;
use super::{ObjectStore, registers};
use crate::engine::{Batch, Entries, Family, KeyRange, Loss, Snapshot};
use crate::objects::key::ObjectKey;
use crate::{Error, Result};

/// An object or a register whose record the engine cannot read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostRecord {
    /// Its key.
    pub key: ObjectKey,
    /// Whether it is the record of a register.
    pub is_register: bool,
}

impl LostRecord {
    /// Returns the record that a loss is about; `None` for any other entry, or an unknown one.
    #[must_use]
    pub fn of(loss: &Loss) -> Option<Self> {
        let entry = loss.entry.as_ref();
        let (_, engine_key) = entry.filter(|(family, _)| *family == Family::OBJECTS)?;
        Self::at(engine_key)
    }

    pub(super) fn at(engine_key: &Bytes) -> Option<Self> {
        let is_register = engine_key.starts_with(&BEYOND_ALL);
        let key = match is_register {
            true => registers::key_of(engine_key).ok()?,
            false => ObjectKey::decode(engine_key).ok()?,
        };
        Some(Self { key, is_register })
    }
}

impl ObjectStore {
    /// Returns the lost records that the engine has met so far. Reads no disk; O(losses).
    #[must_use]
    pub fn lost_records(&self) -> Vec<LostRecord> {
        let losses = self.engine().losses();
        losses.iter().filter_map(LostRecord::of).collect()
    }

    /// Deletes the record of an object if it is damaged, and returns whether it was. The key then
    /// reads as one that was never written. Not synced.
    ///
    /// # Errors
    /// As those of [`write`](Self::write).
    pub fn delete_damaged(&self, key: &ObjectKey) -> Result<bool> {
        let engine_key = key.encode();
        let _lock = self.stripes.lock(key.token());
        if self.load(key, &engine_key)?.damage.is_none() {
            return Ok(false);
        }
        let mut batch = Batch::new();
        batch.delete(&Family::TOMBSTONES, engine_key.clone());
        batch.delete(&Family::OBJECTS, engine_key);
        // Its entry in the key index goes too, unless other items of its key remain.
        self.stage_dropped_key(&mut batch, key, key)?;
        self.write(batch)?;
        // The cached counts and hashes of its items, and of the keys of its keyspace, are outdated.
        self.element_sums.forget_token(key.token());
        key.with_encoded(|engine_key| self.key_index.note_change(engine_key));
        Ok(true)
    }

    /// Replaces the lost confirmations of tombstones by none, so that they are confirmed again.
    /// Not synced. O(losses).
    ///
    /// # Errors
    /// As those of [`write`](Self::write).
    pub fn reset_lost_confirmations(&self) -> Result<()> {
        let losses = self.engine().losses().into_iter();
        let entries = losses.filter_map(|loss| loss.entry);
        for (family, entry) in entries.filter(|(family, _)| *family == Family::TOMBSTONES) {
            let key = ObjectKey::decode(&entry).ok();
            let _lock = key.map(|key| self.stripes.lock(key.token()));
            if let Err(Error::Corrupted { .. }) = self.engine().get(&family, &entry) {
                let mut batch = Batch::new();
                batch.put(&family, entry, Bytes::new());
                self.write(batch)?;
            }
        }
        Ok(())
    }

    /// The records of `range`, ascending. A lost record is empty. Damaged parts whose keys the
    /// engine does not know are counted and skipped.
    pub(super) fn records<'a>(
        &'a self,
        snapshot: &'a dyn Snapshot,
        range: KeyRange<'_>,
    ) -> Result<impl Iterator<Item = Result<(Bytes, Bytes)>> + 'a> {
        Ok(Records {
            store: self,
            entries: snapshot.range(&Family::OBJECTS, range)?,
            start: range.0.map(Bytes::copy_from_slice),
            end: range.1.map(Bytes::copy_from_slice),
            lost: Vec::new(),
            ready: VecDeque::new(),
        })
    }
}

/// The entries of a range, with the lost ones in their places.
struct Records<'a> {
    store: &'a ObjectStore,
    entries: Entries<'a>,
    /// Behind the last readable entry.
    start: Bound<Bytes>,
    end: Bound<Bytes>,
    /// Engine keys of the losses that were known at the last look, sorted.
    lost: Vec<Bytes>,
    /// The entries to return before the next read.
    ready: VecDeque<Result<(Bytes, Bytes)>>,
}

impl Iterator for Records<'_> {
    type Item = Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(ready) = self.ready.pop_front() {
            return Some(ready);
        }

        let mut damaged = 0;
        let next = self.entries.find(|entry| {
            let is_damaged = matches!(entry, Err(Error::Corrupted { .. }));
            damaged += usize::from(is_damaged);
            !is_damaged
        });
        let next_key = match &next {
            Some(Ok((engine_key, _))) => Bound::Excluded(engine_key.clone()),
            Some(Err(_)) => return next,
            None => self.end.clone(),
        };

        if damaged == 0 {
            if next.is_some() {
                self.start = next_key;
            }
            return next;
        }

        // Yield the keys that were lost before the next readable entry, with empty values.
        let gap = (
            std::mem::replace(&mut self.start, next_key.clone()),
            next_key,
        );
        let lost = self.lost_within(&gap, damaged);
        (lost.len()..damaged).for_each(|_| self.store.meters.count_damaged());
        let lost = lost.into_iter().map(|key| Ok((key, Bytes::new())));
        self.ready.extend(lost.chain(next));
        self.ready.pop_front()
    }
}

impl Records<'_> {
    /// Returns the lost keys of a gap. Asks the engine only if fewer than `expected` are known.
    fn lost_within(&mut self, gap: &(Bound<Bytes>, Bound<Bytes>), expected: usize) -> Vec<Bytes> {
        let within = |lost: &[Bytes]| -> Vec<Bytes> {
            let from = (gap.0.clone(), Bound::Unbounded);
            let first = lost.partition_point(|key| !from.contains(key));
            let keys = lost[first..].iter().take_while(|key| gap.contains(*key));
            keys.cloned().collect()
        };
        let known = within(&self.lost);
        if known.len() >= expected {
            return known;
        }
        let losses = self.store.engine().losses().into_iter();
        let entries = losses.filter_map(|loss| loss.entry);
        let keys = entries.filter_map(|(family, key)| (family == Family::OBJECTS).then_some(key));
        self.lost = keys.collect();
        self.lost.sort_unstable();
        within(&self.lost)
    }
}
