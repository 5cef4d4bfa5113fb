//! The errors of the commands by which operators change the catalog.

use crate::local::admin_error::AdminError;
use crate::local::words::counted;

/// Why a command failed.
#[derive(Debug)]
pub(crate) enum CommandError {
    /// A new keyspace had to be empty and had keys, or was dropped before it opened.
    CreationWithdrawn {
        keyspace: String,
    },
    Other(AdminError),
}

impl CommandError {
    /// Returns the error of a command whose change of `name` has failed after `done` others. A
    /// refusal would tell the caller that nothing has changed.
    pub(super) fn after(self, done: usize, name: &str) -> Self {
        if done == 0 {
            return self;
        }
        let error = AdminError::from(self);
        let done = counted(done, "other change is", "other changes are");
        AdminError::Unknown(format!("{name}: {error}; {done} confirmed")).into()
    }
}

impl From<AdminError> for CommandError {
    fn from(error: AdminError) -> Self {
        Self::Other(error)
    }
}

impl From<CommandError> for AdminError {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::CreationWithdrawn { keyspace } => Self::Precondition(format!(
                "keyspace {keyspace:?} was not created: it has keys, or was dropped meanwhile; use another name, or drop it first"
            )),
            CommandError::Other(error) => error,
        }
    }
}

pub(super) fn invalid(reason: impl ToString) -> AdminError {
    AdminError::InvalidArgument(reason.to_string())
}
