//! Remembers the keys whose damaged record a write has replaced. The new record may lack other
//! writes to the key, until the node has fetched them from the other replicas.
//!
//! The family `meta` has an entry for each of them, written in one batch with the new record.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use dynamokv_ring::{Token, TokenRange};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::ObjectStore;
use super::meta::{self, Owner};
use crate::Result;
use crate::engine::{Batch, Engine, Family};
use crate::objects::key::ObjectKey;

/// The keys of such records, until they are complete again.
pub(super) struct ReplacedDamage {
    keys: Mutex<BTreeMap<(Token, Bytes), ObjectKey>>,
    /// Whether there are any keys. It spares readers the lock.
    any: AtomicBool,
}

const ENTRY: &str = "replaced-damage/";

/// Returns the name of a key's meta entry. That of an item has a hash of its sort key too, since
/// all items of a partition key have one token.
fn entry(key: &ObjectKey) -> String {
    let token = key.token().0;
    match key.sort() {
        Some(sort) => format!("{ENTRY}{token:016x}-{:016x}", xxh3_64(sort)),
        None => format!("{ENTRY}{token:016x}"),
    }
}

/// Returns the key in the map: the token first, so that a range of tokens is one look-up.
fn place(key: &ObjectKey) -> (Token, Bytes) {
    (key.token(), key.sort().cloned().unwrap_or_default())
}

impl ReplacedDamage {
    pub(super) fn load(engine: &dyn Engine) -> Result<Self> {
        let first = meta::entry_key(Owner::Store, ENTRY);
        let range = (Bound::Included(first.as_ref()), Bound::Unbounded);
        let mut keys = BTreeMap::new();
        for found in engine.snapshot().range(&Family::META, range)? {
            let (name, value) = found?;
            if !name.starts_with(&first) {
                break;
            }
            let key = meta::open(&name, &value).and_then(|key| ObjectKey::decode(&key).ok());
            keys.extend(key.map(|key| (place(&key), key)));
        }
        Ok(Self {
            any: AtomicBool::new(!keys.is_empty()),
            keys: Mutex::new(keys),
        })
    }

    /// Notes the key in the batch that replaces its record.
    pub(super) fn add(&self, key: &ObjectKey, batch: &mut Batch) {
        meta::stage(batch, Owner::Store, &entry(key), &key.encode());
        self.keys.lock().insert(place(key), key.clone());
        self.any.store(true, Ordering::Release);
    }
}

impl ObjectStore {
    /// Returns whether the record of a key in `range` was damaged when a write replaced it, so that
    /// it may lack other writes. One atomic load if there is no such key.
    #[must_use]
    pub fn may_lack_writes(&self, range: TokenRange) -> bool {
        let replaced = &self.replaced_damage;
        replaced.any.load(Ordering::Acquire) && {
            let keys = replaced.keys.lock();
            let mut behind = keys.range((range.first, Bytes::new())..);
            let next = behind.next();
            next.is_some_and(|((token, _), _)| *token <= range.last)
        }
    }

    /// Returns all such keys. Join what other replicas have of them, and call
    /// [`mark_complete`](Self::mark_complete).
    #[must_use]
    pub fn incomplete_keys(&self) -> Vec<ObjectKey> {
        let replaced = &self.replaced_damage;
        if !replaced.any.load(Ordering::Acquire) {
            return Vec::new();
        }
        replaced.keys.lock().values().cloned().collect()
    }

    /// Records that the key lacks no writes any more.
    ///
    /// # Errors
    /// The engine's failure.
    pub fn mark_complete(&self, key: &ObjectKey) -> Result<()> {
        let mut batch = Batch::new();
        meta::stage_removal(&mut batch, Owner::Store, &entry(key));
        self.write(batch)?;
        let replaced = &self.replaced_damage;
        let mut keys = replaced.keys.lock();
        keys.remove(&place(key));
        replaced.any.store(!keys.is_empty(), Ordering::Release);
        Ok(())
    }
}
