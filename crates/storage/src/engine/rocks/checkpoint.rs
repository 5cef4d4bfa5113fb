//! Checkpoints of the RocksDB engine: a consistent, durable copy of the running database in a new
//! directory.

use std::fs::File;
use std::path::Path;

use rocksdb::checkpoint::Checkpoint;

use super::RocksEngine;
use super::mark::Mark;
use crate::{Error, Result};

/// Links the tables and copies the end of the log. Fast and small while both directories are on one
/// file system.
pub(super) fn write(engine: &RocksEngine, path: &Path) -> Result<()> {
    // RocksDB reports this too, but only as text.
    if path.symlink_metadata().is_ok() {
        return Err(Error::CheckpointExists { path: path.into() });
    }
    let failed = |reason: String| Error::Checkpoint {
        path: path.into(),
        reason: reason.into(),
    };
    let newest = engine.db.latest_sequence_number();
    Checkpoint::new(&*engine.db)
        .and_then(|checkpoint| checkpoint.create_checkpoint(path))
        .map_err(|error| failed(error.to_string()))?;
    // RocksDB insists on creating the directory itself, with the mode 0755.
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;

        let private = std::fs::Permissions::from_mode(crate::engine::directory::PRIVATE);
        std::fs::set_permissions(path, private).map_err(|error| failed(error.to_string()))?;
    }
    // The copy gets its own file `SYNCED`, which says how far its log is synced, so that damage to
    // that log is noticed.
    Mark::keep(path)
        .and_then(|mark| mark.note(newest))
        .and_then(|()| File::open(path)?.sync_all())
        .map_err(|error| failed(error.to_string()))?;
    // RocksDB syncs the files and the directory, but not the entry of the directory in its parent.
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))
        .and_then(|directory| directory.sync_all())
        .map_err(|error| failed(error.to_string()))
}
