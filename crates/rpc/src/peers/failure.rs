//! Maps a failed call to another node to what is known of its request: never sent (`Unreachable`),
//! perhaps applied (`Lost`), or failed at the peer (`Failed`).

use std::error::Error;

use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_coordinator::ReplicaError;
use tonic::{Code, ConnectError, Status};

use crate::envelope::is_wrong_node;
use crate::failure_in;

pub(super) fn unreachable(reason: String) -> ReplicaError {
    ReplicaError::Unreachable(reason)
}

pub(super) fn lost(reason: String) -> ReplicaError {
    ReplicaError::Lost(reason)
}

/// Returns the text of an error without the words for its kind, for an error of another kind.
pub(super) fn cause(error: ReplicaError) -> String {
    match error {
        ReplicaError::Unreachable(reason) | ReplicaError::Lost(reason) => reason,
        error => error.to_string(),
    }
}

/// Converts the status of a failed call. One with a source comes from the transport of this node:
/// the request was never sent if there was no connection, and may be applied otherwise. One without
/// a source comes from the peer; the codes below are those that its services return before they
/// change anything.
pub(super) fn replica_error(status: &Status) -> ReplicaError {
    let words = describe(status);
    if status.source().is_some() {
        return if never_connected(status) {
            unreachable(words)
        } else {
            lost(words)
        };
    }
    if is_wrong_node(status) {
        return unreachable(words);
    }
    match status.code() {
        Code::InvalidArgument
        | Code::OutOfRange
        | Code::ResourceExhausted
        | Code::Unimplemented
        | Code::PermissionDenied
        | Code::Unauthenticated => ReplicaError::Failed(words),
        _ if is_too_late(status) => ReplicaError::Failed(words),
        _ => lost(words),
    }
}

/// Returns whether the peer has refused a call that waited during its pause.
fn is_too_late(status: &Status) -> bool {
    let failure = failure_in(status).map(Failure::from);
    failure.is_some_and(|it| it.kind == ErrorKind::NotApplied && it.reason == Reason::TooLate)
}

fn never_connected(status: &Status) -> bool {
    chain(status).any(|error| error.is::<ConnectError>())
}

/// Returns the text of a status with only its innermost cause, which the outer ones repeat.
fn describe(status: &Status) -> String {
    match chain(status).last().map(ToString::to_string) {
        Some(cause) if cause == status.message() => cause,
        Some(cause) => format!("{}: {cause}", status.message()),
        None => format!("{}: {}", status.code(), status.message()),
    }
}

fn chain(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |error| (*error).source())
}
