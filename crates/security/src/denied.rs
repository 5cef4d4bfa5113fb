//! The refusals of a guard. The product passes them on as a [`Failure`]. [`Denied`] is their
//! released form, which cannot grow: it tells only by its text that a refusal is temporary.

use dynamokv_api::{ErrorKind, Failure, Reason};

const NOT_CURRENT: &str = "this node has not caught up with the tokens of the cluster; retry later";

/// Returns the refusal of a caller without a valid identity.
pub(crate) fn unknown(reason: impl Into<String>) -> Failure {
    Failure::new(ErrorKind::Denied, Reason::Unauthenticated, reason)
}

/// Returns the refusal of a token that this server cannot check yet.
pub(crate) fn not_current() -> Failure {
    Failure::new(ErrorKind::NotApplied, Reason::Unavailable, NOT_CURRENT)
}

/// Why a request is refused. Nothing was done.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Denied {
    /// Whether the caller is known, but lacks a role.
    pub is_known: bool,
    /// What is missing.
    pub reason: String,
}

impl Denied {
    /// Converts a refusal of a guard.
    #[doc(hidden)]
    pub fn of(failure: Failure) -> Self {
        Self {
            is_known: failure.reason == Reason::Denied,
            reason: failure.message,
        }
    }

    /// Returns whether the server cannot check the token yet, so that the same request may succeed
    /// later or elsewhere.
    pub fn is_temporary(&self) -> bool {
        self.reason == NOT_CURRENT
    }
}

impl From<Denied> for Failure {
    fn from(denied: Denied) -> Self {
        if denied.is_temporary() {
            not_current()
        } else if denied.is_known {
            Self::new(ErrorKind::Denied, Reason::Denied, denied.reason)
        } else {
            unknown(denied.reason)
        }
    }
}
