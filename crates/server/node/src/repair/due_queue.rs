//! The queue of the tombstones whose next step of garbage collection is due soon, by due time.
//!
//! It is only in memory. What it lacks is found again in the store's index of tombstones.
//!
//! A tombstone is identified by the hash of its state. `tombstone_gc` takes the steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use dynamokv_storage::{ObjectKey, StateHash};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Memory from which on new tombstones are left out.
const BYTES_MAX: usize = 256 << 20;
/// Memory of an entry without its key.
const ENTRY_BYTES: usize = 128;

pub(crate) struct DueQueue {
    /// Time from a tombstone's arrival until the first look.
    ripe_after: Duration,
    bytes_max: usize,
    entries: Mutex<Entries>,
}

#[derive(Default)]
struct Entries {
    /// The keys are encoded, so that they keep no buffer of a request alive.
    by_time: BTreeMap<(Instant, StateHash), Box<[u8]>>,
    known: BTreeSet<StateHash>,
    bytes: usize,
    has_missed: bool,
}

impl Entries {
    fn insert(&mut self, key: &ObjectKey, hash: StateHash, at: Instant) {
        if self.known.insert(hash) {
            let key: Box<[u8]> = key.encode().as_ref().into();
            self.bytes += ENTRY_BYTES + key.len();
            self.by_time.insert((at, hash), key);
        }
    }
}

impl DueQueue {
    pub(crate) fn new(ripe_after: Duration) -> Self {
        Self {
            ripe_after,
            bytes_max: BYTES_MAX,
            entries: Mutex::default(),
        }
    }

    /// Lowers the limit of its memory.
    pub(crate) fn within(mut self, bytes_max: usize) -> Self {
        self.bytes_max = self.bytes_max.min(bytes_max);
        self
    }

    /// Adds a tombstone that was just written, if there is room.
    pub(crate) fn offer(&self, key: &ObjectKey, hash: StateHash) {
        let mut entries = self.entries.lock();
        if entries.bytes < self.bytes_max {
            entries.insert(key, hash, Instant::now() + self.ripe_after);
        } else {
            entries.has_missed = true;
        }
    }

    /// Adds a tombstone of unknown age. One that is there already keeps its time.
    pub(crate) fn add(&self, key: &ObjectKey, hash: StateHash) {
        self.put_back(key, hash, Instant::now() + self.ripe_after);
    }

    /// Sets the next look at a tombstone that was due.
    pub(crate) fn put_back(&self, key: &ObjectKey, hash: StateHash, at: Instant) {
        self.entries.lock().insert(key, hash, at);
    }

    /// Removes the first tombstone if it is due, and returns it with the time since when it is.
    pub(crate) fn take_due(&self, now: Instant) -> Option<(ObjectKey, StateHash, Instant)> {
        let mut entries = self.entries.lock();
        let first = entries.by_time.first_entry();
        let ((at, hash), key) = first.filter(|first| first.key().0 <= now)?.remove_entry();
        entries.known.remove(&hash);
        entries.bytes -= ENTRY_BYTES + key.len();
        drop(entries);
        Some((ObjectKey::decode(&Bytes::from(key)).ok()?, hash, at))
    }

    pub(crate) fn has_room(&self) -> bool {
        self.entries.lock().bytes < self.bytes_max
    }

    /// Returns whether a tombstone was left out since the last call.
    pub(crate) fn take_missed(&self) -> bool {
        std::mem::take(&mut self.entries.lock().has_missed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn a_tombstone_is_due_once_when_it_has_been_known_for_long_enough() {
        let due_queue = DueQueue::new(MINUTE);
        let key = ObjectKey::new("a", "k").unwrap();
        let due = || {
            due_queue
                .take_due(Instant::now())
                .map(|(_, hash, _)| hash.0)
        };
        due_queue.offer(&key, StateHash(2));
        tokio::time::advance(MINUTE / 2).await;
        due_queue.add(&key, StateHash(2));
        due_queue.offer(&key, StateHash(1));
        assert_eq!(due(), None);
        tokio::time::advance(MINUTE / 2).await;
        assert_eq!([due(), due()], [Some(2), None]);
        tokio::time::advance(MINUTE).await;
        assert_eq!([due(), due()], [Some(1), None]);
        assert_eq!(due_queue.entries.lock().bytes, 0);
    }

    #[test]
    fn a_full_due_queue_says_that_it_has_missed_a_tombstone() {
        let due_queue = DueQueue::new(Duration::ZERO);
        let key = ObjectKey::new("a", "k").unwrap();
        due_queue.entries.lock().bytes = BYTES_MAX;
        due_queue.offer(&key, StateHash(1));
        assert!(!due_queue.has_room() && due_queue.take_due(Instant::now()).is_none());
        assert!(due_queue.take_missed() && !due_queue.take_missed());
    }
}
