//! Garbage collection of the deleted keys in a node's gossiped state.
//!
//! Gossip sends only the keys that have changed (a *delta*), which cannot express that a key is
//! absent. So a deleted key stays as a tombstone: an empty value.
//!
//! When a node drops its tombstones, it gossips a *collection* under [`KEY_COLLECTED`]: the hashes
//! of the keys that it has kept. A peer deletes every key that is older than the collection and not
//! listed in it. The latest collection thus replaces all earlier tombstones, however long the peer
//! was away, and the state need not be sent again.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64;

use crate::own_keys::KEY_COLLECTED;
use crate::{NodeState, Versioned};

/// The keys that a node had at one version.
struct Collection<'a> {
    version: u64,
    /// The hashes of the keys, in hexadecimal.
    kept: BTreeSet<&'a str>,
}

impl<'a> Collection<'a> {
    fn of(entry: &'a Versioned) -> Self {
        Collection {
            version: entry.version,
            kept: entry.value.split(SEPARATOR).collect(),
        }
    }

    /// Returns whether the key was deleted. The collection says nothing about a newer entry.
    fn has_dropped(&self, key: &str, entry: &Versioned) -> bool {
        entry.version < self.version && !self.kept.contains(hash_of(key).as_str())
    }
}

impl NodeState {
    /// Drops the tombstones of this node's own state up to a version, if there are any. O(keys).
    pub(crate) fn collect(&mut self, upto: u64) {
        let is_due = |entry: &Versioned| entry.value.is_empty() && entry.version <= upto;
        if !self.kv.values().any(is_due) {
            return;
        }
        self.kv
            .retain(|key, entry| key != KEY_COLLECTED && !is_due(entry));

        let kept: Vec<String> = self.kv.keys().map(|key| hash_of(key)).collect();
        // The last separator keeps the value from being empty, which would be a tombstone.
        let value = kept.join(SEPARATOR) + SEPARATOR;
        self.version += 1;
        let version = self.version;
        self.kv
            .insert(KEY_COLLECTED.to_owned(), Versioned { value, version });
    }

    /// Drops the keys of a peer's state that its latest collection does not have. O(keys).
    pub(crate) fn drop_collected(&mut self) {
        if let Some(latest) = self.kv.get(KEY_COLLECTED).cloned() {
            let collection = Collection::of(&latest);
            self.kv
                .retain(|key, entry| !collection.has_dropped(key, entry));
        }
    }
}

fn hash_of(key: &str) -> String {
    format!("{:016x}", xxh3_64(key.as_bytes()))
}

const SEPARATOR: &str = ",";
/// Greatest size of a collection, in bytes.
pub(crate) const COLLECTION_BYTES_MAX: usize = crate::node::ITEMS_MAX * (16 + SEPARATOR.len());
