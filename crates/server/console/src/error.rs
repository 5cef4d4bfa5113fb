//! The error of a request from the console to the nodes.

use dynamokv_rpc::operator::root_cause;
use tonic::{Code, Status};

/// Why a request to the nodes has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No node answers: start one, or try again later.
    #[error("{0}")]
    Unreachable(String),
    /// The caller has no identity, or not the role: use another certificate or token.
    #[error("{0}")]
    Denied(String),
    /// The request is invalid, or impossible now: correct it.
    #[error("{0}")]
    Refused(String),
    /// The server lacks the call, as a gateway does: name a node of the cluster.
    #[error("it does not support this request")]
    Unsupported,
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let message = status.message().to_owned();
        match status.code() {
            Code::Unauthenticated | Code::PermissionDenied => Self::Denied(message),
            Code::InvalidArgument | Code::FailedPrecondition => Self::Refused(message),
            Code::Unimplemented => Self::Unsupported,
            _ if std::error::Error::source(&status).is_some() => {
                Self::Unreachable(root_cause(&status))
            }
            _ => Self::Unreachable(message),
        }
    }
}
