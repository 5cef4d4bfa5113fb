//! The serializable form of an error. A node that has coordinated a forwarded write sends its error
//! back to the forwarding node in this form.

use dynamokv_ring::NodeId;
use serde::{Deserialize, Serialize};

use crate::write::forward::lack_of_space;
use crate::{Error, ErrorKind, Refusal};

/// An [`Error`] in a form that another node can read: its kind and its text, and whole only where
/// the sender of the write acts on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteError(Form);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Form {
    Refused(Refusal),
    DeadlinePassed {
        clock_ms: u64,
    },
    Reported {
        node: NodeId,
        kind: ErrorKind,
        message: String,
        /// Empty unless the node is full.
        reason: Box<str>,
    },
}

impl RemoteError {
    /// Converts an error that `node` has had.
    pub fn new(node: NodeId, error: Error) -> Self {
        Self(match error {
            Error::Refused(refusal) => Form::Refused(refusal),
            Error::DeadlinePassed { clock_ms } => Form::DeadlinePassed { clock_ms },
            error => Form::Reported {
                node,
                kind: error.kind(),
                message: error.to_string(),
                reason: lack_of_space(&error).unwrap_or_default().into(),
            },
        })
    }
}

impl From<RemoteError> for Error {
    fn from(RemoteError(form): RemoteError) -> Self {
        match form {
            Form::Refused(refusal) => Self::Refused(refusal),
            Form::DeadlinePassed { clock_ms } => Self::DeadlinePassed { clock_ms },
            Form::Reported {
                node,
                kind,
                message,
                reason,
            } => Self::Reported {
                node,
                kind,
                message,
                reason,
                limit: None,
            },
        }
    }
}
