//! Pages of items and of keys, and the requests for them.

use bytes::Bytes;
use dynamokv_coordinator::Options;
use dynamokv_storage::{ItemRange, Keyspace, ObjectKey, State};

/// A client's request for items.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ItemsRequest {
    /// The partition key.
    pub key: ObjectKey,
    /// Which items.
    pub range: ItemRange,
    /// The greatest number of items.
    pub limit: usize,
    /// R, the mode and the longest wait.
    pub options: Options,
}

/// Items that have a value, in the order of the requested range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ItemPage {
    /// The items.
    pub items: Vec<(ObjectKey, State)>,
    /// The rest of the range; `None` at the end.
    pub rest: Option<ItemRange>,
}

/// A client's request for the keys of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeysRequest {
    /// The keyspace.
    pub keyspace: Keyspace,
    /// Only keys that start with these bytes.
    pub prefix: Bytes,
    /// Return keys after this one, in token order.
    pub after: Option<ObjectKey>,
    /// About how many keys to return.
    pub limit: usize,
}

/// Existing keys, in token order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyPage {
    /// The keys.
    pub keys: Vec<ObjectKey>,
    /// Continue after this key; `None` at the end.
    pub next: Option<ObjectKey>,
}
