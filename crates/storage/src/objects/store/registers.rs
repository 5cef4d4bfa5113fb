//! Records of registers: the keys of linearizable keyspaces.
//!
//! They are in the family `objects`, behind all objects, so that no Merkle tree, hint or transfer
//! meets them. The store treats their content as opaque bytes, and the caller orders the writes of
//! a key. A write takes the lock of its key only against a [preload](super::preload) into the
//! cache.
//!
//! A large record is [spliced](super::spliced): it has a *base*, which is an earlier version, and a
//! *head* with the changes since. The *claim* of a write says how much of a nearly full disk it may
//! use.

use std::ops::{Bound, ControlFlow};
use std::task::Poll;

use bytes::Bytes;
use dynamokv_ring::TokenRange;

use super::bounds::{BEYOND_ALL, Bounds};
use super::cache::{Cached, EngineKey};
use super::spliced::{Head, Stored, base_key, record_of_base};
use super::{ObjectStore, RecordKind, identity, meta};
use crate::engine::{Batch, Claim, Family, Snapshot};
use crate::{Damage, Error, ObjectKey, Result, Splices, WriteSeq};

/// Registers that are to be deleted together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterSpan {
    first: Bytes,
    end: Bytes,
    /// `None` for a span of damaged records, whose keys are unknown.
    tokens: Option<TokenRange>,
}

/// Whether a register has a value before and after a write, which the key index must know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Presence {
    /// Before the write.
    pub had_value: bool,
    /// After the write.
    pub has_value: bool,
}

impl Presence {
    /// Gives the register an entry in the key index, which is safe whatever it holds.
    const UNKNOWN: Self = Self {
        had_value: false,
        has_value: true,
    };
}

