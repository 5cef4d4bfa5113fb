//! The keyspaces with an unfinished restore. Each has a mark in the catalog, whose value is the
//! [incarnation](crate::base::keyspaces) that the restore writes. So a drop or a clear voids it.

use std::collections::BTreeMap;

use dynamokv_storage::Keyspace;
use parking_lot::Mutex;

use crate::base::keyspaces::Keyspaces;

/// The marked incarnation of each name.
#[derive(Default)]
pub(crate) struct Restores(Mutex<BTreeMap<String, u64>>);

impl Restores {
    /// Applies the value of a mark.
    pub(super) fn apply(&self, keyspace: &str, value: Option<&str>) {
        let mut marked = self.0.lock();
        match value.and_then(|value| value.parse().ok()) {
            Some(incarnation) => marked.insert(keyspace.to_owned(), incarnation),
            None => marked.remove(keyspace),
        };
    }

    /// Returns the names of the keyspaces.
    pub(crate) fn unfinished(&self, keyspaces: &Keyspaces) -> Vec<String> {
        let mut marked = self.0.lock().clone();
        marked.retain(|name, incarnation| {
            Keyspace::new(name)
                .is_ok_and(|named| keyspaces.present(&named).incarnation() == *incarnation)
        });
        marked.into_keys().collect()
    }
}
