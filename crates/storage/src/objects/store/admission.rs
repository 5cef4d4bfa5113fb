//! Checks the memory limit before a write adds keys to the engine, which may keep all its keys in
//! memory. The program sets that limit with a [`MemoryGate`].
//!
//! A key has one entry in the engine for its record, and one more in the store's index if it is
//! deleted or has a value that expires. A *register* is a linearizable key.

use std::sync::Arc;

use super::ObjectStore;
use super::index::Indexed;
use super::read::Stored;
use crate::objects::value::State;
use crate::{Growth, MemoryGate, ObjectKey, Result};

impl ObjectStore {
    /// Makes puts and joins ask `gate` before they add keys to the engine. Only the first call has
    /// an effect.
    pub fn limit_memory(&self, gate: Arc<dyn MemoryGate>) {
        self.memory.set(gate);
    }

    /// Asks the memory gate for a register that has no record yet.
    ///
    /// # Errors
    /// [`Error::MemoryFull`](crate::Error::MemoryFull).
    pub fn admit_register(&self, key: &ObjectKey) -> Result<()> {
        let key_bytes = key.with_encoded(<[u8]>::len);
        self.memory.admit(Growth::NewKey, key_bytes)
    }

    /// Asks the memory gate before a key gets `state`, if that adds to the `before` entries that it
    /// has in the engine.
    pub(super) fn admit(
        &self,
        key: &ObjectKey,
        engine_key: &[u8],
        before: usize,
        state: &State,
    ) -> Result<()> {
        let after = Indexed::of(key, state);
        // The tombstone of a key without a record counts as an index entry, not as a new key.
        if before == 0 && !after.is_deleted {
            self.memory.admit(Growth::NewKey, engine_key.len())
        } else if before < entries(after) {
            self.memory.admit(Growth::IndexEntry, engine_key.len())
        } else {
            Ok(())
        }
    }
}

impl Stored {
    /// Returns how many keys of the engine belong to the record, whose index entries are given.
    pub(super) fn entries(&self, indexed: Indexed) -> usize {
        if self.exists() { entries(indexed) } else { 0 }
    }
}

fn entries(indexed: Indexed) -> usize {
    1 + usize::from(indexed.is_deleted) + usize::from(indexed.expires_ms.is_some())
}
