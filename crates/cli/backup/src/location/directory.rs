//! Stores the files of backups on a local or mounted disk. This is one of the two kinds of
//! `Location`, whose methods state what each operation promises.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::{fmt, process};

use bytes::Bytes;

use super::Listing;

/// The path of a directory, or of a file for `get` and `put`.
#[derive(Debug, Clone)]
pub(super) struct Directory(PathBuf);

impl Directory {
    pub(super) fn new(path: &str) -> Self {
        Self(path.into())
    }

    pub(super) fn child(&self, name: &str) -> Self {
        Self(self.0.join(name))
    }

    pub(super) fn parent(&self) -> Option<(Self, String)> {
        let path = self.0.canonicalize().ok()?;
        let name = path.file_name()?.to_str()?.to_owned();
        Some((Self(path.parent()?.to_owned()), name))
    }

    pub(super) async fn get(&self) -> Result<Option<Bytes>, String> {
        let Some(found) = self.run(|path| if_exists(path.metadata())).await? else {
            return Ok(None);
        };
        // The buffer is allocated on the thread that will free it. Some allocators are late to
        // reuse what another thread has freed.
        let mut bytes = Vec::new();
        let reserved = bytes.try_reserve_exact(found.len() as usize);
        reserved.map_err(|error| error.to_string())?;
        let read = move |path: &Path| {
            File::open(path)?.read_to_end(&mut bytes)?;
            Ok(bytes.into())
        };
        self.run(|path| if_exists(read(path))).await
    }

    pub(super) async fn put(&self, bytes: Bytes) -> Result<(), String> {
        self.run(move |path| {
            let directory = directory_of(path);
            create_directory(directory)?;
            // The file gets its name only when it is complete, so a crash leaves no part of it
            // under that name.
            let mut partial = path.as_os_str().to_owned();
            partial.push(format!(".{}.partial", process::id()));
            let written = File::create(&partial).and_then(|mut file| {
                file.write_all(&bytes)?;
                file.sync_all()?;
                fs::rename(&partial, path)
            });
            // A full disk gets its free space back.
            written.inspect_err(|_| drop(fs::remove_file(&partial)))?;
            sync_directory(directory)
        })
        .await
    }

    pub(super) async fn delete(&self, names: Vec<String>) -> Result<(), String> {
        self.run(move |path| {
            for name in names {
                if_exists(fs::remove_file(path.join(name)))?;
            }
            // It fails while files are left.
            let _ = fs::remove_dir(path);
            Ok(())
        })
        .await
    }

    pub(super) async fn list(&self) -> Result<Listing, String> {
        self.run(|path| {
            let mut listing = Listing::default();
            for entry in if_exists(fs::read_dir(path))?.into_iter().flatten() {
                let entry = entry?;
                // Another command may have renamed it.
                let found = if_exists(entry.path().metadata())?;
                match (entry.file_name().into_string(), found) {
                    (Ok(name), Some(found)) if found.is_dir() => {
                        listing.directories.insert(name);
                    }
                    (Ok(name), Some(found)) => drop(listing.files.insert(name, found.len())),
                    _ => {}
                }
            }
            Ok(listing)
        })
        .await
    }

    /// Runs file operations on a thread for blocking work, and words their error for the operator.
    async fn run<R: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<R> + Send + 'static,
    ) -> Result<R, String> {
        let path = self.0.clone();
        let result = tokio::task::spawn_blocking(move || work(&path)).await;
        let result = result.unwrap_or_else(|error| Err(error.into()));
        result.map_err(|error| match error.kind() {
            ErrorKind::PermissionDenied => {
                format!("{error}; run the command as the owner of the directory, or with sudo")
            }
            _ => error.to_string(),
        })
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

fn if_exists<R>(result: io::Result<R>) -> io::Result<Option<R>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    parent.unwrap_or(Path::new("."))
}

/// Creates a directory durably, for its owner alone: a backup has all data.
fn create_directory(path: &Path) -> io::Result<()> {
    if path.exists() {
        return Ok(());
    }
    create_directory(directory_of(path))?;
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)?;
    sync_directory(directory_of(path))
}

fn sync_directory(path: &Path) -> io::Result<()> {
    match File::open(path)?.sync_all() {
        // Some network file systems sync no directories.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::InvalidInput | ErrorKind::Unsupported
            ) =>
        {
            Ok(())
        }
        result => result,
    }
}
