//! The error type of the load generator. Operations that fail during a run are not errors: the
//! results count them.

/// Why a run cannot start, or a record cannot be written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A field of the plan is invalid: correct it.
    #[error("{field}: {reason}")]
    Plan {
        /// The field.
        field: &'static str,
        /// The value and its limit.
        reason: String,
    },
    /// A record could not be written before the run: check the store.
    #[error("record {index} could not be written: {reason}")]
    Load {
        /// The record.
        index: u64,
        /// The error of the store.
        reason: String,
    },
    /// A process to measure does not exist: name a running one.
    #[error("process {id} does not exist")]
    Process {
        /// The process id.
        id: u32,
    },
}

impl Error {
    pub(crate) fn plan(field: &'static str, reason: String) -> Self {
        Self::Plan { field, reason }
    }
}

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;
