//! The data that callers pass to gets, puts and deletes, and get back from them: contexts, values
//! to write, and the results of reads and writes.

use bytes::Bytes;
use dynamokv_api::versions::version_in;
use dynamokv_api::{DataType, Value, Values};
use dynamokv_quorum::Answer;
use dynamokv_ring::NodeId;

use crate::{Error, Result};

/// The causal context of a read or a write. Opaque, valid for its key only; it can be stored and
/// sent as bytes.
///
/// A write with a context replaces the values that the context covers, and is concurrent with all
/// others. For a linearizable key it is a condition: the key must not have changed since.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Context {
    bytes: Bytes,
    is_unconditional: bool,
}

impl Context {
    /// Creates an empty context. A write with it is concurrent with every other write.
    pub fn new() -> Self {
        Self::default()
    }

    /// Restores a context from its bytes. A damaged context, or that of another key, is refused
    /// when it is used.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Self {
        Self {
            bytes: bytes.into(),
            is_unconditional: false,
        }
    }

    /// Its bytes.
    pub fn as_bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns whether the context covers nothing.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns a context with which a write replaces a linearizable key whatever its version, as
    /// [`put`](crate::Client::put) does. Its bytes stay the same.
    #[must_use]
    pub fn unconditional(self) -> Self {
        Self {
            is_unconditional: true,
            ..self
        }
    }

    /// Returns the version that a write with this context requires; `None` unless the context is
    /// that of a linearizable key.
    pub(crate) fn condition(&self, keyspace: &str, key: &[u8]) -> Option<u64> {
        if self.is_unconditional || self.is_empty() {
            return None;
        }
        version_in(&self.bytes, keyspace, key)
    }
}

/// A value to write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewValue {
    /// The bytes, at most 4 MiB unless the nodes are configured otherwise. May be empty.
    pub bytes: Bytes,
    /// Media type, stored with the value.
    pub content_type: Option<String>,
}

impl NewValue {
    /// A value without a media type.
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        Self {
            bytes: bytes.into(),
            content_type: None,
        }
    }

    /// The same value with a media type.
    #[must_use]
    pub fn with_content_type(self, content_type: impl Into<String>) -> Self {
        Self {
            content_type: Some(content_type.into()),
            ..self
        }
    }
}

impl From<Value> for NewValue {
    fn from(value: Value) -> Self {
        Self {
            bytes: value.bytes,
            content_type: value.content_type,
        }
    }
}

macro_rules! new_value_from {
    ($($bytes:ty),*) => {$(
        impl From<$bytes> for NewValue {
            fn from(bytes: $bytes) -> Self {
                Self::new(bytes)
            }
        }
    )*};
}

new_value_from!(Bytes, Vec<u8>, String, &'static str, &'static [u8]);

/// The result of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Versions {
    /// The concurrent values: none if the key does not exist, several until a write merges them. A
    /// [`Resolver`](crate::Resolver) reduces them to one.
    pub values: Vec<Value>,
    /// The context of the read. It covers all values, even if a resolver merged them.
    pub context: Context,
    /// Whether there are more values, which the context does not cover. A read ends when its values
    /// reach [`ClientConfig::message_bytes_max`](crate::ClientConfig::message_bytes_max). Continue
    /// with [`Client::get_after`](crate::Client::get_after), or write a merged value first.
    pub more: bool,
    /// The number of concurrent writes, including hidden deletes and equal values.
    pub siblings: u32,
    /// The answers of the replicas.
    pub answers: Vec<Answer>,
    /// The coordinator.
    pub coordinator: NodeId,
    /// How often the request was sent, including hedges.
    pub attempts: u32,
    /// In a linearizable keyspace: the version of the key, or 0 if it does not exist.
    pub version: Option<u64>,
    /// Whether too few replicas have answered, so that fallbacks without a copy made up the quorum.
    /// The key may have later values.
    pub degraded: bool,
    /// Whether the last writer wins in the keyspace, so that a write also replaces unseen values.
    pub(crate) last_writer: bool,
}

impl Versions {
    pub(crate) fn new(read: Values, attempts: u32) -> Self {
        Self {
            values: read.values,
            context: Context::from_bytes(read.context),
            more: read.more,
            version: read.version,
            siblings: read.siblings,
            answers: read.answers,
            coordinator: read.coordinator,
            degraded: read.degraded,
            last_writer: read.last_writer,
            attempts,
        }
    }

    /// Returns the only value; `None` if the key does not exist.
    ///
    /// # Errors
    /// [`Error::Siblings`] if there are several.
    pub fn value(&self) -> Result<Option<&Value>> {
        match self.values.len() + usize::from(self.more) {
            0 | 1 => Ok(self.values.first()),
            count => Err(Error::Siblings { count }),
        }
    }

    /// Returns whether the key does not exist.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.values.iter().map(|value| value.bytes.len()).sum()
    }

    /// Appends the next page.
    pub(crate) fn append(&mut self, page: Self) {
        self.values.extend(page.values);
        self.siblings = self.siblings.saturating_add(page.siblings);
        self.attempts += page.attempts;
        self.degraded |= page.degraded;
        self.last_writer |= page.last_writer;
        self.context = page.context;
        self.more = page.more;
        self.answers = page.answers;
        self.coordinator = page.coordinator;
    }
}

/// The context of all values of a key, without the values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Seen {
    /// A write with this context replaces all values.
    pub context: Context,
    /// The number of values.
    pub values: usize,
    /// The number of those that expire.
    pub expiring: usize,
    /// Whether the read was [degraded](Versions::degraded), so that the key may have other values.
    pub degraded: bool,
    /// Whether the last writer wins in the keyspace, so that a write also replaces unseen values.
    pub(crate) last_writer: bool,
    pub(crate) is_linearizable: bool,
}

/// The result of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// Covers the context of the write and the write itself: pass it to the next one.
    pub context: Context,
    /// The answers when the write was acknowledged.
    pub answers: Vec<Answer>,
    /// The coordinator.
    pub coordinator: NodeId,
    /// How often the request was sent.
    pub attempts: u32,
    /// In a linearizable keyspace: the version that the write made. Versions of a key only grow.
    pub version: Option<u64>,
    /// Whether the read before the write was [degraded](Versions::degraded) or has failed. Values
    /// that it has not seen stay, unless the last writer wins.
    pub degraded: bool,
    /// After a delete: the other data that the node has seen under the key.
    /// [`delete_all`](crate::Client::delete_all) deletes that too.
    pub remains: Vec<DataType>,
}

impl Written {
    pub(crate) fn after_read(self, degraded: bool) -> Self {
        Self { degraded, ..self }
    }
}
