//! Finds the keys with the most requests: the Space-Saving sketch, on a sample of the requests. A
//! *period* is the time between two calls of `fade`.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use dynamokv_rpc::pb::RankedKey;
use parking_lot::Mutex;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// A key with more than one in so many requests is found.
const KEYS: usize = 64;
/// So many requests of a period are all taken. From then on, each doubling of their number halves the
/// sample, so a period has a few hundred samples at any load.
const TAKEN: u64 = 32;
/// A key that was sampled less often may have been met by chance.
const HITS_MIN: u32 = 3;
const PERIOD: u64 = 1 << 40;

#[derive(Debug, Default)]
pub(crate) struct Hottest {
    /// The number of the period times [`PERIOD`], plus the requests in this period. The first part
    /// makes each period hash other numbers, and so choose another sample.
    seen: AtomicU64,
    entries: Mutex<Vec<Entry>>,
}

#[derive(Debug, Default)]
struct Entry {
    hash: u64,
    /// Requests of this key, and of those that had the entry before.
    count: f64,
    /// Requests of this key alone.
    own: f64,
    hits: u32,
    keyspace: String,
    key: Vec<u8>,
}

impl Hottest {
    pub(crate) fn note(&self, keyspace: &str, key: &[u8]) {
        let seen = self.seen.fetch_add(1, Relaxed);
        // One in `weight` requests is sampled, and counts for that many.
        let weight = (seen % PERIOD / TAKEN + 1).next_power_of_two();
        // A hash chooses the sample. Taking every n-th request would miss keys of clients that
        // repeat a pattern.
        if xxh3_64(&seen.to_le_bytes()) & (weight - 1) == 0 {
            self.add(keyspace, key, weight as f64);
        }
    }

    fn add(&self, keyspace: &str, key: &[u8], weight: f64) {
        let hash = xxh3_64_with_seed(key, xxh3_64(keyspace.as_bytes()));
        let mut entries = self.entries.lock();
        entries.resize_with(KEYS, Entry::default);
        // Take the key's entry, or else the one with the lowest count. Positive floats have the
        // order of their bits, which are faster to compare.
        let rank = |entry: &&mut Entry| (entry.hash != hash, entry.count.to_bits());
        let Some(entry) = entries.iter_mut().min_by_key(rank) else {
            return;
        };
        if entry.hash != hash {
            entry.hash = hash;
            entry.own = 0.0;
            entry.hits = 0;
            keyspace.clone_into(&mut entry.keyspace);
            key.clone_into(&mut entry.key);
        }
        entry.count += weight;
        entry.own += weight;
        entry.hits = entry.hits.saturating_add(1);
    }

    /// Begins a period. Earlier requests keep this share of their weight.
    pub(crate) fn fade(&self, share: f64) {
        let last = self.seen.load(Relaxed) | (PERIOD - 1);
        self.seen.store(last.wrapping_add(1), Relaxed);
        for entry in self.entries.lock().iter_mut() {
            entry.count *= share;
            entry.own *= share;
        }
    }

    /// Returns the keys with their requests by the second, the hottest first.
    pub(crate) fn per(&self, seconds: f64) -> Vec<RankedKey> {
        let entries = self.entries.lock();
        let is_hot = |entry: &&Entry| entry.hits >= HITS_MIN && entry.own >= 1.0;
        let ranked = entries.iter().filter(is_hot).map(|entry| RankedKey {
            keyspace: entry.keyspace.clone(),
            key: Bytes::copy_from_slice(&entry.key),
            sort: Bytes::new(),
            amount: entry.own / seconds,
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_by(|one, other| other.amount.total_cmp(&one.amount));
        ranked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hot_keys_are_found_among_cold_ones_at_any_load_and_pattern() {
        for requests in [100_u64, 10_000, 200_000] {
            for every in [2, 4, 5, 8] {
                let hottest = Hottest::default();
                for number in 0..10 * requests {
                    if number % requests == 0 {
                        hottest.fade(1.0);
                    }
                    let key = if number % every == 0 { 0 } else { number };
                    hottest.note("carts", &key.to_le_bytes());
                }
                let found = hottest.per(10.0);
                let expected = (requests / every) as f64;
                assert_eq!((found.len(), &found[0].key[..]), (1, &[0; 8][..]));
                assert!((found[0].amount / expected - 1.0).abs() < 0.3, "{found:?}");
            }
        }
    }

    #[test]
    fn a_key_that_has_cooled_is_forgotten() {
        let hottest = Hottest::default();
        (0..10).for_each(|_| hottest.note("carts", b"ada"));
        assert_eq!(hottest.per(5.0)[0].amount, 2.0);
        hottest.fade(0.05);
        assert_eq!(hottest.per(5.0), []);
    }
}
