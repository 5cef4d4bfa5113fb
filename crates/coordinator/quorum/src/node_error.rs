//! The error of a DynamoKV node.
//!
//! A new cause gets its name in `dynamokv-api` and travels as [`Error::Reported`], so that this
//! crate does not grow with the product.
//!
//! An *owner* is a replica of the key. To *settle* a write to a linearizable key is to get its
//! result, or the promise that it will never be applied.

use std::time::Duration;

use dynamokv_ring::NodeId;

use crate::error::{counted, list};
use crate::{Answer, ErrorKind, QuorumError, Refusal};

/// Returns the advice for a field that linearizable keyspaces do not support.
fn instead_of(field: &str) -> &'static str {
    match field {
        "item" | "items" | "range" => "keep items in a keyspace of another kind",
        _ => "leave it out",
    }
}

fn with_version(version: u64) -> String {
    match version {
        0 => "does not exist".to_owned(),
        _ => format!("exists with another version, {version}"),
    }
}

/// Why a DynamoKV node did not carry out a request, and whether it may have had an effect.
///
/// Other programs need only [`QuorumError`], which converts into this.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// See [`QuorumError::Quorum`].
    #[error("{}", QuorumError::Quorum { field, value: *value, limit: *limit })]
    Quorum {
        /// `r` or `w`.
        field: &'static str,
        /// The value in the request.
        value: usize,
        /// N.
        limit: usize,
    },
    /// See [`QuorumError::Timeout`].
    #[error("{}", QuorumError::Timeout { value: *value, limit: *limit })]
    Timeout {
        /// The value in the request.
        value: Duration,
        /// The greatest timeout allowed.
        limit: Duration,
    },
    /// A delete without a context would hide values that the client has not seen. Nothing was done;
    /// read the key and pass its context.
    #[error("context is empty, but a delete needs the context of a read; read the key first")]
    ContextRequired,
    /// The idempotency key was used for another write to the key. Nothing was done; use a new one
    /// for each write.
    #[error("idempotency_key was used for another write to this key; use a new one for each write")]
    IdempotencyKeyReused,
    /// The write was too late to begin: its timeout was over, or this process was paused. The
    /// client may have given up and retried it on another node. **Not applied**; send it again if
    /// it is still wanted.
    #[error(
        "not applied: the timeout was over before the write began, or this process was paused; send it again"
    )]
    TooLate,
    /// The write has arrived after its deadline, and could undo a later one. **Not applied**; if it
    /// is still wanted, send it again with a deadline by this clock.
    #[error(
        "not applied: deadline_ms has passed, the clock of the cluster is at {clock_ms}; send the write again with a later one"
    )]
    DeadlinePassed {
        /// The clock of the node, in milliseconds since the Unix epoch.
        clock_ms: u64,
    },
    /// See [`QuorumError::Unavailable`].
    #[error("{}", QuorumError::Unavailable { needed: *needed, reachable: *reachable, answers: answers.clone() })]
    Unavailable {
        /// W.
        needed: usize,
        /// Nodes that can take a copy.
        reachable: usize,
        /// The answers of the nodes.
        answers: Vec<Answer>,
    },
    /// See [`QuorumError::Unknown`]. Retry with the same idempotency key. Without one, the retry is
    /// a second write, and may become a sibling of the first.
    #[error("unknown: some replicas may have the write, but {} needed ({}); repeat it, with its idempotency key if it has one",
        counted(*needed, "copy is", "copies are"), list(.answers))]
    Unknown {
        /// W.
        needed: usize,
        /// The answers of the nodes.
        answers: Vec<Answer>,
    },
    /// See [`QuorumError::Unreadable`].
    #[error("{}", QuorumError::Unreadable { needed: *needed, answers: answers.clone() })]
    Unreadable {
        /// R.
        needed: usize,
        /// The answers of the nodes.
        answers: Vec<Answer>,
    },
    /// The wall clock of this node differs from those of the others, so it can neither tell whether
    /// a value has expired nor when one will. Nothing was done; ask another node.
    #[error(
        "this node's clock differs from those of the other members, so it cannot handle values that expire; ask another node"
    )]
    ClockDiffers,
    /// See [`QuorumError::Overloaded`].
    #[error("{}", QuorumError::Overloaded { limit: *limit })]
    Overloaded {
        /// The limit.
        limit: usize,
    },
    /// See [`QuorumError::NotMember`].
    #[error("{}", QuorumError::NotMember)]
    NotMember,
    /// The two nodes differ in what they know of the ring. Nothing was done; gossip, then retry.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The local store refused the operation or failed. Nothing was acknowledged.
    #[cfg(feature = "storage")]
    #[error(transparent)]
    Storage(#[from] dynamokv_storage::Error),
    /// The error of the replica that coordinated a forwarded request. This is also the form of each
    /// cause that has no variant of its own.
    #[error("{message} (reported by {node})")]
    Reported {
        /// The node that coordinated.
        node: NodeId,
        /// What the error means for the caller.
        kind: ErrorKind,
        /// Its message.
        message: String,
        /// The name of the cause; empty if it has none.
        reason: Box<str>,
        /// The limit that was exceeded.
        limit: Option<u64>,
    },
    /// The key has another version than the condition names. Nothing was done; read it again.
    #[error("not applied: the key {}", with_version(*.present))]
    VersionDiffers {
        /// Its version; 0 if it does not exist.
        present: u64,
    },
    /// The request has a field that linearizable keyspaces do not support. Nothing was done.
    #[error(
        "{field}: not possible in a linearizable keyspace; {}",
        instead_of(field)
    )]
    Linearizable {
        /// The field.
        field: &'static str,
    },
    /// Not all members have agreed on the new keyspace yet. Nothing was done; retry later.
    #[error("the keyspace is being created; `dynamokv keyspace list` shows what that waits for")]
    KeyspacePending,
    /// The cluster serves only keyspaces that were created. Nothing was done; correct the name.
    #[error(
        "keyspace: it was not created, or was dropped; correct the name, or run `dynamokv keyspace create NAME`"
    )]
    KeyspaceUnknown,
    /// This node does not know the keyspaces of the cluster yet. Nothing was done; ask another
    /// node.
    #[error("this node has no copy of the cluster's catalog yet; retry later or on another node")]
    NoCatalog,
    /// No majority of the owners of a linearizable key has voted. **Not applied**; retry later.
    #[error("not applied: a majority of the key's replicas must vote ({}); retry later", list(.answers))]
    NoMajority {
        /// The answers of the nodes.
        answers: Vec<Answer>,
    },
    /// A write to a linearizable key was interrupted. **Unknown**; retry or settle it.
    #[error(
        "unknown: the write was interrupted and may be applied; repeat it with its idempotency key, or settle it"
    )]
    Interrupted,
    /// The write would take the keyspace above a quota. Nothing was done; delete keys, or raise it.
    #[error(
        "not applied: the keyspace would exceed its quota `{quota}` of {limit}; delete keys, or \
         raise it with `dynamokv keyspace update`. Expired keys count until they are swept: for a \
         minute, or while a member is down"
    )]
    QuotaReached {
        /// `keys-max` or `bytes-max`.
        quota: &'static str,
        /// Its value.
        limit: u64,
    },
    /// The keyspace gets more requests than its quota allows. Nothing was done; back off and retry.
    #[error(
        "not applied: the keyspace exceeds its quota `requests-per-second` of {limit}; back off and retry"
    )]
    RateLimited {
        /// Requests a second, for all nodes together.
        limit: u64,
    },
    /// The value would outlive the `ttl-max` of its keyspace. Nothing was done; correct the
    /// request.
    #[error("ttl: values of this keyspace must expire within {limit_s} s, its `ttl-max`")]
    TtlTooLong {
        /// The longest ttl, in seconds.
        limit_s: u64,
    },
    /// The write would keep the value or the ttl of a key that has no value. Nothing was done.
    #[error("not applied: the key does not exist, or has expired; write it with a value and a ttl")]
    NotFound,
    /// A field does not suit the server or the keyspace. Nothing was done; correct the request.
    #[error("{field}: {rule}")]
    Malformed {
        /// The field.
        field: &'static str,
        /// What is wrong, and what to do.
        rule: &'static str,
    },
    /// The request has a field that ordinary keyspaces do not support. Nothing was done.
    #[error(
        "{field}: needs a linearizable keyspace; make one with `dynamokv keyspace create NAME --kind linearizable`"
    )]
    NeedsLinearizable {
        /// The field.
        field: &'static str,
    },
    /// The owner of the key has an earlier release. Nothing was done. Upgrade all members first.
    #[error(
        "not applied: a replica of the key does not know this kind of write; upgrade all members"
    )]
    FunctionUnknown,
    /// As [`NotFound`](Self::NotFound), for a linearizable key. It holds for all attempts.
    #[error("{}", Self::NotFound)]
    NoValue,
    /// The key has a value that cannot be incremented. Nothing was done; delete or replace it.
    #[error("not applied: the value is no decimal integer of 64 bits; delete or replace it")]
    NotANumber,
    /// An increment would take the number beyond a bound. Nothing was done.
    #[error(
        "not applied: the number is {present}, and adding {by} would end beyond the bound {bound}"
    )]
    OutOfBounds {
        /// The number that the key has.
        present: i64,
        /// The amount.
        by: i64,
        /// The lower bound for a negative amount, otherwise the upper one.
        bound: i64,
    },
    /// The write was settled first. **Not applied**; send it with a new idempotency key if it is
    /// still wanted.
    #[error("not applied: the write was settled, and will never be applied")]
    Settled,
    /// The key has forgotten writes as young as this one. **Unknown** for good; retry sooner, and
    /// use slots: idempotency keys of the form `@slot/NAME/NUMBER`.
    #[error(
        "unknown: the key no longer has the answers to writes of this age; retry sooner, and use slots for keys with many writes"
    )]
    Forgotten,
    /// By the clock the value has expired, but the time is in doubt. Nothing was done; retry later.
    #[error(
        "not applied: the value may have expired, but the time is in doubt after a long stop, a leap or a dispute of the clocks; retry later"
    )]
    ExpiryInDoubt,
}

