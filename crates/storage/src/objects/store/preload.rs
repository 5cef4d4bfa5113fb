//! Loads records into the cache ahead of their use, so that the use itself waits for no disk.
//!
//! No lock is held while the engine reads. Invariant: what was read is cached only if no writer has
//! held the key's lock since before the read, so the cache never gets a record that is replaced.

use std::task::Poll;

use bytes::Bytes;

use super::cache::{Cached, Entry};
use super::{ObjectStore, registers};
use crate::engine::Family;
use crate::objects::record;
use crate::{ObjectKey, Result};

/// Tells the two records apart that a key can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordKind {
    /// The record of an eventually consistent key, which [`ObjectStore::get`] reads.
    Object,
    /// The record of a linearizable key, which [`ObjectStore::register`] reads.
    Register,
}

/// Why a record is not loaded.
enum Unread {
    /// That needs a wait for the disk.
    Pending,
    /// It is damaged, or the engine has failed.
    Failed,
}

impl RecordKind {
    pub(super) fn with_engine_key<R>(self, key: &ObjectKey, read: impl FnOnce(&[u8]) -> R) -> R {
        key.with_encoded(|encoded| match self {
            Self::Object => read(encoded),
            Self::Register => read(&registers::short_engine_key(encoded)),
        })
    }
}

impl ObjectStore {
    /// Returns whether the cache has a record, or knows that there is none. O(1).
    #[must_use]
    pub fn is_cached(&self, kind: RecordKind, key: &ObjectKey) -> bool {
        kind.with_engine_key(key, |engine_key| self.cache.contains(engine_key))
    }

    /// Loads a record into the cache, and waits for the disk if need be. A failure is left for the
    /// use of the record to report.
    pub fn preload(&self, kind: RecordKind, key: &ObjectKey) {
        self.preload_by(kind, key, |engine_key| {
            Poll::Ready(self.engine().fetch(&Family::OBJECTS, engine_key))
        });
    }

    /// As [`preload`](Self::preload), if that needs no wait for the disk. Returns `false` if it
    /// does.
    pub fn try_preload(&self, kind: RecordKind, key: &ObjectKey) -> bool {
        self.preload_by(kind, key, |engine_key| {
            self.engine().try_get(&Family::OBJECTS, engine_key)
        })
    }

    /// Loads a record with `read`. Returns `false` if that is pending.
    pub(super) fn preload_by(
        &self,
        kind: RecordKind,
        key: &ObjectKey,
        read: impl Fn(&[u8]) -> Poll<Result<Option<Bytes>>>,
    ) -> bool {
        kind.with_engine_key(key, |engine_key| {
            // The value in a key's lock counts the writers that have taken it.
            let writers_before = self.stripes.try_lock(key.token()).map(|lock| *lock);
            let get = |at: &[u8]| match read(at) {
                Poll::Ready(read) => read.map_err(|_| Unread::Failed),
                Poll::Pending => Err(Unread::Pending),
            };
            let cached = match self.entry(kind, key, engine_key, get) {
                Ok(cached) => cached,
                Err(Unread::Failed) => return true,
                Err(Unread::Pending) => return false,
            };

            if let Some(lock) = self.stripes.try_lock(key.token())
                && Some(*lock) == writers_before
            {
                self.cache.put(engine_key, cached);
            }
            true
        })
    }

    /// Returns a record as the cache has it. `get` returns an entry of the family `objects`.
    fn entry(
        &self,
        kind: RecordKind,
        key: &ObjectKey,
        engine_key: &[u8],
        get: impl Fn(&[u8]) -> Result<Option<Bytes>, Unread>,
    ) -> Result<Entry, Unread> {
        if kind == RecordKind::Register {
            let record = self.load_register(engine_key, get)?;
            return Ok(record.or(Err(Unread::Failed))?.map(Cached::of_register));
        }

        // Without a cache the read only warms the engine's own caches, and the result is unused.
        let Some(record) = get(engine_key)?.filter(|_| self.cache.is_on()) else {
            return Ok(None);
        };
        let (_, hash) = record::decode_hashed(key, engine_key, &record).or(Err(Unread::Failed))?;
        Ok(Some(Cached { record, hash }))
    }
}
