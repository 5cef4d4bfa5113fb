//! Snapshots of the store, and scans over them with hashes.
//!
//! A *walk* checks and decodes each record, and passes it to a callback with the hash of its
//! *state*, the siblings of its key. A *skim* passes the records undecoded, and the callback
//! decodes those that it needs.

use std::ops::ControlFlow;

use bytes::Bytes;
use dynamokv_ring::TokenRange;

use super::bounds::{Bounds, Cursor};
use super::{ItemRange, ObjectStore};
use crate::engine::{Entries, Family, Snapshot};
use crate::objects::hash::StateHash;
use crate::objects::key::ObjectKey;
use crate::objects::record;
use crate::objects::value::State;
use crate::{Error, Result};

/// A record of a scan.
#[derive(Clone, Debug)]
pub struct ScannedRecord {
    /// The key.
    pub key: ObjectKey,
    /// Its state.
    pub state: State,
    /// Hash of the state.
    pub hash: StateHash,
    /// Stored size of key and record in bytes.
    pub bytes: usize,
}

/// A record of a scan whose state is not decoded yet.
#[derive(Debug)]
pub struct EncodedRecord<'a> {
    /// The key.
    pub key: ObjectKey,
    store: &'a ObjectStore,
    engine_key: Bytes,
    stored: Bytes,
    /// Whether [`decode`](Self::decode) has failed.
    pub(super) is_damaged: bool,
}

impl<'a> EncodedRecord<'a> {
    fn new(store: &'a ObjectStore, engine_key: Bytes, stored: Bytes) -> Option<Self> {
        Some(Self {
            key: ObjectKey::decode(&engine_key).ok()?,
            store,
            engine_key,
            stored,
            is_damaged: false,
        })
    }

    /// Stored size of key and record in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.engine_key.len() + self.stored.len()
    }

    /// Checks and decodes the record. Returns `None` if it is damaged, and counts that.
    pub fn decode(&mut self) -> Option<ScannedRecord> {
        let decoded = record::decode_hashed(&self.key, &self.engine_key, &self.stored);
        let Ok((record, hash)) = decoded else {
            // If the record stayed cached, a repair would take it for the stored one, and write
            // nothing.
            self.store.cache.remove(&self.engine_key);
            self.store.meters.count_damaged();
            self.is_damaged = true;
            return None;
        };

        Some(ScannedRecord {
            key: self.key.clone(),
            state: record.state,
            hash,
            bytes: self.bytes(),
        })
    }
}

/// Read snapshot of the store, which later writes do not change.
pub struct StoreSnapshot<'a> {
    pub(super) store: &'a ObjectStore,
    pub(super) snapshot: Box<dyn Snapshot + 'a>,
}

impl ObjectStore {
    /// Takes a snapshot. O(1).
    #[must_use]
    pub fn snapshot(&self) -> StoreSnapshot<'_> {
        StoreSnapshot {
            store: self,
            snapshot: self.engine().snapshot(),
        }
    }

    /// Takes a snapshot while no write is in progress, so that it has exactly the changes that the
    /// [`Observer`](crate::Observer) was told about. `note` runs at that moment and must be short.
    /// Stops all writers meanwhile; O(locks).
    pub fn quiescent_snapshot<R>(&self, note: impl FnOnce() -> R) -> (R, StoreSnapshot<'_>) {
        let _all = self.stripes.lock_all();
        (note(), self.snapshot())
    }
}

impl StoreSnapshot<'_> {
    /// Passes the readable records of `range` to `look` in key order, until it returns `Break`.
    /// Damaged records are counted and skipped. O(records and their bytes).
    ///
    /// # Errors
    /// The engine's failure.
    pub fn walk(
        &self,
        range: TokenRange,
        look: impl FnMut(ScannedRecord) -> ControlFlow<()>,
    ) -> Result<()> {
        self.walk_after(range, None, look)
    }

    /// As [`walk`](Self::walk), for the records behind `after`.
    ///
    /// # Errors
    /// The engine's failure.
    pub fn walk_after(
        &self,
        range: TokenRange,
        after: Option<&ObjectKey>,
        look: impl FnMut(ScannedRecord) -> ControlFlow<()>,
    ) -> Result<()> {
        self.skim_after(range, after, decoding(look))
    }

    /// As [`walk_after`](Self::walk_after), but `look` decides which records it decodes.
    ///
    /// # Errors
    /// The engine's failure.
    #[doc(hidden)]
    pub fn skim_after(
        &self,
        range: TokenRange,
        after: Option<&ObjectKey>,
        look: impl FnMut(&mut EncodedRecord<'_>) -> ControlFlow<()>,
    ) -> Result<()> {
        let after = after.map(|after| Cursor(after.encode()));
        let bounds = Bounds::of(range);
        let rest = bounds.after(after.as_ref());
        let entries = self.snapshot.range(&Family::OBJECTS, rest)?;
        self.pass_encoded(entries, look).map(drop)
    }

    /// As [`walk_after`](Self::walk_after), for the records that have this
    /// [representative](ObjectKey::representative): one object, or all items of a partition key.
    ///
    /// # Errors
    /// The engine's failure.
    #[doc(hidden)]
    pub fn walk_key(
        &self,
        key: &ObjectKey,
        after: &ObjectKey,
        look: impl FnMut(ScannedRecord) -> ControlFlow<()>,
    ) -> Result<()> {
        let all = ItemRange::default();
        let walked = match (key.sort(), after.sort()) {
            (Some(_), _) if key > after => self.walk_items(key, &all, look),
            (Some(_), Some(sort)) if *key == after.representative() => {
                self.walk_items(key, &all.behind(sort), look)
            }
            (None, _) if key > after => {
                let engine_key = key.encode();
                let found = self.snapshot.get(&Family::OBJECTS, &engine_key).transpose();
                let entry = found.map(|stored| Ok((engine_key, stored?)));
                self.pass_readable(Box::new(entry.into_iter()), look)
            }
            _ => Ok(0),
        };
        walked.map(drop)
    }

    /// Passes the readable records among some entries. Returns the number of damaged ones.
    pub(super) fn pass_readable(
        &self,
        entries: Entries<'_>,
        look: impl FnMut(ScannedRecord) -> ControlFlow<()>,
    ) -> Result<u64> {
        self.pass_encoded(entries, decoding(look))
    }

    /// Passes the entries whose keys are readable. Returns the number of those found damaged.
    pub(super) fn pass_encoded(
        &self,
        entries: Entries<'_>,
        mut look: impl FnMut(&mut EncodedRecord<'_>) -> ControlFlow<()>,
    ) -> Result<u64> {
        let store = self.store;
        let mut damaged = 0;
        for entry in entries {
            let record = match entry {
                Ok((engine_key, stored)) => EncodedRecord::new(store, engine_key, stored),
                Err(Error::Corrupted { .. }) => None,
                Err(error) => return Err(error),
            };
            let Some(mut record) = record else {
                store.meters.count_damaged();
                damaged += 1;
                continue;
            };

            let flow = look(&mut record);
            damaged += u64::from(record.is_damaged);
            if flow.is_break() {
                break;
            }
        }
        Ok(damaged)
    }
}

/// Makes a skim decode each record, and pass the readable ones to `look`.
pub(super) fn decoding(
    mut look: impl FnMut(ScannedRecord) -> ControlFlow<()>,
) -> impl FnMut(&mut EncodedRecord<'_>) -> ControlFlow<()> {
    move |record| record.decode().map_or(ControlFlow::Continue(()), &mut look)
}
