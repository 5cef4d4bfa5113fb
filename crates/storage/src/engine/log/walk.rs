//! Reads the live entries of a segment in the order of its file, for compaction and scrubs. An
//! entry is *live* until its key is overwritten or deleted.
//!
//! A *walk* lists the entries once, from the [steps](super::step) of the segment (a file of the
//! log), and then reads their values a few at a time. The steps are the operations without their
//! values. They come from the segment's *index file*, or from the *head*, the end of the log in
//! memory, while it has none.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::fault::Fault;
use super::scan::Scan;
use super::segment::{self, Segment};
use super::step::{Extent, Steps};
use super::{Core, files};
use crate::Result;
use crate::engine::{EVERYTHING, Family};

/// A put: its key, and where its value is.
pub(super) struct Entry {
    pub(super) family: Family,
    pub(super) key: Bytes,
    pub(super) extent: Extent,
}

/// The entries of a segment that were alive when the walk began, and are not read yet.
pub(super) struct Walk {
    pub(super) segment: u32,
    pub(super) entries: VecDeque<Entry>,
    /// What the last step has read into.
    buffer: Bytes,
}

impl Walk {
    /// Reads a part of the file. Uses the last buffer again unless its values are still in use,
    /// since a new one must be filled with zeros first.
    fn read(&mut self, segment: &Arc<Segment>, from: u32, length: usize) -> Option<Bytes> {
        let last = std::mem::take(&mut self.buffer);
        let fitting = last.try_into_mut().ok().filter(|last| last.len() >= length);
        // The size is rounded up so that the next read, which may be a little longer, fits too.
        let mut buffer =
            fitting.unwrap_or_else(|| BytesMut::zeroed(length.next_multiple_of(16 << 10)));
        let file = segment.file().ok()?;
        let filled = files::fill(file.as_ref(), from.into(), &mut buffer[..length]).ok()?;
        self.buffer = buffer.freeze();
        Some(self.buffer.slice(..filled))
    }
}

/// Entries with their values, and the bytes that were read for them.
pub(super) type Stretch = (Vec<(Entry, Result<Bytes, Fault>)>, u64);

impl Core {
    /// Begins a walk, and mends the index file if it is damaged. The caller must hold the upkeep
    /// lock.
    pub(super) fn walk(&self, segment: &Segment) -> Result<Walk> {
        let number = segment.number;
        let unindexed = self.head.lock().steps_of(number).map(<[u8]>::to_vec);
        let steps = match unindexed {
            Some(steps) => Some(steps),
            None => self.indexed_steps(number)?,
        };
        let entries = match steps {
            Some(steps) => self.entries_among(number, &steps.into()),
            None => {
                // Compaction must empty this segment, since the next opening could not read it.
                segment.condemn("its records and its index file are damaged");
                self.entries_in_memory(number)?
            }
        };
        Ok(Walk {
            segment: number,
            entries,
            buffer: Bytes::new(),
        })
    }

    /// Reads the steps of a segment from its index file. If that is damaged, it reads the segment
    /// and writes the file again. Returns `None` if neither has all steps.
    fn indexed_steps(&self, number: u32) -> Result<Option<Vec<u8>>> {
        let read = self
            .descriptors
            .open(|files| segment::read_index(files, number));
        if let Ok(Some(steps)) = read {
            return Ok(Some(steps));
        }
        let scan = self.descriptors.open(|files| Scan::read(files, number));
        let mut scan = match scan {
            Ok(scan) => scan,
            Err(error) if super::descriptors::is_exhausted(&error) => {
                return Err(self.failed(&error));
            }
            Err(_) => return Ok(None),
        };
        scan.expect_complete();
        // Earlier releases left the puts of damaged values out of an index file.
        let puts = self.index.read().usage.of(number).puts;
        if scan.holes().next().is_some() || scan.steps().puts().count() != puts as usize {
            return Ok(None);
        }
        self.refuse_if_failed()?;
        let written =
            (self.descriptors).open(|files| segment::write_index(files, number, &scan.steps));
        written.map_err(|error| self.explain_write(&error))?;
        tracing::warn!(file = %segment::index_name(number), "damaged index file made again");
        Ok(Some(scan.steps))
    }

    /// Returns the live puts among the steps of a segment.
    fn entries_among(&self, number: u32, steps: &Bytes) -> VecDeque<Entry> {
        let index = self.index.read();
        let used = index.usage.of(number).clone();
        let families = index.view.tables.names();
        drop(index);
        let alive = Steps::of(number, steps).puts();
        let alive = alive.filter(|(.., extent)| used.is_alive(*extent));
        let entries = alive.filter_map(|(name, key, extent)| {
            let family = families.iter().find(|family| family.as_str() == name)?;
            let family = family.clone();
            let key = steps.slice_ref(key);
            Some(Entry {
                family,
                key,
                extent,
            })
        });
        entries.collect()
    }

    /// Finds the entries without the files. O(all keys).
    fn entries_in_memory(&self, number: u32) -> Result<VecDeque<Entry>> {
        let tables = self.index.read().view.tables.clone();
        let mut entries = Vec::new();
        for family in tables.names() {
            let all = tables.table(&family)?.range(EVERYTHING);
            let within = all.filter(|(_, extent)| extent.at.segment == number);
            entries.extend(within.map(|(key, extent)| Entry {
                family: family.clone(),
                key,
                extent: *extent,
            }));
        }
        entries.sort_unstable_by_key(|entry| entry.extent.nth);
        Ok(entries.into())
    }

    /// Reads the next entries at once: at most `count`, from about `limit_bytes` of the file, but
    /// at least one. Notes which of them are damaged.
    pub(super) fn read_on(
        &self,
        segment: &Arc<Segment>,
        walk: &mut Walk,
        count: usize,
        limit_bytes: usize,
    ) -> Result<Stretch> {
        // Take the entries, and find the span of the file that has their values.
        let mut entries = Vec::new();
        let mut span = None;
        while entries.len() < count
            && let Some(Entry { extent, .. }) = walk.entries.front()
        {
            if extent.length > 0 {
                let from = span.map_or(extent.at.offset, |(from, _)| from);
                if span.is_some() && extent.end().saturating_sub(from) as usize > limit_bytes {
                    break;
                }
                span = Some((from, extent.end()));
            }
            entries.extend(walk.entries.pop_front());
        }

        let read = span.and_then(|(from, to)| {
            let length = to.saturating_sub(from) as usize;
            Some((from, walk.read(segment, from, length)?))
        });
        let (from, bytes) = read.unwrap_or_default();

        // Check each value, and note damage or its end.
        let was_unreadable = self.index.read().is_unreadable(segment.number);
        let mut values = Vec::with_capacity(entries.len());
        for entry in entries {
            let found = entry.extent.within(from, &bytes);
            let value = match found.filter(|found| !found.is_empty()) {
                Some(found) => Ok(bytes.slice_ref(found)),
                // Reading the value alone tells whether it is damaged or unreadable.
                None => self.fetch(segment, entry.extent),
            };
            match &value {
                Ok(_) if was_unreadable => self.index.write().clear_damage(entry.extent),
                Ok(_) => {}
                // `damaged` notes the loss. Any other error, such as a lack of file descriptors,
                // ends the read.
                Err(fault) => match self.damaged(&entry.family, &entry.key, entry.extent, fault) {
                    crate::Error::Corrupted { .. } => {}
                    other => return Err(other),
                },
            }
            values.push((entry, value));
        }

        Ok((values, bytes.len() as u64))
    }
}
