//! A store in memory.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::{Found, Key, Merge, Read, Store, StoreError};

/// A [`Store`] in memory. Clones share their values.
#[derive(Debug)]
pub struct MemoryStore<K, V>(Arc<RwLock<BTreeMap<K, V>>>);

impl<K: Key, V: Merge> MemoryStore<K, V> {
    /// Creates an empty store.
    pub fn new() -> Self {
        Self(Arc::default())
    }

    /// Returns a copy of all keys and values.
    pub fn to_map(&self) -> BTreeMap<K, V> {
        self.0.read().clone()
    }
}

impl<K: Key, V: Merge> Default for MemoryStore<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K, V> Clone for MemoryStore<K, V> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K: Key, V: Merge> Store for MemoryStore<K, V> {
    type Key = K;
    type Value = V;

    fn get(&self, reads: &[Read<&K>]) -> impl Iterator<Item = Result<Found<V>, StoreError>> {
        let values = self.0.read();
        reads
            .iter()
            .map(move |read| Ok(values.get(read.key).cloned().into()))
    }

    async fn merge(&self, changes: Vec<(K, V)>) -> Result<(), StoreError> {
        let mut values = self.0.write();
        for (key, value) in changes {
            match values.entry(key) {
                Entry::Occupied(mut own) => own.get_mut().merge(&value),
                Entry::Vacant(place) => drop(place.insert(value)),
            }
        }
        Ok(())
    }
}
