//! Cache of recently used records, since a put reads before it writes. Records are cached as the
//! engine stores them and decoded at each use. This takes a third of the overhead of decoded
//! records, and decoding takes as long as copying them would.

use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use smallvec::SmallVec;

use crate::hash::StateHash;

/// A record as the engine stores it.
#[derive(Clone)]
pub(super) struct Cached {
    pub(super) record: Bytes,
    pub(super) hash: StateHash,
}

impl Cached {
    /// Registers need no hash, since they are compared by their ballots.
    pub(super) fn of_register(record: Bytes) -> Self {
        let hash = StateHash(0);
        Self { record, hash }
    }
}

/// `None` if the key is known to have no record.
pub(super) type Entry = Option<Cached>;

/// A cache with a limit in bytes. Insert a record only while holding the key's lock; otherwise a
/// reader could insert one that a writer has just replaced. Reading needs no lock.
pub(super) struct RecordCache(Option<Cache<EngineKey, Entry, Bulk>>);

/// Keys of up to 40 bytes in the default keyspace need no heap allocation, which saves a cache miss
/// for each comparison.
pub(super) type EngineKey = SmallVec<[u8; 56]>;

impl RecordCache {
    /// 0 bytes turn the cache off.
    pub(super) fn new(bytes_max: usize) -> Self {
        let records = bytes_max / RECORD_BYTES_USUAL;
        Self((bytes_max > 0).then(|| Cache::with_weighter(records, bytes_max as u64, Bulk)))
    }

    pub(super) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Unlike [`get`](Self::get), this does not count as a use.
    pub(super) fn contains(&self, engine_key: &[u8]) -> bool {
        let records = self.0.as_ref();
        records.is_some_and(|records| records.contains_key(engine_key))
    }

    pub(super) fn get(&self, engine_key: &[u8]) -> Option<Entry> {
        self.0.as_ref()?.get(engine_key)
    }

    pub(super) fn put(&self, engine_key: &[u8], record: Entry) {
        if let Some(records) = &self.0 {
            records.insert(SmallVec::from_slice(engine_key), record);
        }
    }

    pub(super) fn remove(&self, engine_key: &[u8]) {
        if let Some(records) = &self.0 {
            records.remove(engine_key);
        }
    }

    pub(super) fn clear(&self) {
        if let Some(records) = &self.0 {
            records.clear();
        }
    }
}

/// Weight of an entry in bytes.
#[derive(Clone)]
struct Bulk;

impl Weighter<EngineKey, Entry> for Bulk {
    fn weight(&self, engine_key: &EngineKey, entry: &Entry) -> u64 {
        let bytes = entry.as_ref().map_or(0, |cached| cached.record.len());
        let rounded_up = bytes / 8;
        (engine_key.len() + bytes + rounded_up + ENTRY_BYTES) as u64
    }
}

/// Measured overhead of an entry.
const ENTRY_BYTES: usize = 243;
/// Assumed size of a record, for the initial capacity.
const RECORD_BYTES_USUAL: usize = 1_024;
