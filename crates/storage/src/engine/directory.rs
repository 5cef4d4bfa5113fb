//! Creates data directories with private permissions, detects which engine has written one, and
//! opens it with that engine.

use std::path::Path;
use std::{fs, io};

use super::{Engine, Family, LogEngine, draft};
use crate::{Error, Result};

/// Creates a private directory and its missing parents, and makes their names durable. A directory
/// that exists, such as a mount point, is [closed to other users](shut_out_others).
pub(super) fn create_directory(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|at| !at.exists()).count();

    // The parents are not private: the directory may be given to another user.
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    private_directory().recursive(true).create(&path)?;
    #[cfg(unix)]
    shut_out_others(&path)?;

    let mut parents = path.ancestors().skip(1).take(missing);
    parents.try_for_each(sync_directory)
}

/// Takes the rights of other users from a directory. If it is shared, as `/tmp` is, or belongs to
/// another user, they are taken from its files instead. The group keeps its rights.
#[cfg(unix)]
fn shut_out_others(directory: &Path) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    const OTHERS: u32 = 0o007;
    // The sticky bit.
    const SHARED: u32 = 0o1000;

    let shut = |path: &Path, mode: u32| match mode & OTHERS {
        0 => Ok(()),
        _ => fs::set_permissions(path, fs::Permissions::from_mode(mode & !OTHERS)),
    };
    let mode = directory.metadata()?.permissions().mode();
    if mode & SHARED == 0 && shut(directory, mode).is_ok() {
        return Ok(());
    }

    for entry in fs::read_dir(directory)?.flatten() {
        if let Some(file) = entry.metadata().ok().filter(fs::Metadata::is_file) {
            // It may belong to another user too, or its file system may have no modes.
            let _ = shut(&entry.path(), file.permissions().mode());
        }
    }
    Ok(())
}

/// The mode of a directory that only its owner can enter.
#[cfg(unix)]
pub(super) const PRIVATE: u32 = 0o700;

/// Returns a builder of directories that only their owner can enter.
pub(super) fn private_directory() -> fs::DirBuilder {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, PRIVATE);
    builder
}

/// Makes the names of the files in a directory durable.
pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    fs::File::open(path)?.sync_all()
}

/// The engine that wrote a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryKind {
    /// RocksDB. A program without the feature `rocksdb` cannot read the directory.
    Rocksdb,
    /// [`LogEngine`].
    Log,
}

impl DirectoryKind {
    /// Detects the engine of the directory `path`. Returns `None` if there is no store.
    #[must_use]
    pub fn of(path: impl AsRef<Path>) -> Option<Self> {
        // After an interrupted restore or rebuild, the database may still be in a subdirectory.
        let mut places = draft::PLACES.iter().map(|place| path.as_ref().join(place));
        places.find_map(|place| {
            // Each database of RocksDB has a file of this name.
            if place.join("CURRENT").exists() {
                return Some(Self::Rocksdb);
            }
            LogEngine::is_in(place).then_some(Self::Log)
        })
    }
}

/// Opens the store in `path` with these families and default options, whatever engine wrote it.
///
/// # Errors
/// [`Error::NoStore`] if there is none, [`Error::NotBuiltIn`], or the engine's failure.
pub fn open_directory(
    path: impl AsRef<Path>,
    families: impl IntoIterator<Item = Family>,
) -> Result<Box<dyn Engine>> {
    let path = path.as_ref();
    match kind(path)? {
        DirectoryKind::Log => Ok(Box::new(LogEngine::open(
            path,
            families,
            &Default::default(),
        )?)),
        #[cfg(feature = "rocksdb")]
        DirectoryKind::Rocksdb => Ok(Box::new(super::RocksEngine::open(
            path,
            families,
            &Default::default(),
        )?)),
        #[cfg(not(feature = "rocksdb"))]
        DirectoryKind::Rocksdb => Err(Error::NotBuiltIn { path: path.into() }),
    }
}

/// Opens the store in `path` for reading, with all its families. Changes nothing.
///
/// # Errors
/// As those of [`open_directory`].
pub fn open_directory_read_only(path: impl AsRef<Path>) -> Result<Box<dyn Engine>> {
    let path = path.as_ref();
    match kind(path)? {
        DirectoryKind::Log => Ok(Box::new(LogEngine::open_read_only(path)?)),
        #[cfg(feature = "rocksdb")]
        DirectoryKind::Rocksdb => Ok(Box::new(super::RocksEngine::open_read_only(
            path,
            &Default::default(),
        )?)),
        #[cfg(not(feature = "rocksdb"))]
        DirectoryKind::Rocksdb => Err(Error::NotBuiltIn { path: path.into() }),
    }
}

fn kind(path: &Path) -> Result<DirectoryKind> {
    DirectoryKind::of(path).ok_or_else(|| Error::NoStore { path: path.into() })
}
