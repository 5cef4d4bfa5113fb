//! The operations by which the file store changes the disk. Writes, cuts, syncs and renames call
//! `fault` first, through which tests make them fail.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;

#[cfg(test)]
use super::tests::fault;
use crate::Error;

#[cfg(not(test))]
fn fault() -> io::Result<()> {
    Ok(())
}

/// Returns a function that adds `path` to an error.
pub(super) fn failed_at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |cause| Error::Io {
        path: path.to_owned(),
        cause,
    }
}

pub(super) fn write(mut file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
    fault()?;
    file.seek(SeekFrom::Start(offset))?;
    file.write_all(bytes)
}

pub(super) fn cut(file: &File, length: u64) -> io::Result<()> {
    fault()?;
    file.set_len(length)
}

pub(super) fn sync(file: &File) -> io::Result<()> {
    fault()?;
    file.sync_data()
}

pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fault()?;
    fs::rename(from, to)
}

/// Makes the name of a file or directory durable. `path` is absolute.
pub(super) fn sync_name(path: &Path) -> io::Result<()> {
    fault()?;
    match path.parent() {
        // Other systems cannot open a directory as a file.
        Some(directory) if cfg!(unix) => File::open(directory)?.sync_all(),
        _ => Ok(()),
    }
}

/// Creates the directory, for its owner only, and those above it, durably. `directory` is absolute.
pub(super) fn create_directory(directory: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = directory
        .ancestors()
        .take_while(|path| !path.exists())
        .collect();

    directory.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(directory)?;

    missing.into_iter().try_for_each(sync_name)
}
