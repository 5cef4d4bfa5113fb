//! Snapshots of the store, and scans over them with hashes.

use std::ops::ControlFlow;

use dynamokv_ring::TokenRange;

use super::bounds::{Bounds, Cursor};
use super::{ObjectStore, check};
use crate::engine::{Entries, Family, Snapshot};
use crate::objects::hash::StateHash;
use crate::objects::key::ObjectKey;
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

/// Read snapshot of the store, which later writes do not change.
pub struct StoreSnapshot<'a> {
    store: &'a ObjectStore,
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
        let after = after.map(|after| Cursor(after.encode()));
        self.walk_behind(range, after.as_ref(), look)
    }

    pub(super) fn walk_behind(
        &self,
        range: TokenRange,
        after: Option<&Cursor>,
        look: impl FnMut(ScannedRecord) -> ControlFlow<()>,
    ) -> Result<()> {
        let bounds = Bounds::of(range);
        let entries = self.snapshot.range(&Family::OBJECTS, bounds.after(after))?;
        self.pass_readable(entries, look).map(|_| ())
    }

    /// Passes the readable records among some entries. Returns the number of damaged ones.
    pub(super) fn pass_readable(
        &self,
        entries: Entries<'_>,
        mut look: impl FnMut(ScannedRecord) -> ControlFlow<()>,
    ) -> Result<u64> {
        let mut damaged = 0;
        for entry in entries {
            let read = match entry {
                Ok((engine_key, stored)) => {
                    let bytes = engine_key.len() + stored.len();
                    let read = check::read_hashed(&engine_key, &stored).ok();
                    if read.is_none() {
                        // If the record stayed cached, a repair would take it for the stored one,
                        // and write nothing.
                        self.store.cache.remove(&engine_key);
                    }
                    read.map(|read| (read, bytes))
                }
                Err(Error::Corrupted { .. }) => None,
                Err(error) => return Err(error),
            };
            let Some(((key, state, hash), bytes)) = read else {
                self.store.meters.count_damaged();
                damaged += 1;
                continue;
            };

            let walked = ScannedRecord {
                key,
                state,
                hash,
                bytes,
            };
            if look(walked).is_break() {
                break;
            }
        }
        Ok(damaged)
    }
}
