//! The error of a client's call, and what it tells about the call's effect: the call was either not
//! applied, or its outcome is unknown.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{Failure, Reason};
use dynamokv_quorum::{Answer, ErrorKind};

use crate::unknown_outcome::Unresolved;

/// Why a call failed. [`outcome`](Error::outcome) tells whether it had an effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is invalid. Nothing was done: correct it.
    #[error("configuration: {field} {reason}")]
    Config {
        /// The field of [`ClientConfig`](crate::ClientConfig).
        field: &'static str,
        /// The rule that it breaks.
        reason: &'static str,
    },
    /// No seed returned the topology. Check the addresses, and retry once a node runs there and is
    /// a member.
    #[error("no seed node answered: {}", list(.reasons))]
    NoSeed {
        /// The last error of each seed, by address.
        reasons: Vec<(String, String)>,
    },
    /// The request is invalid. Nothing was done: correct it.
    #[error("{0}")]
    Invalid(Details),
    /// The key has too many or too large siblings, or too large a context. Nothing was done: read,
    /// merge, then write with the context of the read. [`Details::reason`] names other causes, such
    /// as a quota or a key that does not exist.
    #[error("{0}")]
    Precondition(Details),
    /// Too few replicas answered. Nothing was written or read: retry later.
    #[error("{0}")]
    NotApplied(Details),
    /// The write may be applied now or later, since some replicas may have it. Retry it by
    /// [`Client::repeat_of`](crate::Client::repeat_of). A write to a linearizable key can also be
    /// [settled](crate::Client::settle). An [addition](crate::Counter::add) allows neither.
    #[error("{0}")]
    Unknown(Details),
    /// The nodes are overloaded. Nothing was done: retry later, with backoff.
    #[error("{0}")]
    Overloaded(Details),
    /// All copies of the key are damaged, so its values are lost. Nothing was read. Put or delete
    /// the key, or restore a snapshot.
    #[error("{0}")]
    Damaged(Details),
    /// A node failed; see its log. Nothing was read.
    #[error("{0}")]
    Internal(Details),
    /// The node does not know the caller, or the caller lacks a role. Nothing was done: connect with
    /// a certificate or token that has the role.
    #[error("{0}")]
    Denied(Details),
    /// The key has another version than the write requires. Nothing was done: read it again.
    #[error("{}", dynamokv_quorum::Error::VersionDiffers { present: *.present })]
    VersionDiffers {
        /// Its version; 0 if it does not exist.
        present: u64,
    },
    /// One value was asked for, but the key has several. Merge them, or read with a
    /// [`Resolver`](crate::Resolver).
    #[error("the key has {count} concurrent values; merge `values`, or use a resolver")]
    Siblings {
        /// Their number, as far as the read has come.
        count: usize,
    },
    /// A value of the key is not the JSON of the caller's type, or has fields that a write of that
    /// type would lose. Nothing was written: read it with a type that fits, or replace it by
    /// `Json::overwrite`.
    #[error(
        "a value of the key is no `{expected}`: {reason}; read it with a type that fits, or \
         replace it by `Json::overwrite`"
    )]
    #[non_exhaustive]
    Undecodable {
        /// The name of the type.
        expected: &'static str,
        /// The error of the decoder.
        reason: String,
    },
}

/// Details of a failed call.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Details {
    /// The last error message, with the node that sent it.
    pub message: String,
    /// The answers of the replicas, if a node reported them.
    pub answers: Vec<Answer>,
    /// How often the request was sent.
    pub attempts: u32,
    /// The cause that a node named.
    pub reason: Reason,
    /// The limit that was exceeded, in the unit of the reason.
    pub limit: Option<u64>,
    /// With [`Reason::OutOfBounds`] for an increment: the number that it found.
    pub present_number: Option<i64>,
    /// Becomes [`Error::VersionDiffers`] in the calls that have a condition.
    pub(crate) present_version: Option<u64>,
    /// The clock of the cluster, for a gateway's caller whose deadline has passed.
    pub(crate) clock_ms: Option<u64>,
    /// What a retry of a write with an unknown outcome needs. Boxed, so that results stay small.
    pub(crate) unresolved: Option<Box<Unresolved>>,
}

