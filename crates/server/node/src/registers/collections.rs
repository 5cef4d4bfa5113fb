//! Caches the indexes of large Redis collections in linearizable keys, so that successive
//! *programs* (lists of Redis commands for one key) can share them. An index is used only for the
//! very bytes that it was made for, so nothing has to invalidate it.

use std::sync::Arc;

use dynamokv_redis_core::{Entry, SharedCollection};
use dynamokv_ring::Token;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

/// The indexes take at most the size of the record cache divided by this.
const CACHE_SHARES: usize = 8;
/// With few expected entries the cache has one shard, which has room for the largest value.
const EXPECTED: usize = 32;

/// The indexes by *token*, the hash of their key. Keys with the same token only replace each
/// other's index.
pub(super) struct Collections(Cache<Token, Arc<SharedCollection>, Memory>);

impl Collections {
    pub(super) fn new(cache_bytes: usize) -> Self {
        let bytes_max = (cache_bytes / CACHE_SHARES) as u64;
        Self(Cache::with_weighter(EXPECTED, bytes_max, Memory))
    }

    /// Returns the cached index of a value, or caches a new one. Returns `None` if the value is not
    /// worth an index.
    pub(super) fn share(&self, token: Token, entry: &Entry) -> Option<Arc<SharedCollection>> {
        if !SharedCollection::suits(entry) {
            return None;
        }
        let shared = Arc::new(match self.0.get(&token) {
            Some(known) if known.is_of(&entry.body) => return Some(known),
            Some(known) => known.followed_by(entry),
            None => SharedCollection::new(entry),
        });
        self.0.insert(token, Arc::clone(&shared));
        Some(shared)
    }

    pub(super) fn forget(&self, token: Token) {
        self.0.remove(&token);
    }
}

#[derive(Clone)]
struct Memory;

impl Weighter<Token, Arc<SharedCollection>> for Memory {
    fn weight(&self, _: &Token, shared: &Arc<SharedCollection>) -> u64 {
        shared.memory_bytes() as u64
    }
}
