//! Keeps new files through a power failure.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

/// Makes the name of a new or renamed file or folder durable, by a sync of the folder that has it.
///
/// # Errors
/// The disk has failed. A folder that may not be read or cannot be synced is no error.
pub fn sync_name(path: &Path) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, Unsupported};

    let folder = path.parent().filter(|folder| *folder != Path::new(""));
    let folder = File::open(folder.unwrap_or(Path::new(".")));
    match folder.and_then(|folder| folder.sync_all()) {
        Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) => {
            Ok(())
        }
        synced => synced,
    }
}
