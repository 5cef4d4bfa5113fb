//! The end of the log in memory: the records that are not in a file yet, and how far the log is
//! synced.
//!
//! Each batch is one *record* in a *segment*, a file of the log. Its *steps* are its operations
//! without their values; those of a complete segment become its *index file*. A *mark* is a record
//! that says how far the log was synced. *Format 8* is the newer format of the files, with shorter
//! steps. [`append`](super::append) describes how records move from here to the disk.

use std::sync::Arc;

use bytes::Bytes;

use super::position::Position;
use super::record;
use super::recover::Found;
use super::segment::Segment;
use super::step::{Encoding, Extent, NewStep, Step, Steps};

/// The end of the log. Writers append to it under its lock.
pub(super) struct Head {
    /// The newest segment.
    pub(super) segment: Arc<Segment>,
    /// The steps of all records of the segment.
    steps: Vec<u8>,
    /// Records that were not written to the file yet.
    pub(super) pending: Vec<u8>,
    /// Their offset in the segment.
    from: u32,
    /// Earlier records that are being written to the file, or could not be.
    pub(super) in_flight: Option<InFlight>,
    /// Buffer for the next records.
    spare: Vec<u8>,
    /// The segment ends with the pending records.
    pub(super) is_full: bool,
    /// Complete segments without an index file, the oldest first.
    pub(super) complete: Vec<Complete>,
    /// Everything before this is durable.
    pub(super) synced: Position,
    /// How far the log was synced, according to its last mark.
    marked: Position,
    /// End of the last batch.
    written: Position,
    /// The segment from which on an opening replays everything.
    pub(super) oldest: u32,
    /// Whether the log is written in format 8.
    pub(super) has_format_8: bool,
    /// Whether the newest segment has the step that announces format 8.
    has_format_step: bool,
    /// Bytes in the files for which no sync has begun.
    pub(super) unsynced_bytes: u64,
    /// A moving mean of the bytes that one sync covers.
    pub(super) usual_sync_bytes: u64,
    /// Number of files created since the opening, and how many of their names are durable.
    pub(super) files_created: u64,
    pub(super) files_durable: u64,
}

/// A complete segment.
#[derive(Clone)]
pub(super) struct Complete {
    pub(super) segment: Arc<Segment>,
    pub(super) steps: Bytes,
}

/// Records that are being written to the file.
#[derive(Clone)]
pub(super) struct InFlight {
    pub(super) segment: Arc<Segment>,
    pub(super) from: u32,
    pub(super) records: Arc<Vec<u8>>,
}

/// Larger buffers are not kept.
const SPARE_BYTES_MAX: usize = 4 << 20;

impl Head {
    /// The log continues at the end of `segment`. Everything before that is durable.
    pub(super) fn new(segment: Arc<Segment>, steps: Vec<u8>, found: &Found) -> Self {
        let end = Position {
            segment: segment.number,
            offset: segment.written(),
        };
        let has_format_step = Steps::of(end.segment, &steps).any(|step| step == Some(Step::Format));
        Self {
            segment,
            steps,
            pending: Vec::new(),
            from: end.offset,
            in_flight: None,
            spare: Vec::new(),
            is_full: false,
            complete: Vec::new(),
            synced: end,
            marked: Position { offset: 0, ..end },
            written: end,
            oldest: found.oldest,
            has_format_8: found.replay.has_format_8,
            has_format_step,
            unsynced_bytes: 0,
            usual_sync_bytes: 0,
            files_created: 0,
            files_durable: 0,
        }
    }

    /// Position of the next record.
    pub(super) fn end(&self) -> Position {
        Position {
            segment: self.segment.number,
            offset: self.from + self.pending.len() as u32,
        }
    }

    /// Returns the position before which all records are in a file.
    pub(super) fn flushed(&self) -> Position {
        let (segment, offset) = match &self.in_flight {
            Some(in_flight) => (in_flight.segment.number, in_flight.from),
            None => (self.segment.number, self.from),
        };
        Position { segment, offset }
    }

    /// Size of the records that are in no file yet.
    pub(super) fn unwritten_bytes(&self) -> usize {
        let in_flight = self.in_flight.as_ref();
        self.pending.len() + in_flight.map_or(0, |in_flight| in_flight.records.len())
    }

    /// The first segment without an index file.
    pub(super) fn first_unindexed(&self) -> u32 {
        let complete = self.complete.first().map(|complete| &complete.segment);
        complete.unwrap_or(&self.segment).number
    }

    /// Size of the complete segments without an index file.
    pub(super) fn unindexed_bytes(&self) -> u64 {
        let segments = self.complete.iter().map(|complete| &complete.segment);
        segments.map(|segment| u64::from(segment.written())).sum()
    }

