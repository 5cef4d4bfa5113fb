//! The settings and limits of an object store.

use crate::engine::sync::{Durability, SyncMode};

/// Options of an [`ObjectStore`](crate::ObjectStore).
///
/// ```
/// use dynamokv_storage::{Durability, StoreOptions};
///
/// let options = StoreOptions { durability: Durability::Os, ..StoreOptions::new(1, 42) };
/// # assert_eq!(options.sibling_limit_hard, 1_000);
/// ```
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// Id of the node. A store belongs to one node.
    pub node: u64,
    /// What an acknowledged write survives. Default [`Durability::Sync`].
    pub durability: Durability,
    /// What runs the syncs. Default [`SyncMode::Thread`].
    pub sync_mode: SyncMode,
    /// Number of siblings of a key from which on a put logs a warning. Default 50.
    pub sibling_limit_soft: usize,
    /// Greatest number of siblings of a key. A put that would exceed it is refused. Default 1,000.
    pub sibling_limit_hard: usize,
    /// Greatest total size of a key's siblings in bytes. A put that exceeds it and does not reduce
    /// the size is refused. Never less than `value_bytes_max`. Default 16 MiB.
    pub sibling_bytes_max: usize,
    /// Greatest number of entries in a key's causal context. A put that would add entries beyond it
    /// is refused. Default 10,000.
    pub context_entries_max: usize,
    /// Greatest size of a value's body in bytes. Default 4 MiB.
    pub value_bytes_max: usize,
    /// Memory for recently used records in bytes, in addition to the engine's own caches. Default
    /// 0, which turns the cache off.
    pub cache_bytes: usize,
    /// Random seed for epochs, which make the ids of this node's writes unique. It must differ
    /// between openings of a restored copy, so take it from the operating system in production.
    pub random_seed: u64,
}

impl StoreOptions {
    /// The defaults for this node and seed.
    #[must_use]
    pub fn new(node: u64, random_seed: u64) -> Self {
        Self {
            node,
            durability: Durability::default(),
            sync_mode: SyncMode::default(),
            sibling_limit_soft: 50,
            sibling_limit_hard: 1_000,
            sibling_bytes_max: 16 << 20,
            context_entries_max: 10_000,
            value_bytes_max: 4 << 20,
            cache_bytes: 0,
            random_seed,
        }
    }
}
