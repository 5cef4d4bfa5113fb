//! Statuses of errors that only nodes have.

use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_proto::{failure_of, status_of};
use tonic::{Code, Status};

use crate::{AdminError, Error, pb};

/// Returns the failure for an invalid request.
pub(crate) fn invalid(error: impl ToString) -> pb::Failure {
    Failure::malformed(error.to_string()).into()
}

/// Returns the failure of a caller that lacks a role.
pub(crate) fn denied(reason: impl Into<String>) -> pb::Failure {
    Failure::new(ErrorKind::Denied, Reason::Denied, reason).into()
}

pub(crate) fn of_storage(error: dynamokv_storage::Error) -> Status {
    status_of(failure_of(&error.into()))
}

pub(crate) fn of_admin(error: &AdminError) -> Status {
    let code = match error {
        AdminError::InvalidArgument(_) => Code::InvalidArgument,
        AdminError::Precondition(_) => Code::FailedPrecondition,
        AdminError::Unavailable(_) => Code::Unavailable,
        AdminError::Failed(_) => Code::Internal,
        AdminError::Unknown(_) => Code::Unknown,
    };
    dynamokv_proto::status(code, error.to_string())
}

/// Returns the status of a message that could not be decoded.
pub(crate) fn of_message(error: &Error) -> Status {
    status_of(invalid(error))
}
