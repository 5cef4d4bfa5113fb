//! Frees the space of deleted data while the disk is full, and the memory of old write buffers.
//!
//! RocksDB flushes and compacts when enough is written. On a full disk nothing is, so deleted data
//! would stay in its log and tables. A compaction also writes its tables before it deletes the old
//! ones, so writes must stop while there is still enough free space for one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rocksdb::properties::{self, PropName};
use rocksdb::{ColumnFamily, DB, FlushOptions};

use super::setup::COMPACTION_BYTES_TARGET;
use crate::engine::free_space::FreeSpaceGuard;
use crate::engine::{Claim, Family};
use crate::{Error, Result};

/// Interval between two checks of the disk and of the write buffers.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Bytes of writes that may have replaced enough older values to be worth a compaction.
const WORTH_BYTES: u64 = 8 << 20;

/// Write buffers keep every overwritten value. Under few writes they would take hours to fill, and
/// far more memory than the data. So they are flushed once they have been this large for this long.
const LINGERING_BYTES: u64 = 8 << 20;
const LINGERING_MAX: Duration = Duration::from_secs(60);

/// A thread that ends when this handle is dropped, and with it all background work of the database.
pub(super) struct Reclaimer {
    work: Arc<Work>,
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

struct Work {
    db: Arc<DB>,
    families: Vec<Family>,
    free_space: Arc<FreeSpaceGuard>,
    /// Bytes written since the last compaction began. A delete counts as [`WORTH_BYTES`].
    written: AtomicU64,
}

impl Reclaimer {
    pub(super) fn start(
        db: Arc<DB>,
        families: Vec<Family>,
        free_space: Arc<FreeSpaceGuard>,
    ) -> Result<Self> {
        let work = Arc::new(Work {
            db,
            families,
            free_space,
            written: AtomicU64::new(0),
        });

        // The last process may have deleted data.
        if work.sizes(properties::LIVE_SST_FILES_SIZE).sum::<u64>() > 0 {
            work.written.store(WORTH_BYTES, Ordering::Relaxed);
        }

        let (stop, stopped) = mpsc::channel();
        let shared = Arc::clone(&work);
        let thread = std::thread::Builder::new().name("dynamokv-reclaim".into());
        let thread = thread.spawn(move || {
            let mut buffers = Lingering::default();
            while stopped.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
                shared.step();
                shared.flush_lingering(&mut buffers);
            }
        });
        let thread = thread.map_err(|error| Error::Thread {
            reason: error.to_string().into(),
        })?;

        Ok(Self {
            work,
            stop,
            thread: Some(thread),
        })
    }

