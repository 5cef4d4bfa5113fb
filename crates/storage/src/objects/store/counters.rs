//! Statistics of a store. `Meters` has the atomic counters, and [`Counters`] is a copy of their
//! values.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counters of a store since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Reads of damaged records. A record counts each time that it is read.
    pub damaged_records: u64,
    /// Puts that were refused because of too many or too large siblings.
    pub siblings_refused: u64,
    /// Greatest number of siblings after a write.
    pub siblings_max: u64,
    /// Greatest number of context entries after a write.
    pub context_entries_max: u64,
    /// Issued epochs. The node takes one for its first put to a key, and again whenever it can no
    /// longer trust its counter of writes to that key, as after a crash.
    pub epochs_taken: u64,
}

#[derive(Default)]
pub(super) struct Meters {
    damaged_records: AtomicU64,
    siblings_refused: AtomicU64,
    siblings_max: AtomicU64,
    context_entries_max: AtomicU64,
    epochs_taken: AtomicU64,
}

impl Meters {
    pub(super) fn count_damaged(&self) {
        self.damaged_records.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_refused(&self) {
        self.siblings_refused.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_epoch(&self) {
        self.epochs_taken.fetch_add(1, Ordering::Relaxed);
    }

    /// Raises the maxima to the sizes of a state that is written.
    pub(super) fn see(&self, siblings: usize, context_entries: usize) {
        raise(&self.siblings_max, siblings as u64);
        raise(&self.context_entries_max, context_entries as u64);
    }

    pub(super) fn read(&self) -> Counters {
        Counters {
            damaged_records: self.damaged_records.load(Ordering::Relaxed),
            siblings_refused: self.siblings_refused.load(Ordering::Relaxed),
            siblings_max: self.siblings_max.load(Ordering::Relaxed),
            context_entries_max: self.context_entries_max.load(Ordering::Relaxed),
            epochs_taken: self.epochs_taken.load(Ordering::Relaxed),
        }
    }
}

/// Reads first, since the maximum seldom changes and a plain load does not take the cache line away
/// from other cores.
fn raise(maximum: &AtomicU64, seen: u64) {
    if maximum.load(Ordering::Relaxed) < seen {
        maximum.fetch_max(seen, Ordering::Relaxed);
    }
}
