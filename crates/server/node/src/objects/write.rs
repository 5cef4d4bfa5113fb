//! `WriteCall` is a checked write or delete of one key, as `parse` makes it from a request.

use std::time::Duration;

use dynamokv_api::Action;
use dynamokv_coordinator::PutRequest;

/// A write or a delete of one key.
#[derive(Debug)]
pub struct WriteCall {
    /// Key, value and options. A kind that brings no value has an empty one, since `None` deletes.
    pub request: PutRequest,
    /// How the write depends on the present values.
    pub kind: WriteKind,
    /// The version that a linearizable key must have; 0 if it must not exist.
    pub if_version: Option<u64>,
    /// Whether an earlier attempt may have been applied.
    pub repeated: bool,
    /// In a retry: the time since the first attempt was sent.
    pub age: Option<Duration>,
    /// See [`Attempt::deadline_ms`](dynamokv_api::Attempt::deadline_ms).
    pub deadline_ms: Option<u64>,
}

/// How a write depends on the present values of its key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // No public interface.
pub enum WriteKind {
    /// Replaces or deletes the values that its context covers, and needs no read.
    Plain,
    /// Replaces or deletes all values.
    Replace,
    /// Writes a value that expires when the present ones do.
    KeepTtl {
        /// Whether it replaces all values, or only those of its context.
        replaces: bool,
        /// Whether it has a ttl of its own for a key without a value.
        creates: bool,
    },
    /// Gives all values a new ttl.
    Touch,
    /// Ends the earlier write with the same idempotency key: returns its outcome if it was applied,
    /// and otherwise keeps it from being applied. Writes no value.
    Settle,
    /// Any other action that only a linearizable key can run. It is passed on unchanged.
    Function(Box<Action>),
}

impl WriteKind {
    /// The field of the request that asks for this kind.
    pub fn field(&self) -> &'static str {
        match self {
            Self::Plain => "value",
            Self::Replace => "replace",
            Self::KeepTtl { .. } => "keep_ttl",
            Self::Touch => "touch",
            Self::Settle => "settle",
            Self::Function(action) => action.name(),
        }
    }

    /// Returns whether the write replaces all values, whatever its context covers.
    pub fn replaces_all(&self) -> bool {
        match self {
            Self::Plain => false,
            Self::KeepTtl { replaces, .. } => *replaces,
            Self::Replace | Self::Touch | Self::Settle | Self::Function(_) => true,
        }
    }

    /// Returns whether the key keeps the bytes that it has.
    pub fn keeps_value(&self) -> bool {
        matches!(self, Self::Touch | Self::Settle)
    }
}
