//! Carries out the admin command that writes a snapshot of this running node, as a checkpoint of
//! its storage engine below `snapshot-dir`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use dynamokv_storage::{Engine, Error, Keyspace, NAME_BYTES_MAX};

use crate::local::admin_error::AdminError;

/// Writes a snapshot named `name` into `directory`, on a thread for blocking work. Returns its
/// path.
pub(super) async fn write(
    engine: &Arc<dyn Engine>,
    directory: Option<&Path>,
    name: &str,
) -> Result<PathBuf, AdminError> {
    check(name)?;
    let directory = directory.ok_or_else(|| {
        AdminError::Precondition(
            "this node has no `snapshot-dir`: start it with one, a directory on the disk of its data"
                .to_owned(),
        )
    })?;

    let path = directory.join(name);
    let directory = directory.to_owned();
    let engine = Arc::clone(engine);
    let to = path.clone();
    let written = tokio::task::spawn_blocking(move || {
        // The directory is private, since a snapshot of RocksDB gets its own permissions only once
        // it is complete.
        let mut builder = std::fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder
            .recursive(true)
            .create(&directory)
            .map_err(|error| {
                AdminError::Failed(format!("cannot create {}: {error}", directory.display()))
            })?;
        engine.checkpoint(&to).map_err(|error| match error {
            Error::CheckpointExists { .. } | Error::CheckpointUnsupported { .. } => {
                AdminError::Precondition(error.to_string())
            }
            error => AdminError::Failed(error.to_string()),
        })
    });

    let failed = |error| AdminError::Failed(format!("the snapshot failed: {error}"));
    written.await.map_err(failed)??;
    tracing::info!(path = %path.display(), "snapshot written");
    Ok(path)
}

/// Checks a name by the rules for keyspaces, so that it is no path: the caller chooses the name,
/// and the operator the directory.
fn check(name: &str) -> Result<(), AdminError> {
    if Keyspace::new(name).is_ok() {
        return Ok(());
    }
    Err(AdminError::InvalidArgument(format!(
        "name has {} bytes; allowed are 1..={NAME_BYTES_MAX} of a-z, 0-9, '_' and '-', and no path",
        name.len()
    )))
}
