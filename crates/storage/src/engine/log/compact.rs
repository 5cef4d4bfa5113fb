//! Compaction: copies the live values of the oldest segment to the end of the log, and then deletes
//! the segment.
//!
//! It is always the oldest one, so the log stays in the order of the writes. Deletions need no
//! copies, because there is no older value left that they could hide.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::Core;
use super::files;
use super::record::{Place, Step, Steps};
use super::segment::{self, Segment};
use crate::Result;
use crate::engine::Batch;
use crate::planted::{self, Bug};

/// A segment that is being copied.
pub(super) struct Compaction {
    number: u32,
    steps: Vec<u8>,
    /// Number of bytes that are done.
    done: usize,
}

/// Bytes to copy in one step, for which writers wait.
const STEP_BYTES: usize = 64 << 10;

/// Bytes that an entry counts in addition to its value.
const LOOK_BYTES: usize = 64;

/// Size that the log may have, in percent of its live data, in addition to one segment.
const PERCENT_MAX: u64 = 125;

/// Compaction pauses between steps unless the log exceeds its size by more than one part in this
/// many of the live data.
const BEHIND: u64 = 20;

/// Number of segments from which on small ones are merged.
const SEGMENTS_MAX: u64 = 64;

impl Core {
    /// Runs one step of a compaction. Returns whether there was one to run.
    pub(super) fn compact(&self, under_way: &mut Option<Compaction>) -> Result<bool> {
        let mut compaction = match under_way.take() {
            Some(compaction) => compaction,
            None => match self.next_compaction()? {
                Some(compaction) => compaction,
                None => return Ok(false),
            },
        };
        if self.copy(&mut compaction)? {
            self.remove(compaction.number)?;
        } else {
            *under_way = Some(compaction);
        }
        Ok(true)
    }

    /// Number of bytes by which the log exceeds its size.
    pub(super) fn excess_bytes(&self) -> u64 {
        let index = self.index.read();
        let sizes = index
            .segments
            .values()
            .map(|segment| u64::from(segment.written()));
        let (all, needed) = (sizes.sum::<u64>(), index.size.log_bytes);
        let count = index.segments.len() as u64;
        drop(index);
        let segment = u64::from(self.segment_bytes());
        if count > SEGMENTS_MAX && count * segment > 2 * all {
            return all;
        }
        all.saturating_sub(needed * PERCENT_MAX / 100 + segment)
    }

    /// Returns whether the log grows faster than compaction shrinks it.
    pub(super) fn is_behind(&self) -> bool {
        let needed = self.index.read().size.log_bytes;
        self.excess_bytes() > needed / BEHIND
    }

    fn next_compaction(&self) -> Result<Option<Compaction>> {
        // A copy is a write. As the first one after a recorded loss, it would end the report of the
        // loss.
        let is_loss_noted = self.has_lost && self.counters.written.load(Ordering::Relaxed) == 0;
        if is_loss_noted || self.excess_bytes() == 0 {
            return Ok(None);
        }
        let oldest = self.head.lock().oldest;
        // There is no index file before the segment is complete and synced.
        let steps = segment::read_index(self.files.as_ref(), oldest);
        let steps = steps.map_err(|error| self.failed(&error))?;
        Ok(steps.map(|steps| Compaction {
            number: oldest,
            steps,
            done: 0,
        }))
    }

    /// Copies the live values of the next part of the segment. Returns whether that was the last
    /// part.
    fn copy(&self, compaction: &mut Compaction) -> Result<bool> {
        let segment = self.index.read().segments.get(&compaction.number).cloned();
        let Some(segment) = segment else {
            return Ok(true);
        };
        let mut steps = Steps::of(compaction.number, &compaction.steps[compaction.done..]);
        let (mut puts, mut bytes) = (Vec::new(), 0);
        while bytes < STEP_BYTES
            && let Some(step) = steps.next()
        {
            bytes += LOOK_BYTES;
            if let Some(Step::Put { family, key, value }) = step {
                bytes += value.length as usize;
                // The first search waits for memory, so it runs before the writers are locked out.
                if self.index.read().newest(family, key, value).is_some() {
                    puts.push((family, key, value));
                }
            }
        }
        let values = Stretch::read(&segment, &puts);

        let mut head = self.head.lock();
        let mut index = self.index.write();
        let mut batch = Batch::new();
        for (family, key, value) in &puts {
            // Otherwise, the key was written again since.
            if let Some(family) = index.newest(family, key, *value) {
                let copy = values.get(*value);
                let copy = copy.map_or_else(|| self.read_file(&segment, *value), Ok)?;
                batch.put(&family, Bytes::copy_from_slice(key), copy);
            }
        }
        let copied = batch.content_bytes() as u64;
        if !batch.is_empty() {
            index.apply(head.append(&batch));
        }
        drop((index, head));
        let counters = &self.counters;
        counters
            .compacted
            .fetch_add(bytes as u64, Ordering::Relaxed);
        counters.copied.fetch_add(copied, Ordering::Relaxed);
        compaction.done = compaction.steps.len() - steps.rest();
        self.flush()?;
        Ok(steps.rest() == 0)
    }

    /// Deletes the oldest segment after its live values were copied.
    fn remove(&self, number: u32) -> Result<()> {
        if !planted::is(Bug::LogRemovedEarly) {
            self.sync()?;
        }
        let mut head = self.head.lock();
        head.oldest = number + 1;
        head.mark();
        drop(head);
        if !planted::is(Bug::LogRemovedEarly) {
            self.sync()?;
        }
        // Snapshots keep the file open.
        self.index.write().remove(number);
        let removed = [segment::index_name(number), segment::log_name(number)]
            .iter()
            .try_for_each(|name| self.files.remove(name));
        removed.map_err(|error| self.failed(&error))
    }
}

/// Several consecutive values, read at once.
struct Stretch {
    from: u32,
    bytes: Bytes,
}

impl Stretch {
    /// Reads nothing if the disk fails. Each value is then read by itself and reports its own
    /// error.
    fn read(segment: &Segment, puts: &[(&str, &[u8], Place)]) -> Self {
        let ends = puts.first().zip(puts.last());
        let (from, to) = ends.map_or((0, 0), |((.., first), (.., last))| {
            (first.at.offset, last.at.offset + last.length)
        });
        let length = to.saturating_sub(from) as usize;
        let bytes = files::read(segment.file.as_ref(), from.into(), length);
        let bytes = bytes.unwrap_or_default().into();
        Self { from, bytes }
    }

    /// Returns the value if it is undamaged.
    fn get(&self, value: Place) -> Option<Bytes> {
        let start = value.at.offset.checked_sub(self.from)? as usize;
        let range = start..start + value.length as usize;
        let found = self.bytes.get(range.clone())?;
        value.is(found).then(|| self.bytes.slice(range))
    }
}
