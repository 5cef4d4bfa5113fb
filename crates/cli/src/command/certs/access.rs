//! Keeps a certificate and its key readable for their service when they are replaced.
//!
//! The *access* to a file is its owner, group and mode. A *holder* is the node or client that a
//! certificate names.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};

/// The owner, group and mode of a file that is about to be replaced.
pub(super) struct Access {
    path: PathBuf,
    old: Metadata,
}

impl Access {
    /// Returns the access to the existing certificate and key of a holder.
    ///
    /// # Errors
    /// Fails if the caller could not give the same access to a new file. Nothing is changed.
    pub(super) fn of_holder(directory: &Path, name: &str) -> Result<Vec<Self>> {
        let mut found = Vec::new();
        for ending in ["key", "crt"] {
            let path = directory.join(format!("{name}.{ending}"));
            let old = match fs::metadata(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                old => old.map_err(Error::io(path.display()))?,
            };
            let access = Self { path, old };

            // A trial on a temporary file shows a lack of rights before anything is replaced.
            let trial = tempfile::tempfile_in(directory).map_err(Error::io(directory.display()))?;
            access.give_to(&trial).map_err(|error| {
                access.not_kept(&error).with_hint(
                    "nothing is renewed; run the command as root, or change the file's owner and \
                     group to your own",
                )
            })?;
            found.push(access);
        }
        Ok(found)
    }

    /// Gives the access to the file that has replaced the old one.
    pub(super) fn restore(&self) -> Result<()> {
        let restored = File::open(&self.path).and_then(|new| self.give_to(&new));
        restored.map_err(|error| {
            self.not_kept(&error)
                .with_hint("the file is renewed; set them with `chown` and `chmod`")
        })
    }

    /// Changes only what differs, since some file systems refuse any change of owner or mode.
    fn give_to(&self, file: &File) -> io::Result<()> {
        let new = file.metadata()?;
        #[cfg(unix)]
        {
            use std::os::unix::fs::{MetadataExt, fchown};

            if new.uid() != self.old.uid() || new.gid() != self.old.gid() {
                fchown(file, Some(self.old.uid()), Some(self.old.gid()))?;
            }
        }
        if new.permissions() != self.old.permissions() {
            file.set_permissions(self.old.permissions())?;
        }
        Ok(())
    }

    fn not_kept(&self, error: &io::Error) -> Error {
        #[cfg(unix)]
        let access = {
            use std::os::unix::fs::MetadataExt;

            format!(
                "owner {}, group {} and mode {:o}",
                self.old.uid(),
                self.old.gid(),
                self.old.mode() & 0o7777
            )
        };
        #[cfg(not(unix))]
        let access = "permissions";

        let path = self.path.display();
        Error::Failed(format!("cannot keep the {access} of {path}: {error}"))
    }
}
