//! The failures of admin commands.

use tonic::{Code, Status};

/// Why an operator's request failed. It had no effect, unless the outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// A field is invalid; the message names it.
    #[error("{0}")]
    InvalidArgument(String),
    /// The state of the node or the cluster does not allow it.
    #[error("{0}")]
    Precondition(String),
    /// Temporarily impossible: try again later.
    #[error("{0}")]
    Unavailable(String),
    /// The node failed.
    #[error("{0}")]
    Failed(String),
    /// Too few members have confirmed the command in time. It may still take effect, so check
    /// before you retry it.
    #[error("{0}")]
    Unknown(String),
}

impl From<AdminError> for Status {
    fn from(error: AdminError) -> Self {
        let code = match error {
            AdminError::InvalidArgument(_) => Code::InvalidArgument,
            AdminError::Precondition(_) => Code::FailedPrecondition,
            AdminError::Unavailable(_) => Code::Unavailable,
            AdminError::Failed(_) => Code::Internal,
            AdminError::Unknown(_) => Code::Unknown,
        };
        dynamokv_proto::status(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_have_their_codes() {
        let table = [
            (
                AdminError::InvalidArgument as fn(_) -> _,
                Code::InvalidArgument,
            ),
            (AdminError::Precondition, Code::FailedPrecondition),
            (AdminError::Unavailable, Code::Unavailable),
            (AdminError::Failed, Code::Internal),
            (AdminError::Unknown, Code::Unknown),
        ];
        for (error, code) in table {
            let status = Status::from(error("why".to_owned()));
            assert_eq!((status.code(), status.message()), (code, "why"));
        }
    }
}
