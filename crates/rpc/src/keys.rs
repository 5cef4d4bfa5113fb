//! The request by which a node lists the keys that another replica has, and its response. A listing
//! for a client is merged from such pages.

use bytes::Bytes;
use dynamokv_ring::PartitionId;
use dynamokv_storage::{Keyspace, ObjectKey, StateHash};

/// An owner's request to another one for the keys of a partition, and of further partitions if they
/// fit into the page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyScan {
    /// The keyspace.
    pub keyspace: Keyspace,
    /// The partition.
    pub partition: PartitionId,
    /// Return keys after this one.
    pub after: Option<ObjectKey>,
    /// The greatest number of keys.
    pub limit: usize,
    /// Partitions with greater numbers, ascending, that the same page may include.
    pub further: Vec<PartitionId>,
    /// Only keys that start with these bytes.
    pub prefix: Bytes,
    /// Whether only the partition keys of items are wanted.
    pub partition_keys: bool,
}

/// The keys that an owner has of a partition, in key order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyStates {
    /// The keys. Deleted ones are included until the cluster setting `format-11` is on. An item
    /// with the sort key 0x00 only stands for its *partition key*, the key under which items are
    /// stored, and says that this may have live items.
    pub keys: Vec<KeyState>,
    /// Continue after this key, which is not before any of `keys`; `None` at the end of the
    /// partition.
    pub next: Option<ObjectKey>,
    /// How many of the [further partitions](KeyScan::further) the page includes. All but the last
    /// are complete; `next` refers to the last.
    pub further: usize,
}

/// An owner's copy of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyState {
    /// The key.
    pub key: ObjectKey,
    /// Hash of the state, equal on owners with equal copies.
    pub hash: StateHash,
    /// Whether the key has a value that a reader would get.
    pub live: bool,
}
