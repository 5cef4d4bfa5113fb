//! The trait through which the load generator reaches the store that it measures, and the failures
//! that the store can report.

use std::fmt;
use std::future::Future;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A store. Clones share its connections.
pub trait Target: Clone + Send + Sync + 'static {
    /// The causal context of a key, passed to the next write; `()` for stores without contexts.
    type Context: Clone + Default + fmt::Debug + Send + Sync + 'static;

    /// Reads a key.
    fn read(&self, key: Bytes)
    -> impl Future<Output = Result<Seen<Self::Context>, Failure>> + Send;

    /// Writes a key and returns its new context.
    fn write(
        &self,
        key: Bytes,
        value: Bytes,
        context: Self::Context,
    ) -> impl Future<Output = Result<Self::Context, Failure>> + Send;

    /// Deletes a key and returns its new context.
    fn delete(
        &self,
        key: Bytes,
        context: Self::Context,
    ) -> impl Future<Output = Result<Self::Context, Failure>> + Send;
}

/// The result of a read.
#[derive(Debug, Clone, Default)]
pub struct Seen<C> {
    /// Number of concurrent values; 0 if the key does not exist.
    pub values: usize,
    /// The causal context.
    pub context: C,
}

/// A failed action.
#[derive(Debug, Clone)]
pub struct Failure {
    /// The kind of failure.
    pub kind: FailureKind,
    /// The error message of the store.
    pub message: String,
}

/// The kinds of failures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureKind {
    /// It had no effect.
    NotApplied,
    /// It may have been applied.
    Unknown,
    /// Refused because of overload; it had no effect.
    Overloaded,
    /// Refused for another reason.
    Refused,
    /// Any other failure.
    Other,
}

impl fmt::Display for FailureKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotApplied => "not applied",
            Self::Unknown => "unknown",
            Self::Overloaded => "overloaded",
            Self::Refused => "refused",
            Self::Other => "failed",
        })
    }
}
