//! Cache of recently used records, since a put reads before it writes. Records are cached as the
//! engine stores them and decoded at each use. This takes a third of the overhead of decoded
//! records, and decoding takes as long as copying them would.
//!
//! An *engine key* is the key of a record in the engine. A *fingerprint* is 8 bytes of the hash of
//! a record's state, which may stay after the record is evicted. A *register* is a linearizable
//! key.

use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use smallvec::SmallVec;

use super::fingerprints::Fingerprints;
use crate::objects::hash::StateHash;

/// A record as the engine stores it.
#[derive(Clone)]
pub(super) struct Cached {
    pub(super) record: Bytes,
    pub(super) hash: StateHash,
}

impl Cached {
    /// Registers need no hash, since they are compared by their ballots.
    const NO_HASH: StateHash = StateHash(0);

    pub(super) fn of_register(record: Bytes) -> Self {
        let hash = Self::NO_HASH;
        Self { record, hash }
    }
}

/// `None` if the key is known to have no record.
pub(super) type Entry = Option<Cached>;

/// A cache with a limit in bytes. Insert a record only while holding the key's lock; otherwise a
/// reader could insert one that a writer has just replaced. Reading needs no lock.
pub(super) struct RecordCache(Option<Parts>);

struct Parts {
    records: Cache<EngineKey, Cached, Bulk>,
    /// Absent keys are kept apart. Otherwise the first put of each key would count as a repeated
    /// use, and a bulk load would evict the records in use.
    absent: Cache<EngineKey, (), Bulk>,
    fingerprints: Fingerprints,
}

/// Keys of up to 40 bytes in the default keyspace need no heap allocation, which saves a cache miss
/// for each comparison.
pub(super) type EngineKey = SmallVec<u8, 56>;

impl RecordCache {
    /// 0 bytes turn the cache off.
    pub(super) fn new(bytes_max: usize) -> Self {
        let absent_bytes = (bytes_max / 16).min(ABSENT_BYTES_MAX);
        let fingerprint_bytes = bytes_max / 8;
        let record_bytes = bytes_max - absent_bytes - fingerprint_bytes;
        let records = record_bytes / RECORD_BYTES_USUAL;
        Self((bytes_max > 0).then(|| Parts {
            records: Cache::with_weighter(records, record_bytes as u64, Bulk),
            absent: Cache::with_weighter(absent_bytes / ENTRY_BYTES, absent_bytes as u64, Bulk),
            fingerprints: Fingerprints::new(fingerprint_bytes),
        }))
    }

    pub(super) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Returns whether the cache knows the key. Unlike [`get`](Self::get), this does not count as a
    /// use.
    pub(super) fn contains(&self, engine_key: &[u8]) -> bool {
        self.0.as_ref().is_some_and(|parts| {
            parts.records.contains_key(engine_key) || parts.absent.contains_key(engine_key)
        })
    }

    /// Returns `None` if the cache does not know the key, and `Some(None)` if it has no record.
    pub(super) fn get(&self, engine_key: &[u8]) -> Option<Entry> {
        let parts = self.0.as_ref()?;
        let record = parts.records.get(engine_key);
        (record.is_some() || parts.absent.get(engine_key).is_some()).then_some(record)
    }

    /// Returns whether the state is known to have `hash`, even if its record is evicted.
    pub(super) fn has_hash(&self, engine_key: &[u8], hash: StateHash) -> bool {
        self.0.as_ref().is_some_and(|parts| {
            parts.fingerprints.matches(engine_key, hash)
                || parts
                    .records
                    .get(engine_key)
                    .is_some_and(|it| it.hash == hash)
        })
    }

    /// Forgets what is known of an evicted record. This needs no lock.
    pub(super) fn remove_fingerprint(&self, engine_key: &[u8]) {
        if let Some(parts) = &self.0 {
            parts.fingerprints.remove(engine_key);
        }
    }

    pub(super) fn put(&self, engine_key: &[u8], entry: Entry) {
        let Some(parts) = &self.0 else {
            return;
        };

        let key = EngineKey::from(engine_key);
        match entry {
            Some(cached) => {
                if cached.hash != Cached::NO_HASH {
                    let bytes = cached.record.len();
                    let cached_bytes = || parts.records.weight() as usize;
                    parts
                        .fingerprints
                        .put(engine_key, cached.hash, bytes, cached_bytes);
                }
                parts.absent.remove(engine_key);
                parts.records.insert(key, cached);
            }
            None => parts.absent.insert(key, ()),
        }
    }

    pub(super) fn remove(&self, engine_key: &[u8]) {
        if let Some(parts) = &self.0 {
            parts.fingerprints.remove(engine_key);
            parts.absent.remove(engine_key);
            parts.records.remove(engine_key);
        }
    }

    pub(super) fn clear(&self) {
        if let Some(parts) = &self.0 {
            parts.fingerprints.clear();
            parts.absent.clear();
            parts.records.clear();
        }
    }
}

/// Weight of an entry in bytes.
#[derive(Clone)]
struct Bulk;

impl Weighter<EngineKey, Cached> for Bulk {
    fn weight(&self, engine_key: &EngineKey, cached: &Cached) -> u64 {
        // An eighth is added, since allocators round sizes up.
        let rounded_up = cached.record.len() / 8;
        (engine_key.len() + cached.record.len() + rounded_up + ENTRY_BYTES) as u64
    }
}

impl Weighter<EngineKey, ()> for Bulk {
    fn weight(&self, engine_key: &EngineKey, (): &()) -> u64 {
        (engine_key.len() + ENTRY_BYTES) as u64
    }
}

/// Room for about 30,000 absent keys.
const ABSENT_BYTES_MAX: usize = 8 << 20;
/// Measured overhead of an entry.
const ENTRY_BYTES: usize = 243;
/// Assumed size of a record, for the initial capacity.
const RECORD_BYTES_USUAL: usize = 1_024;
