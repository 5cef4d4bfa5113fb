//! The error type of this crate.

/// Errors in encoded data and messages, and of the server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The bytes are not a message of this type: damaged, or something else.
    #[error("cannot decode {message}: {reason}")]
    Malformed {
        /// The expected message type.
        message: &'static str,
        /// The decoder's reason.
        reason: String,
    },
    /// A field is missing or invalid: the sender is faulty or has another release.
    #[error("{field}: {reason}")]
    Field {
        /// The field.
        field: &'static str,
        /// The reason.
        reason: String,
    },
    /// The server could not start, or stopped.
    #[error("gRPC server failed: {reason}")]
    Serve {
        /// The reason that the transport gave.
        reason: String,
    },
}

impl Error {
    /// Returns the error of an invalid field.
    pub fn field(field: &'static str, reason: impl ToString) -> Self {
        Self::Field {
            field,
            reason: reason.to_string(),
        }
    }
}

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;
