//! The error type of this crate.

use std::path::{Path, PathBuf};

/// Why certificates cannot be used, or a connection failed. No variant contains a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file cannot be read or written: check its path and permissions.
    #[error("{}: {reason}", .path.display())]
    File {
        /// The path.
        path: PathBuf,
        /// The error of the operating system.
        reason: String,
    },
    /// A certificate or key cannot be used: replace the file.
    #[error("{}: {reason}", .path.display())]
    Certificate {
        /// The path.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The text is not a role, or not a name: correct it.
    #[error("{text:?}: {reason}")]
    Text {
        /// The given text.
        text: String,
        /// The rule that it breaks.
        reason: &'static str,
    },
    /// The text is not a whole token: copy it again.
    #[error("{0}")]
    Token(&'static str),
    /// A secret cannot be used: the reason says how to get one that can.
    #[error("{0}")]
    Secret(&'static str),
    /// No secure connection was made: the reason says which side must be corrected.
    #[error("{0}")]
    Handshake(String),
}

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn file(path: &Path, reason: &std::io::Error) -> Self {
        Self::File {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }

    pub(crate) fn certificate(path: &Path, reason: impl ToString) -> Self {
        Self::Certificate {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }

    pub(crate) fn text(text: &str, reason: &'static str) -> Self {
        Self::Text {
            text: text.chars().take(SHOWN_MAX).collect(),
            reason,
        }
    }
}

const SHOWN_MAX: usize = 64;
