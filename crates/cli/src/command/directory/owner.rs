//! Keeps a data directory usable for its service after a command that ran as root.

use std::path::Path;

use crate::error::Result;

/// Gives the directory `store` and the files in it, where root owns them, to the owner of the
/// directory `model`.
#[cfg(unix)]
pub(super) fn hand_over(store: &Path, model: &Path) -> Result<()> {
    use std::io::ErrorKind;
    use std::os::unix::fs::{MetadataExt, lchown};

    let change = || {
        let owner = model.metadata()?;
        if owner.uid() == 0 {
            return Ok(());
        }
        let give = |path: &Path| match path.symlink_metadata()?.uid() {
            0 => lchown(path, Some(owner.uid()), Some(owner.gid())),
            _ => Ok(()),
        };

        for entry in store.read_dir()? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                give(&entry.path())?;
            }
        }
        give(&store.canonicalize()?)
    };

    match change() {
        // The caller is not root, and so has left no files of root.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        changed => changed.map_err(crate::error::Error::io(store.display())),
    }
}

#[cfg(not(unix))]
pub(super) fn hand_over(_: &Path, _: &Path) -> Result<()> {
    Ok(())
}
