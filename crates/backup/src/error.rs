/// Why a backup cannot be written, found or read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The place or its settings are invalid: correct them.
    #[error("{place}: {reason}")]
    Place {
        /// The place, as it was given.
        place: String,
        /// What is wrong.
        reason: String,
    },
    /// The disk or the server has failed or refused: mend that, and repeat the call.
    #[error("{path}: {reason}")]
    Access {
        /// The file or folder.
        path: String,
        /// The error of the system or the server.
        reason: String,
    },
    /// There is no such backup: name another place or backup.
    #[error("{0}")]
    NotFound(String),
    /// The place has backups of several clusters or keyspaces: name one.
    #[error("{0}")]
    Ambiguous(String),
    /// The backup in this folder has no manifest yet: continue it, or name another.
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
    /// A page has a record that no node sends: report the fault.
    #[error("a record is invalid: {0}")]
    Record(String),
}

/// The result of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl From<dynamokv_storage::Error> for Error {
    fn from(error: dynamokv_storage::Error) -> Self {
        Self::Record(error.to_string())
    }
}