impl From<TokenRange> for RegisterSpan {
    fn from(range: TokenRange) -> Self {
        let (first, end) = Bounds::of(range).for_deletion();
        Self {
            first: engine_key(&first),
            end: engine_key(&end),
            tokens: Some(range),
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
        let get = |at: &[u8]| self.engine().get(&Family::OBJECTS, at);
        let Some(record) = as_damage(self.load_register(&engine_key, get))?.transpose() else {
            return Ok(None);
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

    /// Writes the record of a register: `len` bytes that `append` adds to the buffer. No other
    /// write of it may be in progress. From format 11 on, only the changes to a large record reach
    /// the disk.
    ///
    /// # Errors
    /// As those of [`write`](Self::write).
    pub fn write_register(
        &self,
        key: &ObjectKey,
        len: usize,
        append: impl FnOnce(&mut Vec<u8>),
    ) -> Result<WriteSeq> {
        self.write_register_claiming(key, Claim::Write, Presence::UNKNOWN, len, append)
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
        presence: Presence,
        len: usize,
        append: impl FnOnce(&mut Vec<u8>),
    ) -> Result<WriteSeq> {
        // A failed write may replace the base at the next opening, so no splices can rely on that.
        let may_splice = self.is_spliced(len) && !self.has_failed_writes();
        let old = may_splice.then(|| self.register(key).ok()?).flatten();
        self.store_register(key, claim, presence, old, len, append)
    }

    /// Writes all of the record of a register again. That mends the disk if the record cache has
    /// the record. No other write of it may be in progress.
    ///
    /// # Errors
    /// As those of [`register`](Self::register) and [`write`](Self::write).
    pub fn rewrite_register(&self, key: &ObjectKey) -> Result<()> {
        if let Some(record) = self.register(key)? {
            let append = |stored: &mut Vec<u8>| stored.extend_from_slice(&record);
            let len = record.len();
            self.store_register(key, Claim::Write, Presence::UNKNOWN, None, len, append)?;
        }
        Ok(())
    }

    /// Prepares for *receipts*, the answers that a register keeps for retries: releases without
    /// them then refuse the store. Must precede the first record with any. It implies
    /// [`begin_marks`](Self::begin_marks).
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
        self.stage_base_removal(&mut batch, &engine_key);
        self.cache.remove(&engine_key);
        batch.delete(&Family::OBJECTS, engine_key);
        self.key_index
            .stage_removal(&mut batch, RecordKind::Register, key);
        self.write(batch)
    }

    /// Deletes registers, atomically with `batch`.
    ///
    /// # Errors
    /// As those of [`write`](Self::write).
    pub fn purge_registers(&self, span: RegisterSpan, mut batch: Batch) -> Result<WriteSeq> {
        if self.has_splices() {
            batch.delete_range(&Family::OBJECTS, base_key(&span.first), base_key(&span.end));
        }
        batch.delete_range(&Family::OBJECTS, span.first, span.end);
        let _all = self.stripes.lock_all();
        if let Some(tokens) = span.tokens {
            self.key_index
                .stage_purge(&mut batch, RecordKind::Register, tokens);
        }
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
            let RegisterSpan { first, mut end, .. } = range.into();
            let first = first.max(start.clone().unwrap_or_default());
            let bounds = (Bound::Included(&*first), Bound::Excluded(&*end));

            let mut last = None;
            let mut is_damaged = false;
            for entry in snapshot.range(&Family::OBJECTS, bounds)? {
                let intact = match entry {
                    Ok((at, stored)) => {
                        let read = read(snapshot.as_ref(), &at, &stored)?;
                        read.ok().map(|read| (at, read))
                    }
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
                let tokens = None;
                return Ok(Some((index, RegisterSpan { first, end, tokens })));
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
            let RegisterSpan { first, end, .. } = range.into();
            let first = first.max(start.clone().unwrap_or_default());
            let bounds = (Bound::Included(&*first), Bound::Excluded(&*end));
            for entry in self.records(snapshot.as_ref(), bounds)? {
                let (at, stored) = entry?;
                let Ok((key, record)) = read(snapshot.as_ref(), &at, &stored)? else {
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

    /// Returns whether registers may be stored and sent as splices: the format is at least 11.
    #[doc(hidden)]
    #[must_use]
    pub fn has_splices(&self) -> bool {
        self.format.has_reached(identity::SPLICES_FORMAT)
    }

    /// Reads a record by `get`, which returns an entry of the family `objects`.
    pub(super) fn load_register<E>(
        &self,
        engine_key: &[u8],
        get: impl Fn(&[u8]) -> Result<Option<Bytes>, E>,
    ) -> Result<Result<Option<Bytes>, Damage>, E> {
        Ok(match get(engine_key)? {
            Some(stored) => open(engine_key, &stored, get)?.map(Some),
            // A base without its head is a damaged record, not a missing key.
            None if self.has_splices() && get(&base_key(engine_key))?.is_some() => {
                Err(Damage::Short)
            }
            None => Ok(None),
        })
    }

    /// Writes a record of `len` bytes. A large one is spliced into `old`, the present one, if given.
    fn store_register(
        &self,
        key: &ObjectKey,
        claim: Claim,
        presence: Presence,
        old: Option<Bytes>,
        len: usize,
        append: impl FnOnce(&mut Vec<u8>),
    ) -> Result<WriteSeq> {
        self.refuse_if_closed()?;
        self.format.raise(identity::REGISTERS_FORMAT, &self.sync)?;
        let engine_key = key.with_encoded(engine_key);

        let mut batch = Batch::new();
        let (stored, record) = if self.is_spliced(len) {
            let mut record = Vec::with_capacity(len);
            append(&mut record);
            let head = old.and_then(|old| self.head(&engine_key)?.next(&old, &record));
            let head = head.unwrap_or_else(|| Head::of_new_base(&mut batch, &engine_key, &record));
            (head.seal(&engine_key), record.into())
        } else {
            self.stage_base_removal(&mut batch, &engine_key);
            let stored = meta::seal(&engine_key, len, append);
            (stored.clone(), stored.slice(meta::SUM_BYTES..))
        };
        batch.put(&Family::OBJECTS, engine_key.clone(), stored);
        // The copies of a range may have a loan of reserved disk space, so that a full node does
        // not hold up a membership change.
        batch.set_claim(self.claim_with_loans(key.token(), claim));

        let _lock = self.stripes.lock(key.token());
        // The key index, by which keys are listed, has an entry while the register has a value.
        if presence.has_value {
            self.stage_key(&mut batch, RecordKind::Register, key, presence.had_value);
        } else if presence.had_value {
            self.key_index
                .stage_removal(&mut batch, RecordKind::Register, key);
        }
        let seq = self.write(batch)?;
        self.cache_register(&engine_key, record);
        Ok(seq)
    }

    fn is_spliced(&self, record_len: usize) -> bool {
        record_len >= Splices::RESULT_BYTES_MIN && self.has_splices()
    }

    /// Returns `None` if a record has no head, or that is unreadable.
    fn head(&self, engine_key: &[u8]) -> Option<Head> {
        let stored = self.engine().get(&Family::OBJECTS, engine_key).ok()??;
        match Stored::open(engine_key, &stored).ok()? {
            Stored::Head(head) => Some(head),
            Stored::Whole(_) => None,
        }
    }

    /// Adds the deletion of the base of a record to `batch`, unless it is known to have none.
    fn stage_base_removal(&self, batch: &mut Batch, engine_key: &[u8]) {
        if !self.has_splices() {
            return;
        }

        let has_base = || match self.cache.get(engine_key) {
            Some(cached) => cached.is_some_and(|it| self.is_spliced(it.record.len())),
            None => {
                let base = self.engine().get(&Family::OBJECTS, &base_key(engine_key));
                !matches!(base, Ok(None))
            }
        };
        // A failed write may have made one, which appears at the next opening.
        if self.has_failed_writes() || has_base() {
            batch.delete(&Family::OBJECTS, base_key(engine_key));
        }
    }

    fn cache_register(&self, engine_key: &[u8], record: Bytes) {
        self.cache
            .put(engine_key, Some(Cached::of_register(record)));
    }
}

/// Checks an entry that lies behind all objects, without the other entry of its record.
pub(super) fn is_readable(engine_key: &Bytes, stored: &Bytes) -> bool {
    key_of(engine_key).is_ok() && Stored::open(engine_key, stored).is_ok()
}

/// Checks an entry that lies behind all objects, and that the other entry of its record fits.
pub(super) fn check(snapshot: &dyn Snapshot, at: &Bytes, stored: &Bytes) -> Result<(), Damage> {
    let Some(engine_key) = record_of_base(at) else {
        let read = read(snapshot, at, stored).unwrap_or(Err(Damage::Disk));
        return read.map(drop);
    };

    // The check of a head covers its base.
    match snapshot.get(&Family::OBJECTS, &engine_key) {
        Ok(None) => Err(Damage::Short),
        _ => Ok(()),
    }
}

/// Returns the key of the register that an entry behind all objects belongs to.
pub(super) fn key_of(at: &Bytes) -> Result<ObjectKey, Damage> {
    let of_base = record_of_base(at);
    let engine_key = of_base.as_ref().unwrap_or(at);
    ObjectKey::decode(&engine_key.slice(BEYOND_ALL.len()..)).map_err(|_| Damage::Key)
}

/// Checks a stored record, and returns its key and content.
pub(super) fn read(
    snapshot: &dyn Snapshot,
    engine_key: &Bytes,
    stored: &Bytes,
) -> Result<Result<(ObjectKey, Bytes), Damage>> {
    let get = |at: &[u8]| snapshot.get(&Family::OBJECTS, at);
    let record = as_damage(open(engine_key, stored, get))?;
    Ok(record.and_then(|record| Ok((key_of(engine_key)?, record))))
}

/// Returns the content of a stored record. `get` reads its base, if it has one.
fn open<E>(
    engine_key: &[u8],
    stored: &Bytes,
    get: impl FnOnce(&[u8]) -> Result<Option<Bytes>, E>,
) -> Result<Result<Bytes, Damage>, E> {
    Ok(match Stored::open(engine_key, stored) {
        Ok(Stored::Whole(record)) => Ok(record),
        Ok(Stored::Head(head)) => head.record(engine_key, get(&base_key(engine_key))?),
        Err(damage) => Err(damage),
    })
}

/// Takes an entry that the engine cannot read for damage of the record.
fn as_damage<T>(read: Result<Result<T, Damage>>) -> Result<Result<T, Damage>> {
    match read {
        Err(Error::Corrupted { .. }) => Ok(Err(Damage::Disk)),
        read => read,
    }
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
