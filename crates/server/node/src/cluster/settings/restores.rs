//! Tracks the keyspaces whose restore from a backup is unfinished.
//!
//! Each has a *mark*, a catalog entry whose value is the [incarnation](crate::base::keyspaces) that
//! the restore writes. An *incarnation* is one numbered life of a keyspace. A drop or a clear
//! begins the next one, and so voids the mark.

use std::collections::BTreeMap;

use dynamokv_storage::Keyspace;
use parking_lot::Mutex;

use crate::base::keyspaces::Keyspaces;

/// The marked incarnation of each name.
#[derive(Default)]
pub(crate) struct Restores(Mutex<BTreeMap<String, u64>>);

impl Restores {
    /// Applies a change of a mark in the catalog. `None` removes the mark.
    pub(super) fn apply(&self, keyspace: &str, value: Option<&str>) {
        let mut marked = self.0.lock();
        match value.and_then(|value| value.parse().ok()) {
            Some(incarnation) => marked.insert(keyspace.to_owned(), incarnation),
            None => marked.remove(keyspace),
        };
    }

    /// Returns the names of the keyspaces that are still in their marked incarnation.
    pub(crate) fn unfinished(&self, keyspaces: &Keyspaces) -> Vec<String> {
        let mut marked = self.0.lock().clone();
        marked.retain(|name, incarnation| {
            Keyspace::new(name)
                .is_ok_and(|named| keyspaces.present(&named).incarnation() == *incarnation)
        });
        marked.into_keys().collect()
    }
}
