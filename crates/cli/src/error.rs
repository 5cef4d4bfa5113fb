//! The errors of commands, with their exit codes and their advice to the user.

use std::borrow::Cow;
use std::error::Error as _;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use dynamokv::api::Reason;
use dynamokv_rpc::failure_in;
use serde::Serialize;
use tonic::{Code, Status};

/// Why a command failed. Each kind has its own exit code.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum Error {
    /// An option, an argument or a file is invalid: correct it.
    #[error("{0}")]
    Usage(String),
    /// The key or node does not exist.
    #[error("{0}")]
    NotFound(String),
    /// A degraded read has found no value. The key may exist.
    #[error("{0}")]
    NotSeen(String),
    /// Nothing was done: retry later, or through another node.
    #[error("{0}")]
    NotDone(String),
    /// The outcome is unknown: check it before retrying the command.
    #[error("{0}")]
    Unknown(String),
    /// The state of the key, the node or the cluster does not allow it. Nothing was done.
    #[error("{0}")]
    Refused(String),
    /// The change was not confirmed. Nothing was done.
    #[error("not confirmed; nothing was changed")]
    Unconfirmed,
    /// A node or this program failed.
    #[error("{0}")]
    Failed(String),
    /// An error with a better hint than others of its kind.
    #[error("{cause}")]
    WithHint {
        /// The error.
        cause: Box<Error>,
        /// What to do next.
        advice: Cow<'static, str>,
    },
    /// A data directory or snapshot has damaged data.
    #[error("{} is damaged", .0.display())]
    Damaged(PathBuf),
    /// Reading or writing a file or a stream failed.
    #[error("{what}: {error}")]
    Io {
        /// What was read or written.
        what: String,
        /// The error of the operating system.
        error: io::Error,
    },
}

/// The hint for a keyspace that does not exist.
pub(crate) const KEYSPACE_NAMES: &str = "`dynamokv keyspace list` shows the names";

/// The result of a command.
pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Returns whether a node has answered that the outcome of a change is unknown.
pub(crate) fn is_unconfirmed(status: &Status) -> bool {
    // A status with a source was made on this side, not sent by a node.
    status.code() == Code::Unknown && status.source().is_none()
}

/// Returns whether a node of another cluster has refused a call.
pub(crate) fn is_foreign(status: &Status) -> bool {
    failure_in(status).is_some_and(|failure| failure.reason == Reason::WrongCluster.name())
}

impl Error {
    /// Converts the status of a change. Only a refusal by the node proves that nothing was changed;
    /// after a lost connection or a timeout, the change may have been applied. `hint` says how to
    /// find out.
    pub(crate) fn of_change(what: &str, status: &Status, hint: &'static str) -> Self {
        if is_unconfirmed(status) {
            // The node says why.
            return Self::of_status(what, status).with_hint(hint);
        }
        let is_lost = match status.code() {
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown => true,
            // Made on this side, after the connection broke.
            Code::Internal => std::error::Error::source(status).is_some(),
            _ => false,
        };
        if !is_lost || is_foreign(status) {
            return Self::of_status(what, status);
        }
        let message = status.message();
        Self::Unknown(format!(
            "{what}: no response, so the change may have been applied: {message}"
        ))
        .with_hint(hint)
    }

    /// Converts the status of a request that changes nothing or can be retried.
    pub(crate) fn of_status(what: &str, status: &Status) -> Self {
        let message = || match status.source() {
            // The status comes from this side, not from a node.
            Some(_) => format!(
                "{what}: {}; the server there may not be a DynamoKV node",
                status.message()
            ),
            None => format!("{what}: {}", status.message()),
        };
        let is_unknown_keyspace =
            failure_in(status).is_some_and(|it| it.reason == Reason::KeyspaceUnknown.name());
        match status.code() {
            _ if is_unknown_keyspace => Self::Refused(message()).with_hint(KEYSPACE_NAMES),
            Code::InvalidArgument => Self::Usage(message()),
            Code::NotFound => Self::NotFound(message()),
            Code::FailedPrecondition | Code::AlreadyExists => Self::Refused(message()),
            Code::PermissionDenied | Code::Unauthenticated => Self::denied(message()),
            Code::Unknown if is_unconfirmed(status) => Self::Unknown(message()),
            Code::Unknown
            | Code::Unavailable
            | Code::ResourceExhausted
            | Code::DeadlineExceeded
            | Code::Cancelled
            | Code::Aborted => Self::NotDone(message()),
            Code::Unimplemented => Self::Failed(format!(
                "{what} does not support this request: it is a gateway, a standalone node, or has an older release"
            ))
            .with_hint("name a node of the cluster with --node; a --standalone node serves only \
                the gRPC service RawKV, so use `dynamokv serve --single` for a one-node cluster"),
            _ => Self::Failed(message()),
        }
    }

    /// A refusal for the lack of an identity or a role.
    pub(crate) fn denied(message: String) -> Self {
        Self::Refused(message).with_hint(
            "connect with the secret (--secret-file), or with a certificate (--tls-cert) or an \
             access token (--tls-ca and --token) that is still valid and allows this command; \
             `dynamokv certs client` and `dynamokv token create` issue new ones",
        )
    }

