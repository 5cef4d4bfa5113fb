//! Syncs the directory of a new file, such as a key or a certificate, so that its name survives a
//! power failure.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

/// Makes the name of a new or renamed file or directory durable, by a sync of the directory that
/// has it.
///
/// # Errors
/// The disk has failed. A directory that may not be read or cannot be synced is no error.
pub fn sync_name(path: &Path) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, Unsupported};

    let directory = path
        .parent()
        .filter(|directory| *directory != Path::new(""));
    let directory = File::open(directory.unwrap_or(Path::new(".")));
    match directory.and_then(|directory| directory.sync_all()) {
        Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) => {
            Ok(())
        }
        synced => synced,
    }
}
