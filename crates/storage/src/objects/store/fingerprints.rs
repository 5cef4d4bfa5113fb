//! A table of *fingerprints*: eight bytes of the hash of each recently used state (the siblings of
//! a key). It is part of the record cache.
//!
//! A read asks the second replica only whether its state has a certain hash. This table answers
//! that for far more keys than the cache has records, so a read waits for one disk and not for two.
//!
//! Each key has one slot, which other keys may take over. The slot needs no copy of the key, since
//! the hash covers that too. Invariant: a key's slot never has the hash of an earlier state of it.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use xxhash_rust::xxh3::xxh3_64;

use crate::objects::hash::StateHash;

const CHUNK_SLOTS: usize = 8_192;
const CHUNK_BYTES: usize = CHUNK_SLOTS * size_of::<AtomicU64>();
const EMPTY: u64 = 0;

/// A direct-mapped cache. `put` needs the lock of the key, and `clear` the locks of all keys.
pub(super) struct Fingerprints {
    /// The slots, in chunks that are allocated at their first use.
    chunks: Box<[OnceLock<Box<[AtomicU64]>>]>,
    /// Bytes of records to pass over before the next look at the size of the cache, so that a store
    /// with little data needs no table. All slots are empty until this is 0.
    bytes_to_skip: AtomicUsize,
}

impl Fingerprints {
    pub(super) fn new(bytes_max: usize) -> Self {
        let chunks = (0..bytes_max / CHUNK_BYTES).map(|_| OnceLock::new());
        Self {
            chunks: chunks.collect(),
            bytes_to_skip: AtomicUsize::new(bytes_max),
        }
    }

    pub(super) fn matches(&self, engine_key: &[u8], hash: StateHash) -> bool {
        self.slot(engine_key)
            .is_some_and(|slot| slot.load(Ordering::Acquire) == fingerprint(hash))
    }

    /// Keeps a hash, once the records in the cache take more bytes than the table would.
    pub(super) fn put(
        &self,
        engine_key: &[u8],
        hash: StateHash,
        record_bytes: usize,
        cached_bytes: impl Fn() -> usize,
    ) {
        let skip = |left: usize| match left {
            0 => None,
            _ if left > record_bytes => Some(left - record_bytes),
            // The count has run out. Overwrites did not make the cache larger, so count again what
            // it still lacks of the table's size.
            _ => Some(self.bytes().saturating_sub(cached_bytes() + record_bytes)),
        };
        let skipped = self
            .bytes_to_skip
            .try_update(Ordering::Relaxed, Ordering::Relaxed, skip);

        // The update fails only if nothing is left to skip, and then the table is in use.
        if skipped.is_err()
            && let Some(index) = self.index(engine_key)
        {
            let empty = || (0..CHUNK_SLOTS).map(|_| AtomicU64::new(EMPTY)).collect();
            let chunk = self.chunks[index / CHUNK_SLOTS].get_or_init(empty);
            chunk[index % CHUNK_SLOTS].store(fingerprint(hash), Ordering::Release);
        }
    }

    pub(super) fn remove(&self, engine_key: &[u8]) {
        if let Some(slot) = self.slot(engine_key) {
            slot.store(EMPTY, Ordering::Release);
        }
    }

    /// Empties all slots. Repeated calls are O(1), since a membership change purges many ranges in
    /// a row.
    pub(super) fn clear(&self) {
        if self.bytes_to_skip.swap(self.bytes(), Ordering::Relaxed) > 0 {
            return;
        }

        for slot in self.chunks.iter().filter_map(OnceLock::get).flatten() {
            slot.store(EMPTY, Ordering::Release);
        }
    }

    fn bytes(&self) -> usize {
        self.chunks.len() * CHUNK_BYTES
    }

    fn slot(&self, engine_key: &[u8]) -> Option<&AtomicU64> {
        let index = self.index(engine_key)?;
        let chunk = self.chunks[index / CHUNK_SLOTS].get()?;
        Some(&chunk[index % CHUNK_SLOTS])
    }

    fn index(&self, engine_key: &[u8]) -> Option<usize> {
        (xxh3_64(engine_key) as usize).checked_rem(self.chunks.len() * CHUNK_SLOTS)
    }
}

fn fingerprint(hash: StateHash) -> u64 {
    (hash.0 as u64).max(EMPTY + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_allocated_for_much_data_and_not_for_many_writes() {
        let table = Fingerprints::new(CHUNK_BYTES);
        for (cached_bytes, is_kept) in [(1_000, false), (CHUNK_BYTES, true)] {
            for _ in 0..1_000 {
                table.put(b"key", StateHash(7), 1_000, || cached_bytes);
            }
            assert_eq!(table.matches(b"key", StateHash(7)), is_kept);
        }
    }
}
