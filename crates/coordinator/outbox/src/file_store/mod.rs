//! The durable store of an outbox: an append-only log in a directory.
//!
//! A *record* is one write to the log, and an *entry* one message in it. The index in memory has
//! the *extent* (offset and length) of each entry. A compaction writes the waiting messages to a
//! *draft*, which then replaces the log.

mod disk;
mod frame;
mod index;
mod log;
mod record;
#[cfg(test)]
mod tests;

use std::fs::{self, File, TryLockError};
use std::path::{self, Path, PathBuf};
use std::{fmt, io};

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::disk::failed_at;
use self::index::Extent;
use self::log::Log;
use self::record::{APPENDED, Entry, REMOVED};
use crate::{Error, Message, Store, encoding};

const LOG: &str = "outbox.log";
const DRAFT: &str = "outbox.new";
const LOCK: &str = "outbox.lock";

/// Least number of bytes that a compaction frees, so that its two syncs are rare.
const GARBAGE_MIN: u64 = 1 << 20;

/// A store in a directory, for any message that serde can write and read.
///
/// Each append and each removal is one record in a log, and one sync. Bodies stay on disk. The
/// removal that makes more than half of the log garbage, and at least 1 MiB, also copies the
/// waiting messages to a new log. If that fails, the old log stays and a later removal tries again.
///
/// # Format
///
/// `FileStore` writes format 1: a file `outbox.log` with a header and one checksummed record of
/// less than 4 GiB per write. Bodies are MessagePack with field names, so you can later remove
/// fields and add optional ones. A renamed field needs `#[serde(alias)]`. As in JSON, `Some(None)`
/// and `Some(())` come back as `None`.
///
/// Opening the store discards a write that a crash left unfinished. A changed byte in any finished
/// write, including the last, causes `Error::Damaged`. A truncated file cannot be distinguished
/// from a crash.
pub struct FileStore {
    directory: PathBuf,
    log: Log,
    /// Size that the log must reach before the next attempt, after a compaction failed.
    compact_from: u64,
    /// Last, so that it is released after the log is closed.
    _lock: Lock,
}

impl FileStore {
    /// Opens the store in `directory`, and creates both if they are missing. Reads the whole log,
    /// and cuts a write that a crash left unfinished.
    ///
    /// Fails with [`Error::InUse`] while another store has the directory open, in any process, and
    /// with [`Error::Damaged`] if durable bytes have changed. A damaged log is left as it is.
    pub fn open(directory: impl AsRef<Path>) -> Result<Self, Error> {
        let directory = directory.as_ref();
        let directory = path::absolute(directory).map_err(failed_at(directory))?;
        disk::create_directory(&directory).map_err(failed_at(&directory))?;
        let lock = lock(&directory)?;
        let path = directory.join(LOG);
        let draft = directory.join(DRAFT);
        if !path.try_exists().map_err(failed_at(&path))? {
            Log::draft(&draft, 0)?.publish(&path)?;
        }
        let log = Log::open(&path)?;
        // A crash during a compaction may have left its draft.
        remove_if_present(&draft)?;
        Ok(Self {
            directory,
            log,
            compact_from: 0,
            _lock: lock,
        })
    }

    /// Reads the entry at `extent`, and returns what `read` makes of it.
    fn with_entry<T>(
        &self,
        extent: &Extent,
        read: impl FnOnce(Entry) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let bytes = self.log.read(extent)?;
        read(Entry::take(&mut &bytes[..]).ok_or_else(|| self.log.damaged(extent.offset))?)
    }

    /// Returns a message and its size in bytes.
    fn message<M: DeserializeOwned>(&self, id: u64) -> Result<(Message<M>, usize), Error> {
        let extent = self
            .log
            .index
            .extents
            .get(&id)
            .ok_or_else(|| Error::missing(id))?;
        self.with_entry(extent, |entry| match encoding::decode(entry.body) {
            Ok(body) => Ok((Message::new(id, body), extent.length)),
            Err(cause) => Err(Error::undecodable(entry.receiver, id, cause)),
        })
    }

    fn compact_if_due(&mut self) {
        let size = self.log.end;
        let live = self.log.index.bytes;
        // Without messages there is nothing to copy, so another attempt costs little.
        let is_postponed = size < self.compact_from && live > 0;
        if size - live < live.max(GARBAGE_MIN) || is_postponed {
            return;
        }
        let draft = self.directory.join(DRAFT);
        self.compact_from = 0;
        // The removal that led here is durable, so its caller must not see a failure.
        if self.log.compact(&draft).is_err() {
            let _ = remove_if_present(&draft);
            self.compact_from = size + GARBAGE_MIN;
        }
    }
}

impl<M: Serialize + DeserializeOwned> Store<M> for FileStore {
    fn load(&mut self, visit: &mut dyn FnMut(&str, u64)) -> Result<u64, Error> {
        for extent in self.log.index.extents.values() {
            self.with_entry(extent, |entry| {
                visit(entry.receiver, entry.id);
                Ok(())
            })?;
        }
        Ok(self.log.index.last_id)
    }

    fn append(&mut self, messages: Vec<(String, Message<M>)>) -> Result<(), Error> {
        let mut record = vec![APPENDED];
        for (receiver, message) in &messages {
            let body = &encoding::encode(&message.body)?;
            Entry {
                id: message.id,
                receiver,
                body,
            }
            .encode(&mut record);
        }
        self.log.append(&record)
    }

    fn read(&mut self, _: &str, ids: &[u64], bytes_max: usize) -> Result<Vec<Message<M>>, Error> {
        let mut messages = Vec::new();
        let mut bytes = 0;
        for &id in ids {
            let (message, size) = match self.message(id) {
                Ok(read) => read,
                Err(error) if messages.is_empty() => return Err(error),
                // The messages so far are returned. The next read begins here, and reports the
                // error.
                Err(_) => break,
            };
            messages.push(message);
            bytes += size;
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(messages)
    }

    fn remove(&mut self, _: &str, ids: &[u64]) -> Result<(), Error> {
        let mut record = vec![REMOVED];
        record.extend(ids.iter().flat_map(|id| id.to_le_bytes()));
        self.log.append(&record)?;
        self.compact_if_due();
        Ok(())
    }
}

impl fmt::Debug for FileStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileStore")
            .field("directory", &self.directory)
            .finish_non_exhaustive()
    }
}

/// A locked file.
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that is being started shares the descriptor.
        let _ = self.0.unlock();
    }
}

/// Locks a file of its own, because a compaction replaces the log.
fn lock(directory: &Path) -> Result<Lock, Error> {
    let path = directory.join(LOCK);
    let file = File::create(&path).map_err(failed_at(&path))?;
    match file.try_lock() {
        Ok(()) => Ok(Lock(file)),
        Err(TryLockError::WouldBlock) => Err(Error::InUse {
            path: directory.to_owned(),
        }),
        Err(TryLockError::Error(cause)) => Err(failed_at(&path)(cause)),
    }
}

fn remove_if_present(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => Err(failed_at(path)(cause)),
        _ => Ok(()),
    }
}
