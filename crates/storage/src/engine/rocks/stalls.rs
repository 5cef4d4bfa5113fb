//! Measures how long RocksDB delays writers, for the engine's statistics. `waiting::run` tells the
//! program that the thread blocks.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rocksdb::statistics::Ticker;

use super::setup::Setup;
use crate::waiting;

/// Time for which the common limit of all write buffers delays writers. RocksDB only counts delays
/// by single families.
#[derive(Default)]
pub(super) struct Stalls {
    micros: AtomicU64,
    /// One waiting writer counts for all.
    is_watched: AtomicBool,
}

impl Stalls {
    /// Runs a write. If the write buffers are full it waits for the disk, and its time is counted.
    pub(super) fn watch<R>(&self, setup: &Setup, mut write: impl FnMut() -> R) -> R {
        if !setup.write_buffers_are_full() {
            return write();
        }
        if self.is_watched.swap(true, Ordering::Relaxed) {
            return waiting::run(write);
        }

        let since = Instant::now();
        let before = counted_by_rocksdb(setup);
        let outcome = waiting::run(write);
        // `total` adds RocksDB's own count, so that part of the wait is left out here.
        let counted = counted_by_rocksdb(setup).saturating_sub(before);
        let more = since.elapsed().saturating_sub(counted).as_micros();
        self.micros.fetch_add(more as u64, Ordering::Relaxed);
        self.is_watched.store(false, Ordering::Relaxed);
        outcome
    }

    /// Total delay, whatever limit caused it.
    pub(super) fn total(&self, setup: &Setup) -> Duration {
        counted_by_rocksdb(setup) + Duration::from_micros(self.micros.load(Ordering::Relaxed))
    }
}

fn counted_by_rocksdb(setup: &Setup) -> Duration {
    Duration::from_micros(setup.database.get_ticker_count(Ticker::StallMicros))
}
