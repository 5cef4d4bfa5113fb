//! The append-only file of the outbox's file store, and its index. A *record* is one write: new
//! messages, or the ids of removed ones. Its *frame* has its length and checksums.
//!
//! Each record is synced before the next is written, so a crash can tear only the last one. After
//! the sync comes a *seal*, an empty frame that the next frame overwrites. A bad frame is therefore
//! torn if no frame or seal follows it, and damaged otherwise.
//!
//! A new or compacted log is written as a *draft* under another name, and then renamed.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use super::disk::{self, failed_at};
use super::frame::{FORMAT, FRAME_BYTES, Frame, HEADER_BYTES, Header};
use super::index::{Extent, Index};
use super::record::APPENDED;
use crate::Error;

/// Size from which a compaction begins a new record. Bounds its memory.
const COMPACTED_RECORD_BYTES: usize = 1 << 20;

pub(super) struct Log {
    file: File,
    path: PathBuf,
    /// The offset after the last record.
    pub(super) end: u64,
    pub(super) index: Index,
    /// Whether writes are refused after a failure. The disk may then differ from what is known
    /// here.
    is_stopped: bool,
}

impl Log {
    /// Begins a log at `draft`. It is durable only after [`publish`](Self::publish).
    pub(super) fn draft(draft: &Path, last_id: u64) -> Result<Self, Error> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(true);
        let log = Self::new(options.open(draft), draft, last_id)?;
        let header = Header {
            format: FORMAT,
            last_id,
        };
        disk::write(&log.file, 0, &header.encode()).map_err(failed_at(draft))?;
        Ok(log)
    }

    /// Reads and checks the log at `path`, and cuts a torn tail.
    pub(super) fn open(path: &Path) -> Result<Self, Error> {
        let mut log = Self::new(File::options().read(true).write(true).open(path), path, 0)?;
        log.replay()?;
        if log.has_frame_after_end().map_err(failed_at(path))? {
            return Err(log.damaged(log.end));
        }
        // A process that was killed may have left its last record or its rename without a sync.
        disk::cut(&log.file, log.end)
            .and_then(|()| disk::sync(&log.file))
            .and_then(|()| disk::sync_name(path))
            .map_err(failed_at(path))?;
        log.seal();
        Ok(log)
    }

    fn new(file: io::Result<File>, path: &Path, last_id: u64) -> Result<Self, Error> {
        Ok(Self {
            file: file.map_err(failed_at(path))?,
            path: path.to_owned(),
            end: HEADER_BYTES as u64,
            index: Index {
                last_id,
                ..Index::default()
            },
            is_stopped: false,
        })
    }

    /// Gives a draft the name `path`, in place of any file there. After a failure that file is
    /// unchanged. If only the new name may not be durable, the log is stopped instead.
    pub(super) fn publish(mut self, path: &Path) -> Result<Self, Error> {
        self.seal();
        disk::sync(&self.file)
            .and_then(|()| disk::rename(&self.path, path))
            .map_err(failed_at(&self.path))?;
        self.path = path.to_owned();
        self.is_stopped = disk::sync_name(path).is_err();
        Ok(self)
    }

    /// Adds a record, durably.
    pub(super) fn append(&mut self, record: &[u8]) -> Result<(), Error> {
        if self.is_stopped {
            return Err(Error::Stopped {
                path: self.path.clone(),
            });
        }
        if let Err(error) = self.write(record) {
            // A full disk may have free space later, so the log stays usable if the partial record
            // can be cut off.
            self.is_stopped = disk::cut(&self.file, self.end).is_err();
            self.seal();
            return Err(error);
        }
        if let Err(cause) = disk::sync(&self.file) {
            // A later sync may succeed although these pages were never written. For the same reason
            // the next start must not find them in the cache and build on them.
            self.is_stopped = true;
            let _ = disk::cut(&self.file, self.end);
            return Err(failed_at(&self.path)(cause));
        }
        self.advance(record)?;
        self.seal();
        Ok(())
    }

    /// Returns the bytes of an entry.
    pub(super) fn read(&self, extent: &Extent) -> Result<Vec<u8>, Error> {
        let mut file = &self.file;
        let mut entry = vec![0; extent.length];
        file.seek(SeekFrom::Start(extent.offset))
            .and_then(|_| file.read_exact(&mut entry))
            .map_err(failed_at(&self.path))?;
        extent
            .holds(&entry)
            .then_some(entry)
            .ok_or_else(|| self.damaged(extent.offset))
    }

    /// Writes the stored messages to `draft`, and continues with that file under this log's name.
    pub(super) fn compact(&mut self, draft: &Path) -> Result<(), Error> {
        let mut compacted = Self::draft(draft, self.index.last_id)?;
        let mut extents = self.index.extents.values().peekable();
        while extents.peek().is_some() {
            let mut record = vec![APPENDED];
            while let Some(extent) = extents.next_if(|_| record.len() < COMPACTED_RECORD_BYTES) {
                record.extend(self.read(extent)?);
            }
            compacted.write(&record)?;
            compacted.advance(&record)?;
        }
        *self = compacted.publish(&self.path)?;
        Ok(())
    }

    pub(super) fn damaged(&self, offset: u64) -> Error {
        Error::Damaged {
            path: self.path.clone(),
            offset,
        }
    }

    fn write(&self, record: &[u8]) -> Result<(), Error> {
        let too_large = || {
            format!(
                "one write has {} bytes, and the limit is 4 GiB",
                record.len()
            )
        };
        let frame = Frame::of(record).ok_or_else(|| Error::Unencodable(too_large().into()))?;
        let bytes = [&frame.encode(self.end), record].concat();
        disk::write(&self.file, self.end, &bytes).map_err(failed_at(&self.path))
    }

    /// Adds the record that begins at `end` to the index, and moves `end` past it.
    fn advance(&mut self, record: &[u8]) -> Result<(), Error> {
        let offset = self.end + FRAME_BYTES as u64;
        self.index
            .apply(offset, record)
            .ok_or_else(|| self.damaged(self.end))?;
        self.end = offset + record.len() as u64;
        Ok(())
    }

    /// Marks all records as whole. They are durable without the mark, so a failure is no error.
    fn seal(&self) {
        let _ = disk::write(&self.file, self.end, &Frame::seal().encode(self.end));
    }

    /// Applies the records up to the first that is not whole.
    fn replay(&mut self) -> Result<(), Error> {
        let path = self.path.clone();
        let mut reader = BufReader::new(self.file.try_clone().map_err(failed_at(&path))?);
        let mut next = |length: u64| {
            let mut bytes = Vec::new();
            let read = reader.by_ref().take(length).read_to_end(&mut bytes);
            read.map(|_| bytes).map_err(failed_at(&path))
        };
        let header = Header::decode(&next(HEADER_BYTES as u64)?).ok_or_else(|| self.damaged(0))?;
        if header.format != FORMAT {
            return Err(Error::Format {
                path,
                found: header.format,
                supported: FORMAT,
            });
        }
        self.index.last_id = header.last_id;
        while let Some(frame) = Frame::decode(&next(FRAME_BYTES as u64)?, self.end) {
            let record = next(frame.length.into())?;
            if record.is_empty() || !frame.holds(&record) {
                break;
            }
            self.advance(&record)?;
        }
        Ok(())
    }

    /// Returns whether a frame or a seal begins anywhere after the end. Every offset is tried,
    /// because the length of a bad frame cannot be trusted.
    fn has_frame_after_end(&self) -> io::Result<bool> {
        let mut reader = BufReader::new(&self.file);
        reader.seek(SeekFrom::Start(self.end + 1))?;
        let mut window = Vec::with_capacity(FRAME_BYTES);
        let mut offset = self.end + 1;
        for byte in reader.bytes() {
            window.push(byte?);
            if window.len() == FRAME_BYTES {
                if Frame::decode(&window, offset).is_some() {
                    return Ok(true);
                }
                window.remove(0);
                offset += 1;
            }
        }
        Ok(false)
    }
}
