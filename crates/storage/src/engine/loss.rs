//! The report of an engine about data that its disk has lost or damaged.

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

    /// Returns whether an opening has missed writes whose keys are unknown, given its
    /// [`lost_synced_writes`](super::Engine::lost_synced_writes) and its losses.
    #[must_use]
    pub fn are_keys_unknown(lost_synced_writes: bool, losses: &[Self]) -> bool {
        // An engine that reports lost writes without listing any loss knows none of their keys.
        losses.iter().any(|loss| loss.entry.is_none()) || lost_synced_writes && losses.is_empty()
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.file, self.reason)
    }
}
