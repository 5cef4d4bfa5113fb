//! Copies the directory of a snapshot into the data directory, and activates it when it is
//! complete. Until then the copy is a *draft*, on which no node can start.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use dynamokv_storage::{DirectoryKind, Draft, Family, open_directory};

use super::convert::convert;
use super::{Restore, refused, restore_on};
use crate::{EngineKind, Error};

/// Makes the data directory. A node that starts on it uses new epochs. In its old cluster it does
/// not count in reads of a partition until that is refilled; in a new cluster it counts at once,
/// and anti-entropy repairs differences between the snapshots.
///
/// Blocks for a copy of the data. All or nothing, even if the directory is a mount point or a
/// symbolic link: it is not renamed, and no node can start on it before the restore is complete.
/// The files belong to the owner of the directory.
///
/// # Errors
/// [`Error::Restore`] names the directory that prevents the restore; [`Error::Storage`] if the
/// snapshot cannot be opened.
pub fn restore(request: &Restore) -> Result<(), Error> {
    let snapshot = &request.snapshot;
    let data_dir = &request.data_dir;
    if DirectoryKind::of(snapshot).is_none() {
        return Err(refused(
            snapshot,
            "it is not a snapshot: it contains no store",
        ));
    }

    let draft = Draft::begin(data_dir).map_err(|error| refused(data_dir, error))?;
    let found = in_the_way(data_dir, snapshot).map_err(|error| refused(data_dir, error))?;
    if let Some(name) = found {
        let name = name.display();
        return Err(refused(
            data_dir,
            format!(
                "it is not empty, it contains {name}: choose another data directory, or move its content away"
            ),
        ));
    }

    match request.engine {
        EngineKind::Auto => {
            copy(snapshot, draft.path()).map_err(|error| refused(data_dir, error))?;
        }
        EngineKind::Memory => {
            let reason = "the engine `memory` has no files: choose `log` or `rocksdb`";
            return Err(refused(data_dir, reason));
        }
        engine => convert(snapshot, draft.path(), engine)?,
    }

    prepare(draft.path(), request)?;
    share_owner(data_dir, draft.path()).map_err(|error| refused(data_dir, error))?;
    Ok(draft.publish()?)
}

/// Returns a file that the data directory may not hold. It may hold `lost+found`, which file
/// systems have at their root, and the snapshot itself.
fn in_the_way(data_dir: &Path, snapshot: &Path) -> io::Result<Option<OsString>> {
    let snapshot = snapshot.canonicalize()?;
    for entry in fs::read_dir(data_dir)? {
        let entry = entry?;
        let path = entry.path().canonicalize();
        let has_snapshot = path.is_ok_and(|path| snapshot.starts_with(path));
        if entry.file_name() != "lost+found" && !has_snapshot {
            return Ok(Some(entry.file_name()));
        }
    }
    Ok(None)
}

/// Copies and syncs the files of a directory. Hard links would not do, since the engine appends to
/// its log files.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let copied = to.join(entry.file_name());
            fs::copy(entry.path(), &copied)?;
            File::open(copied)?.sync_all()?;
        }
    }
    File::open(to)?.sync_all()
}

fn prepare(draft: &Path, request: &Restore) -> Result<(), Error> {
    let engine = open_directory(draft, Family::CLUSTER)?;
    restore_on(engine.into(), request)
}

/// Gives the files of the draft to the owner of the data directory. A service often runs as a user
/// of its own, and the operator as another one.
#[cfg(unix)]
fn share_owner(data_dir: &Path, draft: &Path) -> io::Result<()> {
    use std::os::unix::fs::{MetadataExt, chown};
    let owner = fs::metadata(data_dir)?;
    let own = fs::metadata(draft)?;
    if (owner.uid(), owner.gid()) == (own.uid(), own.gid()) {
        return Ok(());
    }
    for entry in fs::read_dir(draft)? {
        chown(entry?.path(), Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(())
}

#[cfg(not(unix))]
fn share_owner(_: &Path, _: &Path) -> io::Result<()> {
    Ok(())
}