    /// Returns the steps of a segment that has no index file.
    pub(super) fn steps_of(&self, number: u32) -> Option<&[u8]> {
        let complete = self.complete.iter().map(|c| (&c.segment, &c.steps[..]));
        let mut all = complete.chain([(&self.segment, &self.steps[..])]);
        all.find_map(|(segment, steps)| (segment.number == number).then_some(steps))
    }

    /// Appends a record that changes keys, and returns its steps.
    pub(super) fn append<'a>(&mut self, steps: impl Iterator<Item = NewStep<'a>> + Clone) -> &[u8] {
        // Each flush begins with a mark, which so needs no write of its own.
        if self.pending.is_empty() {
            self.mark();
        }
        let known = self.write(steps);
        self.written = self.end();
        &self.steps[known..]
    }

    /// Appends a record, and returns the length of the steps before it.
    fn write<'a>(&mut self, steps: impl Iterator<Item = NewStep<'a>> + Clone) -> usize {
        if !self.has_format_8 && steps.clone().any(NewStep::needs_format_8) {
            tracing::warn!(format = 8, "format of the files raised");
            self.has_format_8 = true;
        }
        if self.has_format_8 && !self.has_format_step {
            self.has_format_step = true;
            self.note(Step::Format);
        }
        let encoding = if self.has_format_8 {
            Encoding::Short
        } else {
            Encoding::Long
        };
        let at = self.end();
        let known = self.steps.len();
        let steps = record::write(&mut self.pending, at, steps, encoding);
        self.steps.extend_from_slice(steps);
        known
    }

    /// Appends a mark with the position up to which the log is synced.
    pub(super) fn mark(&mut self) {
        let synced = self.synced;
        let oldest = self.oldest;
        self.note(Step::Mark { synced, oldest });
        self.marked = synced;
    }

    /// Returns whether all batches are synced, but no mark says so.
    pub(super) fn needs_mark(&self) -> bool {
        self.synced >= self.written && self.marked < self.written
    }

    /// Returns whether a mark or an index file is missing.
    pub(super) fn needs_upkeep(&self) -> bool {
        self.needs_mark() || !self.complete.is_empty()
    }

    /// Appends a record with one step that changes no key, such as a mark or a manifest.
    pub(super) fn note(&mut self, note: NewStep<'_>) {
        self.write([note].into_iter());
    }

    /// Counts the bytes of a sync that begins.
    pub(super) fn begin_sync(&mut self) {
        let bytes = std::mem::take(&mut self.unsynced_bytes);
        self.usual_sync_bytes = (7 * self.usual_sync_bytes + bytes) / 8;
    }

    /// Takes the pending records, which the caller must write next. With a new segment, the log
    /// continues there.
    pub(super) fn take_pending(&mut self, next: Option<Arc<Segment>>) -> InFlight {
        let segment = Arc::clone(&self.segment);
        let from = self.from;
        if let Some(next) = next {
            self.note(Step::End);
            // A copy has no spare capacity, and the buffer need not grow again.
            let steps = Bytes::copy_from_slice(&self.steps);
            self.steps.clear();
            self.complete.push(Complete {
                segment: std::mem::replace(&mut self.segment, next),
                steps,
            });
            self.from = 0;
            self.is_full = false;
            self.has_format_step = false;
        } else {
            self.from = self.end().offset;
        }
        let spare = std::mem::take(&mut self.spare);
        let records = Arc::new(std::mem::replace(&mut self.pending, spare));
        let in_flight = InFlight {
            segment,
            from,
            records,
        };
        self.in_flight = Some(in_flight.clone());
        in_flight
    }

    /// Forgets the records in flight, which are now in the file, and keeps their buffer for reuse.
    pub(super) fn finish_flush(&mut self) {
        let in_flight = self.in_flight.take();
        let buffer = in_flight.map(|written| Arc::try_unwrap(written.records));
        if let Some(Ok(mut records)) = buffer
            && records.capacity() <= SPARE_BYTES_MAX
        {
            records.clear();
            self.spare = records;
        }
    }

    /// Returns a value that is not in the file yet.
    pub(super) fn find(&self, value: Extent) -> Option<Bytes> {
        let within = |segment: &Segment, from: u32, records: &[u8]| {
            let start = value.at.offset.checked_sub(from)? as usize;
            let found = records.get(start..start + value.length as usize)?;
            (segment.number == value.at.segment).then(|| Bytes::copy_from_slice(found))
        };
        let in_flight = self.in_flight.as_ref();
        in_flight
            .and_then(|in_flight| within(&in_flight.segment, in_flight.from, &in_flight.records))
            .or_else(|| within(&self.segment, self.from, &self.pending))
    }
}
