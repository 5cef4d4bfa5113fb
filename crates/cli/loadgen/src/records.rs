//! Tracks which records exist in the store under load, and their last known causal contexts. Also
//! makes the values to write.
//!
//! As in YCSB, a *record* is a key with its value. Records are numbered from 0.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::plan::ValueSize;
use crate::rng::{PAYLOAD_STREAM, SeededRng};

/// The records of a store, while a run inserts more.
#[derive(Debug)]
pub(crate) struct Records {
    next: AtomicU64,
    /// All records below this number exist.
    count: AtomicU64,
    /// Records above `count` whose insertion has ended before that of an earlier one.
    out_of_order: Mutex<BTreeSet<u64>>,
}

impl Records {
    pub(crate) fn new(records: u64) -> Self {
        Self {
            next: AtomicU64::new(records),
            count: AtomicU64::new(records),
            out_of_order: Mutex::default(),
        }
    }

    /// Number of existing records without a gap.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    /// Returns the next record to insert.
    pub(crate) fn next(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    /// Records the end of an insertion. A failed one counts too: reads of it count as missing.
    pub(crate) fn inserted(&self, index: u64) {
        let mut out_of_order = self.out_of_order.lock();
        out_of_order.insert(index);
        let mut count = self.count.load(Ordering::Relaxed);
        while out_of_order.remove(&count) {
            count += 1;
        }
        self.count.store(count, Ordering::Release);
    }
}

/// The last known context of each record. Grows with the number of accessed records.
#[derive(Debug)]
pub(crate) struct ContextCache<C> {
    shards: Vec<Mutex<HashMap<u64, C>>>,
}

impl<C: Clone> ContextCache<C> {
    pub(crate) fn new() -> Self {
        Self {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
        }
    }

    pub(crate) fn get(&self, index: u64) -> Option<C> {
        self.shard(index)?.lock().get(&index).cloned()
    }

    pub(crate) fn store(&self, index: u64, context: C) {
        if let Some(shard) = self.shard(index) {
            shard.lock().insert(index, context);
        }
    }

    fn shard(&self, index: u64) -> Option<&Mutex<HashMap<u64, C>>> {
        self.shards.get(usize::try_from(index % SHARDS).ok()?)
    }
}

const SHARDS: u64 = 64;

/// Random bytes from which values are sliced: cheap, and not compressible.
#[derive(Debug, Clone)]
pub(crate) struct Payload {
    bytes: Bytes,
    size: ValueSize,
}

impl Payload {
    pub(crate) fn new(size: ValueSize, seed: u64) -> Self {
        let mut bytes = vec![0; size.max.saturating_add(PAYLOAD_SLACK)];
        SeededRng::new(seed, PAYLOAD_STREAM).fill(&mut bytes);
        Self {
            bytes: bytes.into(),
            size,
        }
    }

    pub(crate) fn draw(&self, rng: &mut SeededRng) -> Bytes {
        let span = self.size.max.saturating_sub(self.size.min) as u64 + 1;
        // Both are less than a length of type `usize`.
        let length = self.size.min + rng.below(span) as usize;
        let start = rng.below((self.bytes.len() - length) as u64 + 1) as usize;
        self.bytes.slice(start..start + length)
    }
}

/// Bytes beyond the largest value, so that values begin at different offsets and differ.
const PAYLOAD_SLACK: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn records_count_up_to_the_first_gap(order in Just((10..40_u64).collect::<Vec<_>>()).prop_shuffle()) {
            let records = Records::new(10);
            let mut done = BTreeSet::new();
            for index in order {
                records.inserted(index);
                done.insert(index);
                let gap = (10..).find(|index| !done.contains(index));
                prop_assert_eq!(Some(records.count()), gap);
            }
        }
    }
}
