use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::Family;

/// Data that an engine cannot read any more.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loss {
    /// Name of the file that had it.
    pub file: Arc<str>,
    /// What is wrong with the file, such as "is missing".
    pub reason: Arc<str>,
    /// The entry whose value is lost. Its reads fail with
    /// [`Error::Corrupted`](crate::Error::Corrupted) until it is written or deleted.
    ///
    /// `None` if the keys are lost too. Any entry may then have an older value than its last one.
    pub entry: Option<(Family, Bytes)>,
}

impl Loss {
    /// Creates the report of a loss.
    #[must_use]
    pub fn new(file: &str, reason: &str, entry: Option<(Family, Bytes)>) -> Self {
        Self {
            file: file.into(),
            reason: reason.into(),
            entry,
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.file, self.reason)
    }
}
