//! Records of registers: the keys of linearizable keyspaces.
//!
//! They are in the family `objects`, behind all objects, so that no hash tree, hint or transfer
//! meets them. Their content and their order are those of the caller. A write takes the lock of
//! its key only against a [preload](super::preload).

use std::ops::{Bound, ControlFlow};
use std::task::Poll;

use bytes::Bytes;
use dynamokv_ring::TokenRange;

use super::bounds::{BEYOND_ALL, Bounds};
use super::cache::{Cached, EngineKey};
use super::{ObjectStore, identity, meta};
use crate::engine::{Batch, Claim, Family};
use crate::{Damage, Error, ObjectKey, Result, WriteSeq};

/// Registers that are to be deleted together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterSpan {
    first: Bytes,
    end: Bytes,
}

impl From<TokenRange> for RegisterSpan {
    fn from(range: TokenRange) -> Self {
        let (first, end) = Bounds::of(range).for_deletion();
        Self {
            first: engine_key(&first),
            end: engine_key(&end),
        }
    }
}

impl ObjectStore {
    /// Reads the record of a register. No write of it may be in progress.
    ///
    /// # Errors
    /// [`Error::Damaged`], or the engine's failure.
    pub fn register(&self, key: &ObjectKey) -> Result<Option<Bytes>> {
        if let Poll::Ready(cached) = self.cached_register(key) {
            return cached;
        }

        let engine_key = key.with_encoded(short_engine_key);
        let record = match self.engine().get(&Family::OBJECTS, &engine_key) {
            Ok(None) => return Ok(None),
            Ok(Some(stored)) => meta::open(&engine_key, &stored).ok_or(Damage::Checksum),
            Err(Error::Corrupted { .. }) => Err(Damage::Disk),
            Err(error) => return Err(error),
        };
        let record = record.map_err(|reason| {
            self.meters.count_damaged();
            let key = key.clone();
            Error::Damaged { key, reason }
        })?;
        self.cache_register(&engine_key, record.clone());
        Ok(Some(record))
    }

    /// As [`register`](Self::register), but pending if the cache does not know the key.
    #[doc(hidden)]
    pub fn cached_register(&self, key: &ObjectKey) -> Poll<Result<Option<Bytes>>> {
        match self.cache.get(&key.with_encoded(short_engine_key)) {
            Some(entry) => Poll::Ready(Ok(entry.map(|cached| cached.record))),
            None => Poll::Pending,
        }
    }

    /// Writes the record of a register: `len` bytes that `append` adds to the buffer.
    ///
    /// # Errors
    /// As those of [`write`](Self::write).
    pub fn write_register(
        &self,
        key: &ObjectKey,
        len: usize,
        append: impl FnOnce(&mut Vec<u8>),
    ) -> Result<WriteSeq> {
        self.write_register_claiming(key, Claim::Write, len, append)
    }

    /// As [`write_register`](Self::write_register), for a record that may use the reserve of a full
    /// disk.
    ///
    /// # Errors
    /// As those of [`write`](Self::write).
    pub fn write_register_claiming(
        &self,
        key: &ObjectKey,
        claim: Claim,
        len: usize,
        append: impl FnOnce(&mut Vec<u8>),
    ) -> Result<WriteSeq> {
        self.refuse_if_closed()?;
        self.format.raise(identity::REGISTERS_FORMAT, &self.sync)?;
        let engine_key = key.with_encoded(short_engine_key);
        let stored = meta::seal(&engine_key, len, append);
        let mut batch = Batch::new();
        batch.put(
            &Family::OBJECTS,
            Bytes::copy_from_slice(&engine_key),
            stored.clone(),
        );
        batch.set_claim(self.claim_with_loans(key.token(), claim));

        let _lock = self.stripes.lock(key.token());
        let seq = self.write(batch)?;
        self.cache_register(&engine_key, stored.slice(meta::SUM_BYTES..));
        Ok(seq)
    }

    /// Makes releases that know no receipts of registers refuse the store. Must precede the first
    /// record with any. It implies [`begin_marks`](Self::begin_marks).
    ///
    /// # Errors
    /// As those of [`write`](Self::write).
    pub fn begin_receipts(&self) -> Result<()> {
        self.refuse_if_closed()?;
        self.format.raise(identity::RECEIPTS_FORMAT, &self.sync)
    }

    /// Deletes the record of a register, atomically with `batch`.
    ///
    /// # Errors
    /// As those of [`write`](Self::write).
    pub fn delete_register(&self, key: &ObjectKey, mut batch: Batch) -> Result<WriteSeq> {
        let engine_key = key.with_encoded(engine_key);
        let _lock = self.stripes.lock(key.token());
        self.cache.remove(&engine_key);
        batch.delete(&Family::OBJECTS, engine_key);
        self.write(batch)
    }