/// The effect of a failed call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It was not applied, and will not be.
    NotApplied,
    /// It may be applied now or later.
    Unknown,
}

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// The effect of the call. A failed read is always `NotApplied`.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Unknown(_) => Outcome::Unknown,
            _ => Outcome::NotApplied,
        }
    }

    /// The kind of error, as nodes classify it.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Config { .. } | Self::Invalid(_) => ErrorKind::Invalid,
            Self::Precondition(_)
            | Self::VersionDiffers { .. }
            | Self::Siblings { .. }
            | Self::Undecodable { .. } => ErrorKind::Precondition,
            Self::NoSeed { .. } | Self::NotApplied(_) => ErrorKind::NotApplied,
            Self::Unknown(_) => ErrorKind::Unknown,
            Self::Overloaded(_) => ErrorKind::Overloaded,
            Self::Damaged(_) => ErrorKind::Damaged,
            Self::Internal(_) => ErrorKind::Internal,
            Self::Denied(_) => ErrorKind::Denied,
        }
    }

    /// The details; `None` if no request was sent.
    pub fn details(&self) -> Option<&Details> {
        match self {
            Self::Invalid(details)
            | Self::Precondition(details)
            | Self::NotApplied(details)
            | Self::Unknown(details)
            | Self::Overloaded(details)
            | Self::Damaged(details)
            | Self::Internal(details)
            | Self::Denied(details) => Some(details),
            Self::Config { .. }
            | Self::NoSeed { .. }
            | Self::VersionDiffers { .. }
            | Self::Siblings { .. }
            | Self::Undecodable { .. } => None,
        }
    }

    /// Returns whether the same call may succeed later.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::NotApplied(_) | Self::Unknown(_) | Self::Overloaded(_) | Self::Internal(_)
        )
    }

    /// Returns whether a linearizable key has refused all attempts of the write.
    pub(crate) fn is_final(&self) -> bool {
        Failure::from(self.clone()).is_final()
    }

    /// Returns the error of a call whose earlier requests have `done` something `count` times. It
    /// must not claim that nothing was done.
    pub(crate) fn after_part(self, count: u64, done: &str) -> Self {
        if count == 0 {
            return self;
        }

        let message = format!("{count} {done}, but not the rest: {self}");
        let failure = Failure::new(ErrorKind::Unknown, Reason::Other, message);
        let last = self.details();
        Self::Unknown(Details {
            unresolved: last.and_then(|last| last.unresolved.clone()),
            ..Details::of(failure, last.map_or(0, |last| last.attempts))
        })
    }

    pub(crate) fn of(kind: ErrorKind, details: Details) -> Self {
        match kind {
            ErrorKind::Invalid => Self::Invalid(details),
            ErrorKind::Precondition => Self::Precondition(details),
            ErrorKind::NotApplied => Self::NotApplied(details),
            ErrorKind::Unknown => Self::Unknown(details),
            ErrorKind::Overloaded => Self::Overloaded(details),
            ErrorKind::Damaged => Self::Damaged(details),
            ErrorKind::Denied => Self::Denied(details),
            _ => Self::Internal(details),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let mut failure = Self::new(error.kind(), Reason::Other, error.to_string());
        if let Some(details) = error.details() {
            failure.reason = details.reason;
            failure.limit = details.limit;
            failure.present_version = details.present_version;
            failure.present_number = details.present_number;
            failure.clock_ms = details.clock_ms;
            failure.answers.clone_from(&details.answers);
        } else if let Error::VersionDiffers { present } = error {
            failure.reason = Reason::VersionDiffers;
            failure.present_version = Some(present);
        }
        failure
    }
}

impl Details {
    /// The idempotency key of a write with an unknown outcome, also an automatic one.
    pub fn idempotency_key(&self) -> Option<&Bytes> {
        Some(&self.unresolved.as_ref()?.idempotency_key)
    }

    /// The time from the first attempt of that write until now; `None` if it is not known.
    pub fn age(&self) -> Option<Duration> {
        self.unresolved.as_ref()?.age.now()
    }

    /// Removes the cause of the last failure, which would claim that nothing was done.
    pub(crate) fn clear_cause(&mut self) {
        self.reason = Reason::Other;
        self.limit = None;
        self.present_version = None;
        self.present_number = None;
        self.clock_ms = None;
    }

    /// Says that a failure without effect has followed an attempt with an unknown outcome.
    pub(crate) fn note_earlier_attempt(&mut self) {
        let last = Failure::new(ErrorKind::NotApplied, self.reason, &self.message);
        self.message = last.of_retry().message;
        self.clear_cause();
    }

    pub(crate) fn of(failure: Failure, attempts: u32) -> Self {
        Self {
            message: failure.message,
            answers: failure.answers,
            attempts,
            reason: failure.reason,
            limit: failure.limit,
            present_version: failure.present_version,
            present_number: failure.present_number,
            clock_ms: failure.clock_ms,
            unresolved: None,
        }
    }
}

impl fmt::Display for Details {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match self.attempts {
            0 | 1 => Ok(()),
            attempts => write!(f, " (after {attempts} attempts)"),
        }
    }
}

fn list(reasons: &[(String, String)]) -> String {
    let shown: Vec<String> = reasons
        .iter()
        .map(|(address, reason)| format!("{address}: {reason}"))
        .collect();
    shown.join("; ")
}
