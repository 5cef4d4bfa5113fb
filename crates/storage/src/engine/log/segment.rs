//! The files of the log. A *segment* is one numbered file of records. Once it is complete, it gets
//! an *index file* with its [steps](super::step), which recovery reads instead of the segment.
//!
//! A segment is *condemned* if its file is damaged or missing, and *retired* once compaction has
//! given it up.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::RwLock;

use super::descriptors::Descriptors;
use super::files::{self, Files, LogFile};
use crate::waiting;

/// A log file.
pub(super) struct Segment {
    pub(super) number: u32,
    descriptors: Arc<Descriptors>,
    /// `None` while the file is closed.
    file: RwLock<Option<Arc<dyn LogFile>>>,
    /// Length of its records in the file.
    written: AtomicU32,
    /// The next opening could not read it, so compaction must empty it first.
    is_condemned: AtomicBool,
    /// Its files are deleted once no snapshot needs them.
    is_retired: AtomicBool,
}

impl Segment {
    /// Creates a segment. If `file` is given, it stays open until [`release`](Self::release): a
    /// failed write may be reported only to its descriptor.
    pub(super) fn new(
        descriptors: &Arc<Descriptors>,
        number: u32,
        file: Option<Arc<dyn LogFile>>,
        written: u32,
    ) -> Arc<Self> {
        Arc::new(Self {
            number,
            descriptors: Arc::clone(descriptors),
            file: RwLock::new(file),
            written: AtomicU32::new(written),
            is_condemned: AtomicBool::new(false),
            is_retired: AtomicBool::new(false),
        })
    }

    pub(super) fn file_if_open(&self) -> Option<Arc<dyn LogFile>> {
        self.file.read().clone()
    }

    /// Returns the file, and opens it if it is closed.
    pub(super) fn file(self: &Arc<Self>) -> io::Result<Arc<dyn LogFile>> {
        if let Some(file) = self.file_if_open() {
            return Ok(file);
        }
        let name = log_name(self.number);
        let file = waiting::run(|| self.descriptors.open(|files| files.open(&name)))?;
        let is_first = self.file.write().replace(Arc::clone(&file)).is_none();
        if is_first {
            self.release();
        }
        Ok(file)
    }

    /// Allows the file to be closed. It must be complete and synced.
    pub(super) fn release(self: &Arc<Self>) {
        self.descriptors.add(self);
    }

    /// Closes the file, unless the segment is condemned: its name may be gone then.
    pub(super) fn close(&self) {
        if !self.is_condemned() {
            *self.file.write() = None;
        }
    }

    pub(super) fn written(&self) -> u32 {
        self.written.load(Ordering::Acquire)
    }

    pub(super) fn set_written(&self, end: u32) {
        self.written.store(end, Ordering::Release);
    }

    pub(super) fn is_condemned(&self) -> bool {
        self.is_condemned.load(Ordering::Relaxed)
    }

    pub(super) fn condemn(&self, damage: &str) {
        if !self.is_condemned.swap(true, Ordering::Relaxed) {
            tracing::warn!(file = %log_name(self.number), damage, "file set aside");
        }
    }

    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        if !*self.is_retired.get_mut() {
            return;
        }
        for file in [index_name(self.number), log_name(self.number)] {
            // The next opening tries again.
            let removed = waiting::run(|| self.descriptors.files.remove(&file));
            if let Err(error) = files::if_found(removed) {
                tracing::warn!(%file, %error, "file not deleted");
            }
        }
    }
}

const LOG: &str = "log-";
const INDEX: &str = "index-";
/// Suffix of an incomplete index file.
const DRAFT: &str = ".new";

pub(super) fn log_name(number: u32) -> String {
    format!("{LOG}{number:010}")
}

pub(super) fn index_name(number: u32) -> String {
    format!("{INDEX}{number:010}")
}

/// Number of the segment if this is the name of a log file.
pub(super) fn number_of_log(name: &str) -> Option<u32> {
    number(name.strip_prefix(LOG)?)
}

/// Number of the segment if this is the name of an index file.
pub(super) fn number_of_index(name: &str) -> Option<u32> {
    number(name.strip_prefix(INDEX)?)
}

/// Returns whether this is the name of an incomplete index file.
pub(super) fn is_draft(name: &str) -> bool {
    name.strip_suffix(DRAFT).and_then(number_of_index).is_some()
}

fn number(digits: &str) -> Option<u32> {
    (digits.len() == 10).then(|| digits.parse().ok()).flatten()
}

const INDEX_MAGIC: [u8; 4] = *b"dki1";

/// Writes the index file of a complete, synced segment. Its name is not durable yet.
pub(super) fn write_index(files: &dyn Files, number: u32, steps: &[u8]) -> io::Result<()> {
    let name = index_name(number);
    // Recovery trusts an index file, so it gets its name only once it is whole and synced.
    let draft = format!("{name}{DRAFT}");
    let file = files.create(&draft)?;
    let head = [INDEX_MAGIC, index_checksum(number, steps).to_le_bytes()].concat();
    let written = (file.write_at(&head, 0))
        .and_then(|()| file.write_at(steps, head.len() as u64))
        .and_then(|()| file.sync());
    if written.is_err() {
        // It may have taken the last free space of the disk. Otherwise the next opening deletes it.
        let _ = files.remove(&draft);
    }
    written.and_then(|()| files.rename(&draft, &name))
}

/// Reads the steps in a segment's index file. Returns `None` if there is none, or if it is damaged.
pub(super) fn read_index(files: &dyn Files, number: u32) -> io::Result<Option<Vec<u8>>> {
    let Some(file) = files::if_found(files.open(&index_name(number)))? else {
        return Ok(None);
    };
    let mut bytes = files::read_all(file.as_ref())?;
    let Some((head, steps)) = bytes.split_first_chunk::<8>() else {
        return Ok(None);
    };
    let checksum = index_checksum(number, steps).to_le_bytes();
    if *head != *[INDEX_MAGIC, checksum].as_flattened() {
        return Ok(None);
    }
    bytes.drain(..8);
    Ok(Some(bytes))
}

fn index_checksum(number: u32, steps: &[u8]) -> u32 {
    crate::checksum::of_parts(&[&number.to_le_bytes(), steps])
}
