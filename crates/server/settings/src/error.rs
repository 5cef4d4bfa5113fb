//! The errors of loading settings.

use std::fmt;
use std::path::PathBuf;

use crate::Origin;

/// Why settings are invalid. None of them was applied: correct the named one and load them again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The setting does not exist: use the suggested name, or remove it.
    #[error("{origin}: unknown setting `{key}`{}", Nearest(nearest.as_deref()))]
    Unknown {
        /// The unknown name.
        key: String,
        /// Where it is set.
        origin: Origin,
        /// The existing setting with the most similar name, if there is one.
        nearest: Option<String>,
    },
    /// The value has the wrong type, is outside its limits, or conflicts with another setting.
    #[error("{origin}: {invalid}")]
    Invalid {
        /// The setting and its limit.
        invalid: Invalid,
        /// Where the value was set.
        origin: Origin,
    },
    /// The file is not valid TOML; the reason has the line.
    #[error("{}: {reason}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The reason that the parser gave.
        reason: String,
    },
    /// The file cannot be read: check its path and permissions.
    #[error("{}: {reason}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        reason: std::io::Error,
    },
}

/// An invalid setting, and the reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{key}` {reason}")]
pub struct Invalid {
    /// The key, as in the file and the flags.
    pub key: String,
    /// The current and the allowed value. It follows the key in a sentence.
    pub reason: String,
}

impl Invalid {
    /// Creates the error for `key` with this reason.
    pub fn new(key: impl Into<String>, reason: impl Into<String>) -> Self {
        Self {
            key: key.into(),
            reason: reason.into(),
        }
    }
}

struct Nearest<'a>(Option<&'a str>);

impl fmt::Display for Nearest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(key) => write!(f, "; did you mean `{key}`?"),
            None => Ok(()),
        }
    }
}
