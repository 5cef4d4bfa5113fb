//! Keyspaces that are being dropped. The store writes nothing to them, so that their data stays
//! deleted while other nodes still have it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;

use super::ObjectStore;
use crate::objects::key::ObjectKey;
use crate::objects::keyspace::Keyspace;
use crate::{Error, Result};

/// The keyspaces, each with the number of its drop.
#[derive(Debug, Default)]
pub(super) struct DroppedKeyspaces {
    /// Whether there are any. Nearly always there are none, and writers look no further.
    exist: AtomicBool,
    numbers: RwLock<BTreeMap<Keyspace, u64>>,
}

impl DroppedKeyspaces {
    /// Must be called while the key is locked: then no write is in progress once a purge has
    /// stopped all writers.
    pub(super) fn check(&self, key: &ObjectKey) -> Result<()> {
        if !self.exist.load(Ordering::Acquire) {
            return Ok(());
        }
        match self.numbers.read().get(key.keyspace()) {
            Some(number) => Err(Error::KeyspaceDropped {
                keyspace: key.keyspace().clone(),
                number: *number,
            }),
            None => Ok(()),
        }
    }
}

impl ObjectStore {
    /// Refuses puts and joins to these keyspaces from now on ([`Error::KeyspaceDropped`]), and to
    /// no others. The numbers tell drops apart. Not durable: call it again after each opening.
    pub fn set_dropped_keyspaces(&self, numbers: BTreeMap<Keyspace, u64>) {
        let mut known = self.dropped.numbers.write();
        let exist = !numbers.is_empty();
        *known = numbers;
        self.dropped.exist.store(exist, Ordering::Release);
    }

    /// Returns the keyspaces to which puts and joins are refused, with the numbers of their drops.
    #[must_use]
    pub fn dropped_keyspaces(&self) -> BTreeMap<Keyspace, u64> {
        self.dropped.numbers.read().clone()
    }
}