    /// Notes a batch that was written. Its `claim`, the priority on a full disk, tells whether it
    /// deletes data.
    pub(super) fn note(&self, claim: Claim, bytes: usize) {
        let bytes = match claim {
            Claim::Meta => return,
            Claim::Deletion => WORTH_BYTES,
            Claim::Write | Claim::Tombstone | Claim::Preparation => bytes as u64,
        };
        let written = &self.work.written;
        if written.load(Ordering::Relaxed) < WORTH_BYTES {
            written.fetch_add(bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for Reclaimer {
    fn drop(&mut self) {
        // Fails only if the thread has ended.
        let _ = self.stop.send(());
        // Ends a compaction for which the thread waits.
        self.work.db.cancel_all_background_work(false);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Work {
    /// Tells the guard of the free space how much a flush and a compaction need. Compacts if the
    /// disk is full, and enough was written or deleted.
    fn step(&self) {
        let buffers: u64 = self.sizes(properties::CUR_SIZE_ALL_MEM_TABLES).sum();
        let tables: u64 = self.sizes(properties::LIVE_SST_FILES_SIZE).sum();
        let compaction = self
            .level_zero_merge_bytes()
            .max(2 * COMPACTION_BYTES_TARGET);
        let needed = buffers + tables.min(compaction);
        let guard = &self.free_space;
        guard.compaction_bytes.store(needed, Ordering::Relaxed);
        // A flush that finds no free space would stop all writes, also the deletes.
        // So the write buffers must fit, with an eighth of the disk's reserve to spare.
        if self.written.load(Ordering::Relaxed) >= WORTH_BYTES
            && guard.check_disk().is_err()
            && guard.free_bytes() > buffers.saturating_add(guard.bytes_min / 8)
        {
            self.compact();
        }
    }

    fn flush_lingering(&self, buffers: &mut Lingering) {
        let bytes = self.sizes(properties::CUR_SIZE_ACTIVE_MEM_TABLE).sum();
        if !buffers.is_due(bytes, Instant::now()) || self.free_space.check_disk().is_err() {
            return;
        }

        let handles: Vec<&ColumnFamily> = self.handles().collect();
        if let Err(error) = self.db.flush_cfs_opt(&handles, &FlushOptions::default()) {
            tracing::debug!(%error, "flush for memory failed");
        }
    }

    /// Returns the size of level 0 and of the level that it is merged into. The tables of level 0
    /// overlap, so one compaction may read all of both. O(tables).
    fn level_zero_merge_bytes(&self) -> u64 {
        let tables = self.db.live_files().unwrap_or_default();
        let of_family = |family: &Family| -> Option<u64> {
            let handle = self.db.cf_handle(family.as_str())?;
            let base = self
                .db
                .property_int_value_cf(handle, properties::BASE_LEVEL)
                .ok()??;

            let merged = tables.iter().filter(|table| {
                table.column_family_name == family.as_str() && table.level as u64 <= base
            });
            Some(merged.map(|table| table.size as u64).sum())
        };
        self.families.iter().filter_map(of_family).sum()
    }

    /// Frees space: the flush deletes the log, and the compactions delete the tables with deleted
    /// or replaced values.
    fn compact(&self) {
        self.written.store(0, Ordering::Relaxed);
        let handles: Vec<&ColumnFamily> = self.handles().collect();
        if let Err(error) = self.db.flush_cfs_opt(&handles, &FlushOptions::default()) {
            tracing::debug!(%error, "flush for free space failed");
            self.written.store(WORTH_BYTES, Ordering::Relaxed);
            return;
        }
        for handle in handles {
            self.db
                .compact_range_cf(handle, None::<&[u8]>, None::<&[u8]>);
        }
        let free_mib = self.free_space.free_bytes() >> 20;
        tracing::info!(free_mib, "compacted for free space");
    }

    fn handles(&self) -> impl Iterator<Item = &ColumnFamily> {
        let families = self.families.iter();
        families.filter_map(|family| self.db.cf_handle(family.as_str()))
    }

    /// A property of each family that has it.
    fn sizes(&self, property: &'static PropName) -> impl Iterator<Item = u64> {
        self.handles()
            .filter_map(move |handle| self.db.property_int_value_cf(handle, property).ok()?)
    }
}

/// Follows the size of the write buffers.
#[derive(Default)]
struct Lingering {
    bytes: u64,
    large_since: Option<Instant>,
}

impl Lingering {
    /// Notes the present size, and returns whether the buffers should be flushed.
    fn is_due(&mut self, bytes: u64, now: Instant) -> bool {
        let was_flushed = bytes < std::mem::replace(&mut self.bytes, bytes);
        if was_flushed || bytes < LINGERING_BYTES {
            self.large_since = None;
            return false;
        }

        self.large_since.get_or_insert(now);
        let due = self
            .large_since
            .take_if(|since| now - *since >= LINGERING_MAX);
        due.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_buffers_that_stay_large_without_a_flush_are_due() {
        let start = Instant::now();
        let due = |sizes_mib: [u64; 4]| {
            let mut buffers = Lingering::default();
            let mut looks = sizes_mib.into_iter().zip(0..);
            looks.position(|(mib, nth)| buffers.is_due(mib << 20, start + LINGERING_MAX / 2 * nth))
        };
        assert_eq!(due([1, 2, 3, 4]), None);
        assert_eq!(due([7, 8, 9, 9]), Some(3));
        assert_eq!(due([30, 60, 20, 50]), None);
    }
}
