//! The responses of a [`Store`](crate::Store), independent of any wire protocol.

use bytes::Bytes;

use crate::crdt::Elements;
use crate::{Answer, DataType, Failure, HybridTime, NodeId, Watched};

/// The response to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Response {
    /// Of a read, or of a write that was applied.
    Values(Values),
    /// Of a range.
    Items(Items),
    /// Of a listing.
    Keys(Keys),
    /// Of the delete of a range, or of all data of a key.
    Deleted(Deleted),
    /// Of a request for a counter, set or map.
    Elements(Elements),
    /// Of a watch.
    Watched(Box<Watched>),
}

/// The values of a key that a read has found or a write has left.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Values {
    /// The concurrent values: none if the key does not exist, or if a write did not ask for them.
    pub values: Vec<Value>,
    /// The context for the next write of the key. Opaque.
    pub context: Bytes,
    /// Number of concurrent writes, including hidden deletes and equal values.
    pub siblings: u32,
    /// Whether there are more values: read them with the context as [`after`](crate::Get::after).
    pub more: bool,
    /// The version of a linearizable key; 0 if a read has not found it.
    pub version: Option<u64>,
    /// The answers of the replicas.
    pub answers: Vec<Answer>,
    /// The node that coordinated.
    pub coordinator: NodeId,
    /// Whether too few replicas have answered the read, so that fallbacks without a copy made up
    /// its quorum. The key may have later values. For a write: the same of the read before it.
    pub degraded: bool,
    /// Whether the last writer wins in the keyspace, so that a write also replaces unseen values.
    pub last_writer: bool,
    /// If the last writer wins: the clock of the cluster, for the
    /// [deadlines](crate::Attempt::deadline_ms) of later writes.
    pub clock_ms: Option<u64>,
    /// After a delete: the other data that the node has seen under the key. A
    /// [`DeleteKey`](crate::DeleteKey) deletes that too.
    pub remains: Vec<DataType>,
}

/// One of the concurrent values of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Value {
    /// The bytes written.
    pub bytes: Bytes,
    /// Media type, if the writer gave one.
    pub content_type: Option<String>,
    /// When the write was coordinated. Used to order siblings, not to choose between them.
    pub time: HybridTime,
    /// The write's dot in the version vector, for display.
    pub clock: String,
    /// When the value expires, in milliseconds since the Unix epoch; `None` if it does not.
    pub expires_ms: Option<u64>,
}

/// A page of items.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Items {
    /// The items in the order of the range. Empty only at the end, or if the time has run out.
    pub items: Vec<Item>,
    /// The `from` of the next page, or its `to` if the range is reversed; `None` at the end.
    pub next: Option<Bytes>,
    /// Whether items may be missing or out of date, as in [`Values::degraded`].
    pub degraded: bool,
}

/// An item with its values.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Item {
    /// The sort key.
    pub sort: Bytes,
    /// The concurrent values, at least one.
    pub values: Vec<Value>,
    /// The context for the next write of the item. Opaque.
    pub context: Bytes,
    /// Whether there are more values, as in [`Values::more`].
    pub more: bool,
}

/// A page of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Keys {
    /// The keys. Empty only at the end, or if the time has run out.
    pub keys: Vec<Bytes>,
    /// Start of the next page; `None` at the end. Opaque.
    pub cursor: Option<Bytes>,
    /// The types of each key, if the listing has [asked](crate::ListKeys::with_types); else empty.
    pub types: Vec<Vec<DataType>>,
}

/// How far the delete of a range or key has come.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deleted {
    /// Number of items that were deleted. For a key, its value and each element count too.
    pub count: u64,
    /// The `from` of the rest of the range; `None` if all of it is deleted.
    pub next: Option<Bytes>,
    /// Whether a read before the delete of a key was [degraded](Values::degraded).
    pub degraded: bool,
    /// The clock of the cluster, as in [`Values::clock_ms`].
    pub clock_ms: Option<u64>,
}

impl Values {
    /// Creates a response without values.
    pub fn new(context: Bytes, answers: Vec<Answer>, coordinator: NodeId) -> Self {
        Self {
            values: Vec::new(),
            context,
            siblings: 0,
            more: false,
            version: None,
            answers,
            coordinator,
            degraded: false,
            last_writer: false,
            clock_ms: None,
            remains: Vec::new(),
        }
    }
}

impl Value {
    /// Creates a value that has no media type and does not expire.
    pub fn new(bytes: Bytes, time: HybridTime, clock: String) -> Self {
        Self {
            bytes,
            content_type: None,
            time,
            clock,
            expires_ms: None,
        }
    }
}

impl Items {
    /// Creates a page.
    pub fn new(items: Vec<Item>, next: Option<Bytes>) -> Self {
        Self {
            items,
            next,
            degraded: false,
        }
    }
}

impl Item {
    /// Creates an item.
    pub fn new(sort: Bytes, values: Vec<Value>, context: Bytes, more: bool) -> Self {
        Self {
            sort,
            values,
            context,
            more,
        }
    }
}

impl Keys {
    /// Creates a page.
    pub fn new(keys: Vec<Bytes>, cursor: Option<Bytes>) -> Self {
        Self {
            keys,
            cursor,
            types: Vec::new(),
        }
    }
}

impl Deleted {
    /// Creates a response.
    pub fn new(count: u64, next: Option<Bytes>) -> Self {
        Self {
            count,
            next,
            degraded: false,
            clock_ms: None,
        }
    }
}

macro_rules! responses {
    ($($name:ident)*) => {$(
        impl From<$name> for Response {
            fn from(response: $name) -> Self {
                Self::$name(response)
            }
        }

        impl TryFrom<Response> for $name {
            type Error = Failure;

            fn try_from(response: Response) -> Result<Self, Failure> {
                match response {
                    Response::$name(response) => Ok(response),
                    _ => Err(Failure::mismatch()),
                }
            }
        }
    )*};
}

responses!(Values Items Keys Deleted Elements);
