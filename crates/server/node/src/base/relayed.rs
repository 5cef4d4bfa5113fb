//! Turns the failure of a request on another node into an error of this one.

use dynamokv_api::{Failure, NodeId};
use dynamokv_coordinator::Error;

/// Returns the error that a client gets as this failure, with the name of the node that had it.
pub(crate) fn reported(node: NodeId, failure: impl Into<Failure>) -> Error {
    let failure = failure.into();
    Error::Reported {
        node,
        kind: failure.kind,
        message: failure.message,
        reason: failure.reason.name().into(),
        limit: failure.limit,
    }
}
