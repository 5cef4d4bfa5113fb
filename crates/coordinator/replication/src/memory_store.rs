//! A replica's `Store` in memory, which is not durable. It can list its keys and keep the record of
//! its ring, so it also serves a cluster whose members change.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::{Found, Key, Listing, Merge, Read, Store, StoreError};

const PAGE_ENTRIES: usize = 256;

/// A [`Store`] in memory. Clones share their values.
#[derive(Debug)]
pub struct MemoryStore<K, V> {
    values: Arc<RwLock<BTreeMap<K, V>>>,
    ring: Arc<RwLock<Option<Vec<u8>>>>,
}

impl<K: Key, V: Merge> MemoryStore<K, V> {
    /// Creates an empty store.
    pub fn new() -> Self {
        Self {
            values: Arc::default(),
            ring: Arc::default(),
        }
    }

    /// Returns a copy of all keys and values.
    pub fn to_map(&self) -> BTreeMap<K, V> {
        self.values.read().clone()
    }
}

impl<K: Key, V: Merge> Default for MemoryStore<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K, V> Clone for MemoryStore<K, V> {
    fn clone(&self) -> Self {
        Self {
            values: Arc::clone(&self.values),
            ring: Arc::clone(&self.ring),
        }
    }
}

impl<K: Key, V: Merge> Store for MemoryStore<K, V> {
    type Key = K;
    type Value = V;

    fn get(&self, reads: &[Read<&K>]) -> impl Iterator<Item = Result<Found<V>, StoreError>> {
        let values = self.values.read();
        reads
            .iter()
            .map(move |read| Ok(values.get(read.key).cloned().into()))
    }

    async fn merge(&self, changes: Vec<(K, V)>) -> Result<(), StoreError> {
        let mut values = self.values.write();
        for (key, value) in changes {
            match values.entry(key) {
                Entry::Occupied(mut own) => own.get_mut().merge(&value),
                Entry::Vacant(place) => drop(place.insert(value)),
            }
        }
        Ok(())
    }
}

impl<K: Key, V: Merge> Listing for MemoryStore<K, V> {
    async fn list(&self, after: Option<K>) -> Result<Vec<(K, V)>, StoreError> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let values = self.values.read();

        let page = values.range((start, Bound::Unbounded)).take(PAGE_ENTRIES);
        Ok(page
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect())
    }

    async fn load_ring(&self) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.ring.read().clone())
    }

    async fn save_ring(&self, record: Vec<u8>) -> Result<(), StoreError> {
        *self.ring.write() = Some(record);
        Ok(())
    }
}
