//! Replaces the database in a directory atomically, for a restore or a rebuild. The *draft* is the
//! new database until it is in place.
//!
//! The directory itself is never renamed: it may be a mount point or a symbolic link, and the
//! process may have no rights outside of it. The new database is created in a directory within,
//! whose name says how far the replacement is. The next process that opens the database completes
//! it.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use super::directory::{create_directory, sync_directory};
use super::file_lock::FileLock;
use crate::{Error, Result};

/// The subdirectory to which a restore writes. While it exists, the directory cannot be opened.
const RESTORING: &str = "restoring";
/// The name of the draft once it is complete, while the old files are being removed.
const COMPLETE: &str = "rebuilt";
/// The name of the draft once the old files are gone, while its own are moved to their place.
const MOVING: &str = "moving";

/// The directories in which a complete new database may be.
pub(super) const PLACES: [&str; 3] = [COMPLETE, MOVING, "."];

/// A new database that is being restored into a directory. The directory cannot be opened before
/// the draft is [published](Self::publish). Dropping the draft removes it.
#[derive(Debug)]
pub struct Draft {
    directory: PathBuf,
    path: PathBuf,
    /// Whether this draft created the directory.
    is_new: bool,
    /// Lock against a second restore into the same directory.
    _lock: FileLock,
}

impl Draft {
    /// Creates the directory if there is none, and removes a draft that an ended process left
    /// there.
    ///
    /// # Errors
    /// [`Error::InUse`] if another draft is being written there, [`Error::NotWritable`].
    pub fn begin(directory: &Path) -> Result<Self> {
        let failed = |error: io::Error| not_writable(directory, &error);
        let is_new = !directory.exists();
        create_directory(directory).map_err(failed)?;
        let file = File::open(directory).map_err(failed)?;
        let lock = FileLock::try_new(file).map_err(|error| match error {
            TryLockError::WouldBlock => Error::InUse {
                path: directory.into(),
                reason: "another restore is under way".into(),
            },
            TryLockError::Error(error) => failed(error),
        })?;
        let path = directory.join(RESTORING);
        remove_if_there(&path).map_err(failed)?;
        Ok(Self {
            directory: directory.to_owned(),
            path,
            is_new,
            _lock: lock,
        })
    }

    /// Where to create the database. The directory does not exist yet, and the database must have
    /// no subdirectories.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Moves the database to its place, durably. It must be closed. If the process ends during this
    /// call, all or nothing is done; the next opening of the directory completes it.
    ///
    /// # Errors
    /// [`Error::NotWritable`].
    pub fn publish(self) -> Result<()> {
        let published = rename(&self.directory, RESTORING, MOVING).and_then(|()| {
            replace(&self.directory)?;
            match self.directory.canonicalize()?.parent() {
                Some(parent) if self.is_new => sync_directory(parent),
                _ => Ok(()),
            }
        });
        published.map_err(|error| not_writable(&self.directory, &error))
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // If a file cannot be removed, the directory cannot be opened, but the next draft can still
        // replace it.
        let _ = remove_if_there(&self.path);
        if self.is_new {
            // Works only if the directory is empty.
            let _ = fs::remove_dir(&self.directory);
        }
    }
}

/// Completes a replacement that an earlier process began.
///
/// # Errors
/// [`Error::Unfinished`] if a restore was interrupted, [`Error::NotWritable`].
pub(super) fn go_on(directory: &Path) -> Result<()> {
    if directory.join(RESTORING).exists() {
        return Err(Error::Unfinished {
            path: directory.into(),
        });
    }
    replace(directory).map_err(|error| not_writable(directory, &error))
}

#[cfg(feature = "rocksdb")]
/// Replaces the files of the directory by the complete database in `draft`, a directory within it.
pub(super) fn put_in_place(directory: &Path, draft: &str) -> io::Result<()> {
    rename(directory, draft, COMPLETE)?;
    replace(directory)
}

/// Runs the steps of a replacement that remain. Each can be repeated after a crash.
fn replace(directory: &Path) -> io::Result<()> {
    if directory.join(COMPLETE).exists() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                fs::remove_file(entry.path())?;
            }
        }
        rename(directory, COMPLETE, MOVING)?;
    }
    let moving = directory.join(MOVING);
    if moving.exists() {
        for entry in fs::read_dir(&moving)? {
            let entry = entry?;
            fs::rename(entry.path(), directory.join(entry.file_name()))?;
        }
        sync_directory(directory)?;
        fs::remove_dir(moving)?;
        tracing::info!(directory = %directory.display(), "database replaced");
    }
    Ok(())
}

/// Renames a draft. It syncs the directories, so that all earlier steps are on disk before the next
/// one.
fn rename(directory: &Path, from: &str, to: &str) -> io::Result<()> {
    sync_directory(&directory.join(from))?;
    sync_directory(directory)?;
    fs::rename(directory.join(from), directory.join(to))?;
    sync_directory(directory)
}

pub(super) fn remove_if_there(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn not_writable(path: &Path, error: &io::Error) -> Error {
    Error::NotWritable {
        path: path.into(),
        reason: error.to_string().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_draft_at_a_time_is_made_and_one_that_is_given_up_leaves_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let draft = Draft::begin(&data).unwrap();
        assert!(matches!(Draft::begin(&data), Err(Error::InUse { .. })));
        fs::create_dir(draft.path()).unwrap();
        assert!(matches!(go_on(&data), Err(Error::Unfinished { .. })));
        drop(draft);
        assert!(!data.exists());
    }

    #[test]
    fn what_was_published_is_put_in_place_by_whoever_opens_it_next() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        let file = |path: &Path| fs::write(path.join("CURRENT"), "new").unwrap();
        let draft = Draft::begin(data).unwrap();
        fs::create_dir(draft.path()).unwrap();
        file(draft.path());
        draft.publish().unwrap();
        assert_eq!(fs::read_dir(data).unwrap().count(), 1);

        // The process ended between the renames.
        fs::remove_file(data.join("CURRENT")).unwrap();
        fs::create_dir(data.join(MOVING)).unwrap();
        file(&data.join(MOVING));
        go_on(data).unwrap();
        assert_eq!(fs::read(data.join("CURRENT")).unwrap(), b"new");
    }
}
