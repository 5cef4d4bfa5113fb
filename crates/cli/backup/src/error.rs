//! The error type of backups and restores. Each variant says what the caller can do about it.

/// Why a backup cannot be made, found, read or restored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The location or its settings are invalid: correct them.
    #[error("{location}: {reason}")]
    Location {
        /// The location, as it was given.
        location: String,
        /// What is wrong.
        reason: String,
    },
    /// The disk or the server has failed or refused: mend that, and retry the call.
    #[error("{path}: {reason}")]
    Access {
        /// The file or directory.
        path: String,
        /// The error of the system or the server.
        reason: String,
    },
    /// There is no such backup: name another location or backup.
    #[error("{0}")]
    NotFound(String),
    /// The location has backups of several clusters or keyspaces: name one.
    #[error("{0}")]
    Ambiguous(String),
    /// The backup in this directory has no manifest yet: continue it, or name another.
    #[error("{0} is unfinished")]
    Unfinished(String),
    /// A file is missing, cut, changed or misplaced: use another copy or another backup.
    #[error("{path} {reason}")]
    Damaged {
        /// The file.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// A later release has written the backup: use that release.
    #[error(
        "{path} has format {format}, and this release reads up to format {}",
        crate::FORMAT
    )]
    LaterFormat {
        /// The file.
        path: String,
        /// Its format.
        format: u64,
    },
    /// An option is invalid: correct it.
    #[error("{0}")]
    Options(String),
    /// The backup does not have what was asked for: follow the advice.
    #[error("{reason}")]
    Lacking {
        /// What it lacks.
        reason: String,
        /// Where to find what it lacks.
        advice: String,
    },
    /// Backup and cluster do not allow the restore. Nothing was written: follow the advice.
    #[error("{reason}")]
    Refused {
        /// What is in the way.
        reason: String,
        /// What to do.
        advice: String,
    },
    /// A keyspace has changed under a backup or a restore: retry the call.
    #[error("{0}")]
    Disturbed(String),
    /// A page has a record that no node sends: report the fault.
    #[error("a record is invalid: {0}")]
    Record(String),
}

/// The result of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn refused(reason: String, advice: impl Into<String>) -> Self {
        let advice = advice.into();
        Self::Refused { reason, advice }
    }
}

impl From<dynamokv_storage::Error> for Error {
    fn from(error: dynamokv_storage::Error) -> Self {
        Self::Record(error.to_string())
    }
}
