//! Counts the tombstones of a store. After an opening it reads their [index](super::index) once, in
//! steps, while writes go on. From then on each write updates the count.
//!
//! Invariant: the count is that of the tombstones before the key that the steps have reached.

use std::ops::Bound;

use bytes::Bytes;
use parking_lot::Mutex;

use super::bounds::OBJECTS_END;
use super::dead_runs::after;
use super::{ObjectStore, StoreSnapshot};
use crate::engine::Family;
use crate::{Error, Result};

#[derive(Default)]
pub(super) struct TombstoneCount {
    progress: Mutex<Progress>,
    /// Held during a step, so that steps run one at a time.
    stepping: Mutex<()>,
}

#[derive(Default)]
struct Progress {
    count: i64,
    /// The first engine key that is not counted.
    reached: Bytes,
    /// During a step: the changes from that key on, which its snapshot lacks.
    missed: Option<Vec<(Bytes, i64)>>,
}

impl TombstoneCount {
    /// Notes that a record has become a tombstone (1), or is none any more (-1). The key must still
    /// be locked.
    pub(super) fn change(&self, engine_key: &[u8], by: i64) {
        let mut progress = self.progress.lock();
        if *engine_key < progress.reached {
            progress.count += by;
        } else if let Some(missed) = &mut progress.missed {
            missed.push((Bytes::copy_from_slice(engine_key), by));
        }
    }

    /// Begins again, after records were deleted unread. Voids a step that is in progress.
    pub(super) fn restart(&self) {
        *self.progress.lock() = Progress::default();
    }
}

impl ObjectStore {
    /// Returns the number of deleted keys and items that still have a record. After an opening or a
    /// [purge](Self::purge) it is too low until [`count_tombstones`](Self::count_tombstones) has
    /// ended. It may be off by one for each damaged record. O(1).
    #[doc(hidden)]
    #[must_use]
    pub fn tombstone_count(&self) -> u64 {
        u64::try_from(self.tombstone_count.progress.lock().count).unwrap_or(0)
    }

    /// Counts about `limit` further tombstones. Returns whether more may follow. O(1) once all are
    /// counted.
    ///
    /// # Errors
    /// The engine's failure. The next call tries again.
    #[doc(hidden)]
    pub fn count_tombstones(&self, limit: usize) -> Result<bool> {
        let TombstoneCount { progress, stepping } = &self.tombstone_count;
        let _stepping = stepping.lock();
        if progress.lock().reached == OBJECTS_END[..] {
            return Ok(false);
        }

        // No write is in progress at this moment, so each change is in the snapshot or in `missed`.
        let (from, snapshot) = self.quiescent_snapshot(|| {
            let mut progress = progress.lock();
            progress.missed = Some(Vec::new());
            progress.reached.clone()
        });
        let counted = count_from(&snapshot, &from, limit);

        let mut progress = progress.lock();
        // `missed` is gone if the count was restarted meanwhile, and then this step is void.
        if let Some(missed) = progress.missed.take() {
            let (count, reached) = counted?;
            let missed = missed.iter().filter(|(key, _)| *key < reached);
            progress.count += count as i64 + missed.map(|(_, by)| by).sum::<i64>();
            progress.reached = reached;
        }
        Ok(progress.reached != OBJECTS_END[..])
    }
}

/// Counts entries of the index, and returns their number and the engine key after them.
fn count_from(store: &StoreSnapshot<'_>, from: &[u8], limit: usize) -> Result<(usize, Bytes)> {
    let keys = (Bound::Included(from), Bound::Excluded(&OBJECTS_END[..]));
    let mut count = 0;
    for entry in store.snapshot.range(&Family::TOMBSTONES, keys)? {
        count += 1;
        match entry {
            Ok((key, _)) if count >= limit => return Ok((count, after(&key))),
            Ok(_) | Err(Error::Corrupted { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok((count, Bytes::from_static(&OBJECTS_END)))
}
