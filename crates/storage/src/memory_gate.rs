//! Lets the program refuse writes that add keys when memory is short. An engine may keep all its
//! keys in memory, so each new key takes some until it is deleted.

use std::sync::{Arc, OnceLock};

use crate::Result;

/// How a write adds to the keys of the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Growth {
    /// It stores a value under a key that has no record.
    NewKey,
    /// It adds a tombstone or a time of expiry to the store's index.
    IndexEntry,
}

/// Decides whether there is memory for a write. The store does not ask about writes that add no key
/// to the engine.
pub trait MemoryGate: Send + Sync + 'static {
    /// Admits a write whose key has `key_bytes`. The key may be locked, so this must be quick.
    ///
    /// # Errors
    /// [`Error::MemoryFull`](crate::Error::MemoryFull) to refuse the write.
    fn admit(&self, growth: Growth, key_bytes: usize) -> Result<()>;
}

/// The gate of a store, which admits everything until one is set.
#[derive(Default)]
pub(crate) struct OptionalGate(OnceLock<Arc<dyn MemoryGate>>);

impl OptionalGate {
    pub(crate) fn set(&self, gate: Arc<dyn MemoryGate>) {
        self.0.get_or_init(|| gate);
    }

    pub(crate) fn admit(&self, growth: Growth, key_bytes: usize) -> Result<()> {
        let gate = self.0.get();
        gate.map_or(Ok(()), |gate| gate.admit(growth, key_bytes))
    }
}
