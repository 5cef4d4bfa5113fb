//! The failures with which a server refuses a caller.

use dynamokv_api::{ErrorKind, Failure, Reason};

/// Returns the refusal of a caller without a valid identity.
pub(crate) fn unknown(reason: impl Into<String>) -> Failure {
    Failure::new(ErrorKind::Denied, Reason::Unauthenticated, reason)
}

/// Returns the refusal of a token that this server cannot check yet.
pub(crate) fn not_current() -> Failure {
    let message = "this node has not caught up with the tokens of the cluster; retry later";
    Failure::new(ErrorKind::NotApplied, Reason::Unavailable, message)
}