    /// Returns the same error with another hint.
    pub(crate) fn with_hint(self, advice: impl Into<Cow<'static, str>>) -> Self {
        let cause = Box::new(self);
        let advice = advice.into();
        Self::WithHint { cause, advice }
    }

    pub(crate) fn io(what: impl ToString) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Io {
            what: what.to_string(),
            error,
        }
    }

    /// Returns whether the reader of the output has closed it, as `head` does. That is not an
    /// error.
    pub(crate) fn is_closed_pipe(&self) -> bool {
        matches!(self, Self::Io { error, .. } if error.kind() == io::ErrorKind::BrokenPipe)
    }

    /// Returns whether nothing was done, but may be later.
    pub(crate) fn is_not_done(&self) -> bool {
        match self {
            Self::WithHint { cause, .. } => cause.is_not_done(),
            error => matches!(error, Self::NotDone(_)),
        }
    }

    fn code(&self) -> u8 {
        match self {
            Self::WithHint { cause, .. } => cause.code(),
            Self::Failed(_) | Self::Io { .. } => 1,
            Self::Damaged(_) => 1,
            Self::Usage(_) => 2,
            Self::NotFound(_) | Self::NotSeen(_) => 3,
            Self::NotDone(_) => 4,
            Self::Unknown(_) => 5,
            Self::Refused(_) => 6,
            Self::Unconfirmed => 7,
        }
    }

    /// The exit code. docs/reference/cli.md lists them.
    pub(crate) fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.code())
    }

    /// What to do next.
    pub(crate) fn advice(&self) -> &str {
        match self {
            Self::WithHint { advice, .. } => advice,
            Self::Usage(_) => {
                "correct the input; `dynamokv help COMMAND` shows options and examples"
            }
            Self::NotFound(_) => "`dynamokv keys` lists keys, `dynamokv members` lists nodes",
            Self::NotDone(_) | Self::NotSeen(_) => {
                "retry later, or use other nodes with --node; `dynamokv status --all` shows \
                 which nodes answer"
            }
            Self::Unknown(_) => {
                "read the key with `dynamokv get` or `dynamokv locate` before you retry"
            }
            Self::Refused(_) => "look for the reason with `dynamokv status` and `dynamokv ring`",
            Self::Unconfirmed => "confirm with --yes, or preview the change with --dry-run",
            Self::Failed(_) => "see the log of the node that the message names",
            Self::Damaged(_) => {
                "create the directory from a snapshot with `dynamokv restore`, or replace the node by an empty one with `dynamokv replace`"
            }
            Self::Io { .. } => "check the path and its permissions",
        }
    }

    /// Returns the name of the kind in JSON.
    fn kind(&self) -> &'static str {
        match self {
            Self::WithHint { cause, .. } => cause.kind(),
            Self::Usage(_) => "usage",
            Self::NotFound(_) | Self::NotSeen(_) => "not-found",
            Self::NotDone(_) => "not-done",
            Self::Unknown(_) => "unknown",
            Self::Refused(_) => "refused",
            Self::Unconfirmed => "unconfirmed",
            Self::Failed(_) => "failed",
            Self::Damaged(_) => "damaged",
            Self::Io { .. } => "io",
        }
    }

    /// The JSON shape that crates/cli/tests/output/json.md shows.
    pub(crate) fn shape(&self) -> impl Serialize {
        #[derive(Serialize)]
        struct Shape {
            error: Inner,
        }
        #[derive(Serialize)]
        struct Inner {
            kind: &'static str,
            exit_code: u8,
            message: String,
            advice: String,
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            degraded: bool,
        }
        Shape {
            error: Inner {
                kind: self.kind(),
                exit_code: self.code(),
                message: self.to_string(),
                advice: self.advice().to_owned(),
                degraded: matches!(self, Self::NotSeen(_)),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_without_response_has_an_unknown_outcome() {
        // The exit code of a query, and of a change.
        let table = [
            (Code::InvalidArgument, 2, 2),
            (Code::NotFound, 3, 3),
            (Code::ResourceExhausted, 4, 4),
            (Code::Unavailable, 4, 5),
            (Code::DeadlineExceeded, 4, 5),
            (Code::Cancelled, 4, 5),
            (Code::Unknown, 5, 5),
            (Code::FailedPrecondition, 6, 6),
            (Code::Unimplemented, 1, 1),
            (Code::Internal, 1, 1),
        ];
        for (code, query_exit, change_exit) in table {
            let status = Status::new(code, "words");
            let of_query = Error::of_status("n1", &status);
            let of_change = Error::of_change("n1", &status, "hint");
            assert_eq!(
                (of_query.code(), of_change.code()),
                (query_exit, change_exit),
                "{code}"
            );
            assert_eq!(of_change.advice() == "hint", change_exit == 5, "{code}");
        }
        let mut broken = Status::internal("words");
        broken.set_source(std::sync::Arc::new(io::Error::other("reset")));
        assert_eq!(Error::of_change("n1", &broken, "hint").code(), 5);
    }
}