    /// Deletes registers, atomically with `batch`.
    ///
    /// # Errors
    /// As those of [`write`](Self::write).
    pub fn purge_registers(&self, span: RegisterSpan, mut batch: Batch) -> Result<WriteSeq> {
        batch.delete_range(&Family::OBJECTS, span.first, span.end);
        let _all = self.stripes.lock_all();
        self.cache.clear();
        self.write(batch)
    }

    /// Visits the registers of ascending ranges after `after`, at one moment. Stops at damaged
    /// records, and returns the index of their range and their span.
    ///
    /// # Errors
    /// The engine's failure.
    pub fn walk_registers(
        &self,
        ranges: impl IntoIterator<Item = TokenRange>,
        after: Option<&ObjectKey>,
        mut visit: impl FnMut(ObjectKey, Bytes) -> ControlFlow<()>,
    ) -> Result<Option<(usize, RegisterSpan)>> {
        let snapshot = self.engine().snapshot();
        let start = after.map(|key| successor(&key.with_encoded(engine_key)));

        for (index, range) in ranges.into_iter().enumerate() {
            let RegisterSpan { first, mut end } = range.into();
            let first = first.max(start.clone().unwrap_or_default());
            let bounds = (Bound::Included(&*first), Bound::Excluded(&*end));

            let mut last = None;
            let mut is_damaged = false;
            for entry in snapshot.range(&Family::OBJECTS, bounds)? {
                let intact = match entry {
                    Ok((at, stored)) => read(&at, &stored).ok().map(|read| (at, read)),
                    Err(Error::Corrupted { .. }) => None,
                    Err(error) => return Err(error),
                };

                // A damaged span reaches from the last intact record to the next one.
                let Some((at, (key, record))) = intact else {
                    is_damaged = true;
                    continue;
                };
                if is_damaged {
                    end = at;
                    break;
                }
                if visit(key, record).is_break() {
                    return Ok(None);
                }
                last = Some(at);
            }

            if is_damaged {
                self.meters.count_damaged();
                let first = last.map_or(first, |last| successor(&last));
                return Ok(Some((index, RegisterSpan { first, end })));
            }
        }
        Ok(None)
    }

    /// As [`walk_registers`](Self::walk_registers), but counts and skips damaged records.
    ///
    /// # Errors
    /// The engine's failure.
    pub fn walk_intact_registers(
        &self,
        ranges: impl IntoIterator<Item = TokenRange>,
        after: Option<&ObjectKey>,
        mut visit: impl FnMut(ObjectKey, Bytes) -> ControlFlow<()>,
    ) -> Result<()> {
        let snapshot = self.engine().snapshot();
        let start = after.map(|key| successor(&key.with_encoded(engine_key)));
        for range in ranges {
            let RegisterSpan { first, end } = range.into();
            let first = first.max(start.clone().unwrap_or_default());
            let bounds = (Bound::Included(&*first), Bound::Excluded(&*end));
            for entry in self.records(snapshot.as_ref(), bounds)? {
                let (at, stored) = entry?;
                let Ok((key, record)) = read(&at, &stored) else {
                    self.meters.count_damaged();
                    continue;
                };
                if visit(key, record).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns whether there is a register in the range. O(log n).
    ///
    /// # Errors
    /// The engine's failure.
    pub fn has_registers(&self, range: TokenRange) -> Result<bool> {
        let mut found = false;
        let damaged = self.walk_registers([range], None, |_, _| {
            found = true;
            ControlFlow::Break(())
        })?;
        Ok(found || damaged.is_some())
    }

    fn cache_register(&self, engine_key: &[u8], record: Bytes) {
        self.cache
            .put(engine_key, Some(Cached::of_register(record)));
    }
}

/// Checks a stored record, and returns its key and content.
pub(super) fn read(engine_key: &Bytes, stored: &Bytes) -> Result<(ObjectKey, Bytes), Damage> {
    let record = meta::open(engine_key, stored).ok_or(Damage::Checksum)?;
    let key = ObjectKey::decode(&engine_key.slice(BEYOND_ALL.len()..));
    Ok((key.map_err(|_| Damage::Key)?, record))
}

fn engine_key(encoded: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&short_engine_key(encoded))
}

/// Needs no allocation for a key of a usual length.
pub(super) fn short_engine_key(encoded: &[u8]) -> EngineKey {
    let mut key = EngineKey::from(&BEYOND_ALL[..]);
    key.extend(encoded);
    key
}

fn successor(engine_key: &[u8]) -> Bytes {
    [engine_key, &[0]].concat().into()
}
