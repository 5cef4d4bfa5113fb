//! Loads records into the cache ahead of their use, so that the use itself waits for no disk.
//!
//! No lock is held while the engine reads. Invariant: what was read is cached only if no writer has
//! held the key's lock since before the read, so the cache never gets a record that is replaced.

use std::task::Poll;

use bytes::Bytes;

use super::cache::Cached;
use super::{ObjectStore, meta, registers};
use crate::engine::Family;
use crate::objects::record;
use crate::{ObjectKey, Result};

/// Tells the two records apart that a key can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordKind {
    /// That of [`ObjectStore::get`].
    Object,
    /// That of [`ObjectStore::register`].
    Register,
}

impl RecordKind {
    pub(super) fn with_engine_key<R>(self, key: &ObjectKey, read: impl FnOnce(&[u8]) -> R) -> R {
        key.with_encoded(|encoded| match self {
            Self::Object => read(encoded),
            Self::Register => read(&registers::short_engine_key(encoded)),
        })
    }

    /// Returns a stored record as the cache has it; `None` if it is damaged.
    fn check(self, key: &ObjectKey, engine_key: &[u8], record: Bytes) -> Option<Cached> {
        match self {
            Self::Object => {
                let (_, hash) = record::decode_hashed(key, engine_key, &record).ok()?;
                Some(Cached { record, hash })
            }
            Self::Register => meta::open(engine_key, &record).map(Cached::of_register),
        }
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

    /// As [`preload`](Self::preload), if that needs no wait for the disk. Returns whether it did.
    pub fn try_preload(&self, kind: RecordKind, key: &ObjectKey) -> bool {
        self.preload_by(kind, key, |engine_key| {
            self.engine().try_get(&Family::OBJECTS, engine_key)
        })
    }

    pub(super) fn preload_by(
        &self,
        kind: RecordKind,
        key: &ObjectKey,
        read: impl FnOnce(&[u8]) -> Poll<Result<Option<Bytes>>>,
    ) -> bool {
        kind.with_engine_key(key, |engine_key| {
            let writers_before = self.stripes.try_lock(key.token()).map(|lock| *lock);
            let cached = match read(engine_key) {
                Poll::Pending => return false,
                Poll::Ready(Ok(None)) => None,
                Poll::Ready(Ok(Some(record))) if self.cache.is_on() => {
                    let Some(intact) = kind.check(key, engine_key, record) else {
                        return true;
                    };
                    Some(intact)
                }
                Poll::Ready(_) => return true,
            };

            if let Some(lock) = self.stripes.try_lock(key.token())
                && Some(*lock) == writers_before
            {
                self.cache.put(engine_key, cached);
            }
            true
        })
    }
}
