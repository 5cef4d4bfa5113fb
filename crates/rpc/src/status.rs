//! Converts errors of the local store, and of messages that cannot be decoded, to gRPC statuses.
//! `dynamokv-proto` converts the errors that clients know too.

use dynamokv_api::Failure;
use dynamokv_proto::{failure_of, status_of};
use tonic::Status;

use crate::{Error, pb};

/// Returns the failure for an invalid request.
pub(crate) fn invalid(error: impl ToString) -> pb::Failure {
    Failure::malformed(error.to_string()).into()
}

pub(crate) fn of_storage(error: dynamokv_storage::Error) -> Status {
    status_of(failure_of(&error.into()))
}

/// Returns the status of a message that could not be decoded.
pub(crate) fn of_message(error: &Error) -> Status {
    status_of(invalid(error))
}
