//! Replaces the database in a folder atomically.
//!
//! The folder itself is never renamed: it may be a mount point or a symbolic link, and the process
//! may have no rights outside of it. The new database is created in a folder within, whose name
//! says how far the replacement is. The next process that opens the database completes it.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use super::file_lock::FileLock;
use super::folder::{create_folder, sync_folder};
use crate::{Error, Result};

/// A restore writes to it. While it exists, the folder cannot be opened.
const RESTORING: &str = "restoring";
/// It is complete, and the old files are being removed.
const COMPLETE: &str = "rebuilt";
/// The old files are removed, and the new ones are being moved to their place.
const MOVING: &str = "moving";

/// The folders in which a complete new database may be.
pub(super) const PLACES: [&str; 3] = [COMPLETE, MOVING, "."];

/// A new database that is being restored into a folder. The folder cannot be opened before the
/// draft is [published](Self::publish). Dropping the draft removes it.
#[derive(Debug)]
pub struct Draft {
    folder: PathBuf,
    path: PathBuf,
    /// Whether this draft created the folder.
    is_new: bool,
    /// Lock against a second restore into the same folder.
    _lock: FileLock,
}

impl Draft {
    /// Creates the folder if there is none, and removes a draft that an ended process left there.
    ///
    /// # Errors
    /// [`Error::InUse`] if another draft is being written there, [`Error::NotWritable`].
    pub fn begin(folder: &Path) -> Result<Self> {
        let failed = |error: io::Error| not_writable(folder, &error);
        let is_new = !folder.exists();
        create_folder(folder).map_err(failed)?;
        let file = File::open(folder).map_err(failed)?;
        let lock = FileLock::try_new(file).map_err(|error| match error {
            TryLockError::WouldBlock => Error::InUse {
                path: folder.into(),
                reason: "another restore is under way".into(),
            },
            TryLockError::Error(error) => failed(error),
        })?;
        let path = folder.join(RESTORING);
        remove_if_there(&path).map_err(failed)?;
        Ok(Self {
            folder: folder.to_owned(),
            path,
            is_new,
            _lock: lock,
        })
    }

    /// Where to create the database. The folder does not exist yet, and the database must have no
    /// subfolders.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Moves the database to its place, durably. It must be closed. If the process ends during this
    /// call, all or nothing is done; the next opening of the folder completes it.
    ///
    /// # Errors
    /// [`Error::NotWritable`].
    pub fn publish(self) -> Result<()> {
        let published = rename(&self.folder, RESTORING, MOVING).and_then(|()| {
            replace(&self.folder)?;
            match self.folder.canonicalize()?.parent() {
                Some(parent) if self.is_new => sync_folder(parent),
                _ => Ok(()),
            }
        });
        published.map_err(|error| not_writable(&self.folder, &error))
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // If a file cannot be removed, the folder cannot be opened, but the next draft can still
        // replace it.
        let _ = remove_if_there(&self.path);
        if self.is_new {
            // Works only if the folder is empty.
            let _ = fs::remove_dir(&self.folder);
        }
    }
}

/// Completes a replacement that an earlier process began.
///
/// # Errors
/// [`Error::Unfinished`] if a restore was interrupted, [`Error::NotWritable`].
pub(super) fn go_on(folder: &Path) -> Result<()> {
    if folder.join(RESTORING).exists() {
        return Err(Error::Unfinished {
            path: folder.into(),
        });
    }
    replace(folder).map_err(|error| not_writable(folder, &error))
}

#[cfg(feature = "rocksdb")]
/// Replaces the files of the folder by the complete database in `draft`, a folder within it.
pub(super) fn put_in_place(folder: &Path, draft: &str) -> io::Result<()> {
    rename(folder, draft, COMPLETE)?;
    replace(folder)
}

fn replace(folder: &Path) -> io::Result<()> {
    if folder.join(COMPLETE).exists() {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                fs::remove_file(entry.path())?;
            }
        }
        rename(folder, COMPLETE, MOVING)?;
    }
    let moving = folder.join(MOVING);
    if moving.exists() {
        for entry in fs::read_dir(&moving)? {
            let entry = entry?;
            fs::rename(entry.path(), folder.join(entry.file_name()))?;
        }
        sync_folder(folder)?;
        fs::remove_dir(moving)?;
        tracing::info!(folder = %folder.display(), "database replaced");
    }
    Ok(())
}

/// Syncs the folders, so that all earlier steps are on disk before the next one.
fn rename(folder: &Path, from: &str, to: &str) -> io::Result<()> {
    sync_folder(&folder.join(from))?;
    sync_folder(folder)?;
    fs::rename(folder.join(from), folder.join(to))?;
    sync_folder(folder)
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
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        let draft = Draft::begin(&data).unwrap();
        assert!(matches!(Draft::begin(&data), Err(Error::InUse { .. })));
        fs::create_dir(draft.path()).unwrap();
        assert!(matches!(go_on(&data), Err(Error::Unfinished { .. })));
        drop(draft);
        assert!(!data.exists());
    }

    #[test]
    fn what_was_published_is_put_in_place_by_whoever_opens_it_next() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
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