impl From<QuorumError> for Error {
    fn from(error: QuorumError) -> Self {
        match error {
            QuorumError::Quorum {
                field,
                value,
                limit,
            } => Self::Quorum {
                field,
                value,
                limit,
            },
            QuorumError::Timeout { value, limit } => Self::Timeout { value, limit },
            QuorumError::Unavailable {
                needed,
                reachable,
                answers,
            } => Self::Unavailable {
                needed,
                reachable,
                answers,
            },
            QuorumError::Unknown { needed, answers } => Self::Unknown { needed, answers },
            QuorumError::Unreadable { needed, answers } => Self::Unreadable { needed, answers },
            QuorumError::Overloaded { limit } => Self::Overloaded { limit },
            QuorumError::NotMember => Self::NotMember,
        }
    }
}

impl Error {
    /// Returns the error of a node for a cause that has no name.
    pub fn unnamed(node: NodeId, kind: ErrorKind, message: impl Into<String>) -> Self {
        Self::Reported {
            node,
            kind,
            message: message.into(),
            reason: Box::default(),
            limit: None,
        }
    }

    /// What the error means for the caller.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Quorum { .. }
            | Self::Timeout { .. }
            | Self::ContextRequired
            | Self::NeedsLinearizable { .. }
            | Self::Linearizable { .. }
            | Self::TtlTooLong { .. }
            | Self::Malformed { .. }
            | Self::IdempotencyKeyReused => ErrorKind::Invalid,
            Self::TooLate
            | Self::DeadlinePassed { .. }
            | Self::Unavailable { .. }
            | Self::Unreadable { .. }
            | Self::ClockDiffers
            | Self::NotMember
            | Self::KeyspacePending
            | Self::NoCatalog
            | Self::FunctionUnknown
            | Self::ExpiryInDoubt
            | Self::NoMajority { .. }
            | Self::Refused(_) => ErrorKind::NotApplied,
            Self::NotFound
            | Self::NoValue
            | Self::NotANumber
            | Self::OutOfBounds { .. }
            | Self::Settled
            | Self::KeyspaceUnknown
            | Self::VersionDiffers { .. }
            | Self::QuotaReached { .. } => ErrorKind::Precondition,
            Self::Unknown { .. } | Self::Interrupted | Self::Forgotten => ErrorKind::Unknown,
            Self::Overloaded { .. } | Self::RateLimited { .. } => ErrorKind::Overloaded,
            #[cfg(feature = "storage")]
            Self::Storage(error) => storage_kind(error),
            Self::Reported { kind, .. } => *kind,
        }
    }

    /// The answers of the nodes, if they are the reason of the failure.
    pub fn answers(&self) -> &[Answer] {
        match self {
            Self::Unavailable { answers, .. }
            | Self::Unknown { answers, .. }
            | Self::NoMajority { answers }
            | Self::Unreadable { answers, .. } => answers,
            _ => &[],
        }
    }
}

#[cfg(feature = "storage")]
fn storage_kind(error: &dynamokv_storage::Error) -> ErrorKind {
    use dynamokv_storage::Error as E;
    match error {
        E::InvalidName { .. }
        | E::KeyLength { .. }
        | E::SortKeyLength { .. }
        | E::ValueLength { .. }
        | E::ContentTypeLength { .. } => ErrorKind::Invalid,
        E::TooManySiblings { .. }
        | E::SiblingsTooLarge { .. }
        | E::ContextTooLarge { .. }
        | E::KeyspaceDropped { .. } => ErrorKind::Precondition,
        E::DiskFull { .. } => ErrorKind::Overloaded,
        E::NotWritten { .. } | E::MemoryFull { .. } => ErrorKind::NotApplied,
        E::Unsynced { .. } => ErrorKind::Unknown,
        E::Damaged { .. } => ErrorKind::Damaged,
        _ => ErrorKind::Internal,
    }
}
