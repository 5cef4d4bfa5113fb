//! The interface between the log engine and the file system. `disk` implements it for real files;
//! simulators implement it to inject failures and crashes.

use std::io;
use std::path::Path;
use std::sync::Arc;

/// The files of one directory, by name.
pub trait Files: Send + Sync + 'static {
    /// Lists all files.
    ///
    /// # Errors
    /// The file system's failure, as for every method of this trait.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Creates an empty file, or truncates the existing one.
    fn create(&self, name: &str) -> io::Result<Arc<dyn LogFile>>;

    /// Opens a file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn LogFile>>;

    /// Renames a file, and replaces the one that has the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Deletes a file. Handles that are open can still read it.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes all created, renamed and deleted names durable.
    fn sync(&self) -> io::Result<()>;

    /// Free bytes on the disk; `None` if that is unknown.
    fn free_bytes(&self) -> Option<u64>;

    /// Links a file, which no longer changes, into the directory `to` under the same name. Copies
    /// it if the directories are on different disks.
    fn link(&self, name: &str, to: &Path) -> io::Result<()>;
}

/// An open file.
pub trait LogFile: Send + Sync {
    /// Reads some bytes at `offset`; none at the end of the file.
    ///
    /// # Errors
    /// The file system's failure, as for every method of this trait.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize>;

    /// As [`read_at`](Self::read_at), but returns `None` if that may wait for the disk, or fails.
    fn try_read_at(&self, bytes: &mut [u8], offset: u64) -> Option<usize> {
        self.read_at(bytes, offset).ok()
    }

    /// Writes all of `bytes` at `offset`. After an error, a part may be written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes everything written so far durable.
    fn sync(&self) -> io::Result<()>;

    /// Length of the file.
    fn length(&self) -> io::Result<u64>;

    /// Truncates the file to `length` bytes.
    fn truncate(&self, length: u64) -> io::Result<()>;
}

/// Reads `length` bytes from `offset` on, or fewer if the file ends before.
pub(super) fn read(file: &dyn LogFile, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    let filled = fill(file, offset, &mut bytes)?;
    bytes.truncate(filled);
    Ok(bytes)
}

/// As [`read`], into a buffer. Returns the number of bytes read.
pub(super) fn fill(file: &dyn LogFile, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < bytes.len() {
        match file.read_at(&mut bytes[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Reads the whole file.
pub(super) fn read_all(file: &dyn LogFile) -> io::Result<Vec<u8>> {
    let length = usize::try_from(file.length()?).map_err(io::Error::other)?;
    read(file, 0, length)
}

/// Returns `None` instead of the error that there is no such file.
pub(super) fn if_found<R>(outcome: io::Result<R>) -> io::Result<Option<R>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}
