//! The index of the outbox's log file: the *extent* (offset and length) of each stored message, by
//! its id. It lives in memory, and is rebuilt from the log at each start.
//!
//! A *record* is one write to the log. It has either *entries*, one for each new message, or the
//! ids of removed messages.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::record::{APPENDED, Entry, REMOVED, take_number};

/// The bytes of one entry.
pub(super) struct Extent {
    pub(super) offset: u64,
    pub(super) length: usize,
    /// Lets a read check one entry without the rest of its record.
    checksum: u64,
}

impl Extent {
    pub(super) fn holds(&self, entry: &[u8]) -> bool {
        xxh3_64(entry) == self.checksum
    }
}

/// The state that the records of a log add up to.
#[derive(Default)]
pub(super) struct Index {
    pub(super) extents: BTreeMap<u64, Extent>,
    /// Sum of the lengths of the extents.
    pub(super) bytes: u64,
    pub(super) last_id: u64,
}

impl Index {
    /// Applies the record that begins at `offset`. Returns `None` if it is malformed.
    pub(super) fn apply(&mut self, offset: u64, record: &[u8]) -> Option<()> {
        let (&kind, mut rest) = record.split_first()?;
        while !rest.is_empty() {
            match kind {
                APPENDED => {
                    let start = record.len() - rest.len();
                    let id = Entry::take(&mut rest)?.id;
                    self.insert(
                        id,
                        offset + start as u64,
                        &record[start..record.len() - rest.len()],
                    );
                }
                REMOVED => {
                    let extent = self.extents.remove(&take_number(&mut rest)?);
                    self.bytes -= extent.map_or(0, |extent| extent.length as u64);
                }
                _ => return None,
            }
        }
        Some(())
    }

    fn insert(&mut self, id: u64, offset: u64, entry: &[u8]) {
        let length = entry.len();
        let checksum = xxh3_64(entry);
        self.extents.insert(
            id,
            Extent {
                offset,
                length,
                checksum,
            },
        );
        self.bytes += length as u64;
        self.last_id = self.last_id.max(id);
    }
}
