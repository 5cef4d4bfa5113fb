//! Writes batches: they are collected in memory, written to the file together, and synced together.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::MutexGuard;

use super::head::{Head, Leaving};
use super::segment::{self, Segment};
use super::step::NewStep;
use super::{Core, descriptors, synced};
use crate::engine::Batch;
use crate::planted;
use crate::{Error, Result, waiting};

/// Bytes in memory beyond which a write first flushes.
const PENDING_BYTES_MAX: usize = 1 << 20;

/// Greatest size of a record.
const RECORD_BYTES_MAX: usize = 1 << 30;

/// Greatest size of a step without its keys and its value.
const STEP_BYTES_MAX: usize = 82;

/// Bytes of zeros written ahead of the log, so that few syncs must also update the file size.
const AHEAD_BYTES: u32 = 512 << 10;
static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; AHEAD_BYTES as usize]);

/// Syncs of more bytes than this gain less from the zeros than writing them costs.
const SMALL_SYNC_BYTES: u64 = 64 << 10;

/// Least size of a segment, unless the configured limit is lower.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;

/// Approximate number of segments with live data before they grow to their greatest size. Limits
/// how much of a small log is compacted at once.
const SEGMENTS: u64 = 32;

/// A segment is at most one part in this many of the disk's reserve, so that compaction always has
/// room for its live data.
const SEGMENTS_IN_RESERVE: u64 = 4;

/// Number of complete segments without an index file from which on the newest grows to its greatest
/// size. They may not be synced, and then keep their files open.
const UNINDEXED_MAX: usize = 8;

/// Steps of such segments in bytes beyond which a writer of much data writes their index files.
const UNINDEXED_BYTES_MAX: usize = 4 << 20;

/// Longest wait of that writer for the background work.
const UPKEEP_WAIT_MAX: Duration = Duration::from_millis(200);

/// Held while records are written to a file, so that they are written in order.
#[derive(Default)]
pub(super) struct Turn {
    /// The last segment that was written to, and how far it is filled with zeros.
    ahead: (u32, u32),
}

impl Core {
    pub(super) fn write(&self, batch: &Batch) -> Result<()> {
        self.refuse_if_failed()?;
        self.index.read().view.tables.check(batch)?;
        if batch.is_empty() {
            return Ok(());
        }

        let content_bytes = batch.content_bytes();
        let bytes = content_bytes + batch.len() * STEP_BYTES_MAX;
        let limit = RECORD_BYTES_MAX;
        if bytes > limit {
            return Err(Error::ValueLength { bytes, limit });
        }
        self.free_space.check(batch, bytes)?;

        let mut head = self.head.lock();
        if head.pending.len() >= PENDING_BYTES_MAX {
            drop(head);
            waiting::run(|| self.flush().inspect(|()| self.catch_up_with_indexes()))?;
            head = self.head.lock();
        }

        // The head is locked, so that two large batches do not count on the same room.
        let unwritten = head.unwritten_bytes();
        self.free_space.check_fit(batch, content_bytes, unwritten)?;

        head.has_format_8 |= !self.is_format_held.load(Ordering::Relaxed);
        let bytes = self.append(&mut head, batch.as_slice().iter().map(NewStep::from));
        drop(head);
        self.counters.written.fetch_add(bytes, Ordering::SeqCst);
        Ok(())
    }

    /// Writes the index files that are far behind, since their steps wait in memory. A drop of a
    /// keyspace deletes keys faster than the thread writes these files.
    fn catch_up_with_indexes(&self) {
        let head = self.head.lock();
        let waiting: usize = head.complete.iter().map(|each| each.steps.len()).sum();
        let is_behind = head.complete.len() > 1 && waiting > UNINDEXED_BYTES_MAX;
        drop(head);
        // The wait is bounded, since a checkpoint may hold the lock for long.
        if is_behind && let Some(_upkeep) = self.upkeep.try_lock_for(UPKEEP_WAIT_MAX) {
            // After a failure the upkeep thread tries again, and reports it.
            let _ = self.write_indexes();
        }
    }

    /// Appends a record and makes it visible. Returns its size.
    pub(super) fn append<'a>(
        &self,
        head: &mut Head,
        steps: impl Iterator<Item = NewStep<'a>> + Clone,
    ) -> u64 {
        let segment = head.segment.number;
        let before = head.pending.len();
        let steps = head.append(steps);
        self.index.write().apply(segment, steps);
        (head.pending.len() - before) as u64
    }

    /// Returns whether the files must keep the format of earlier releases if they have it. Until
    /// its first write, the caller may still ask for that.
    pub(super) fn holds_format(&self) -> bool {
        self.is_format_held.load(Ordering::Relaxed)
            || self.counters.written.load(Ordering::Relaxed) == 0
    }

    /// Writes all earlier records to the file. Records that cannot be written stay in memory for
    /// the next attempt.
    pub(super) fn flush(&self) -> Result<()> {
        self.refuse_if_failed()?;
        let mut turn = waiting::lock(&self.turn);
        let left = self.head.lock().leaving.clone();
        if let Some(left) = left {
            self.hand_over(left, &mut turn)?;
        }
        let mut head = self.head.lock();
        if head.pending.is_empty() {
            return Ok(());
        }
        let next = self.next_segment(&mut head)?;
        let leaving = head.take_pending(next);
        drop(head);
        self.hand_over(leaving, &mut turn)
    }

    fn hand_over(&self, leaving: Leaving, turn: &mut Turn) -> Result<()> {
        let Leaving {
            segment,
            from,
            records,
        } = leaving;
        let file = segment.file().map_err(|error| self.explain_write(&error))?;
        let written = file.write_at(&records, from.into());
        written.map_err(|error| self.explain_write(&error))?;
        let bytes = records.len() as u64;
        let end = from + records.len() as u32;
        segment.set_written(end);
        self.counters.log_bytes.fetch_add(bytes, Ordering::Relaxed);
        drop(records);
        let mut head = self.head.lock();
        head.has_left();
        head.unsynced_bytes += bytes;
        let has_small_syncs = head.unsynced_bytes.max(head.usual_sync_bytes) < SMALL_SYNC_BYTES;
        let goes_on = head.segment.number == segment.number;
        drop(head);
        if has_small_syncs && goes_on && turn.ahead < (segment.number, end) {
            let to = (end + AHEAD_BYTES).min(self.segment_bytes()).max(end);
            // These zeros are optional: if the disk is full, the next records will fail.
            let written = file.write_at(&ZEROS[..(to - end) as usize], end.into());
            turn.ahead = (segment.number, written.map_or(end, |()| to));
        }
        Ok(())
    }

    /// Makes all earlier writes durable.
    pub(super) fn sync(&self) -> Result<()> {
        self.flush()?;

        // Syncs run one at a time. Linux reports a failed write to only one of two concurrent
        // syncs, and the other would acknowledge lost data.
        let synced_file = self.syncing.lock();
        self.refuse_if_failed()?;

        // Find the segments with unsynced writes.
        let mut head = self.head.lock();
        let target = head.handed_over();
        let files_made = head.files_made;
        if head.synced >= target {
            return Ok(());
        }
        let complete = head.complete.iter().map(|complete| &complete.segment);
        let complete = complete.filter(|_| !planted::is("log-sync-forgotten"));
        let segments = complete
            .chain([&head.segment])
            .filter(|segment| (head.synced.segment..=target.segment).contains(&segment.number));
        let segments: Vec<Arc<Segment>> = segments.cloned().collect();
        let is_named = head.files_named >= files_made;
        head.begin_sync();
        drop(head);

        // Sync them without the lock of the head, and the directory too if it has new files.
        let name = || self.descriptors.open(|files| files.sync());
        let synced = segments
            .iter()
            .try_for_each(|segment| segment.file()?.sync())
            .and_then(|()| if is_named { Ok(()) } else { name() });
        // After any error, the content of the disk is unknown.
        synced.map_err(|error| match self.failed(&error) {
            missed if planted::is("log-sync-failure-missed") => missed,
            failure => self.must_reopen(failure),
        })?;
        self.counters.log_syncs.fetch_add(1, Ordering::Relaxed);

        // Record how far the log is durable.
        let mut head = self.head.lock();
        head.synced = target;
        head.files_named = files_made;
        drop(head);
        let complete = segments.iter().filter(|s| s.number < target.segment);
        complete.for_each(Segment::release);

        let noted = synced_file
            .as_deref()
            .map(|file| synced::note(file, target));
        if let Some(Err(error)) = noted {
            // The writes are durable all the same.
            tracing::debug!(%error, "synced position not noted");
        }
        Ok(())
    }

    /// Writes a mark that the whole log is synced, durably, unless there is one.
    pub(super) fn mark(&self) -> Result<()> {
        let mut head = self.head.lock();
        if !head.needs_mark() {
            return Ok(());
        }
        head.mark();
        drop(head);
        self.sync()
    }

    /// Completes the newest segment unless it is empty, and writes all index files.
    pub(super) fn seal(&self) -> Result<()> {
        let is_used = self.head.lock().end().offset > 0;
        if is_used {
            self.complete_segment()?;
        }
        self.sync()?;
        self.write_indexes()
    }

    /// Continues the log in a new segment, durably.
    pub(super) fn complete_segment(&self) -> Result<()> {
        let mut head = self.head.lock();
        let number = head.segment.number;
        head.mark();
        head.is_full = true;
        drop(head);
        self.sync()?;
        if self.head.lock().synced.segment == number {
            let error = io::Error::other("too many open files for a new segment");
            return Err(self.failed(&error));
        }
        Ok(())
    }

    /// Syncs the complete segments, and writes their index files. The caller must hold the upkeep
    /// lock.
    pub(super) fn write_indexes(&self) -> Result<()> {
        let head = self.head.lock();
        let Some(last) = head.complete.last().map(|last| last.segment.number) else {
            return Ok(());
        };
        let is_synced = last < head.synced.segment;
        drop(head);
        if !is_synced {
            self.sync()?;
        }
        loop {
            let first = self.head.lock().complete.first().cloned();
            let Some(complete) = first.filter(|first| first.segment.number <= last) else {
                return self.sync_directory();
            };
            let segment = &complete.segment;
            let steps = &complete.steps;
            let written = self.descriptors.open(|files| {
                // Removes the zeros after its end.
                segment.file()?.truncate(segment.written().into())?;
                segment::write_index(files, segment.number, steps)
            });
            written.map_err(|error| self.explain_write(&error))?;
            self.head.lock().complete.remove(0);
        }
    }

    /// Makes the names of the index files and the file `SYNCED` durable.
    pub(super) fn sync_directory(&self) -> Result<()> {
        let syncing = self.syncing.lock();
        self.refuse_if_failed()?;
        // This sync may get the only report that the name of a segment was not written, so a
        // failure must stop the log, as that of any other sync does.
        match self.descriptors.open(|files| files.sync()) {
            Ok(()) => {}
            Err(error) if descriptors::is_exhausted(&error) => return Err(self.failed(&error)),
            Err(error) => return Err(self.must_reopen(self.failed(&error))),
        }
        let file = syncing.clone();
        drop(syncing);
        let synced = file.map_or(Ok(()), |file| file.sync());
        synced.map_err(|error| self.explain_write(&error))
    }

    /// Returns a new segment if the newest one ends with the pending records. The caller must hold
    /// the turn, so that no other segment begins meanwhile.
    fn next_segment(&self, head: &mut MutexGuard<'_, Head>) -> Result<Option<Arc<Segment>>> {
        let limit = match head.complete.len() {
            ..UNINDEXED_MAX => self.segment_bytes(),
            _ => self.segment_bytes_max(),
        };
        let number = head.segment.number + 1;
        let length = head.end().offset;
        if !head.is_full && length < limit {
            return Ok(None);
        }

        // Writers, and readers of new values, must not wait for the disk behind the lock.
        let name = segment::log_name(number);
        let create = || self.descriptors.open(|files| files.create(&name));
        let file = match MutexGuard::unlocked(head, || waiting::run(create)) {
            Ok(file) => file,
            Err(error)
                if descriptors::is_exhausted(&error) && (length as usize) < RECORD_BYTES_MAX =>
            {
                return Ok(None);
            }
            Err(error) => return Err(self.explain_write(&error)),
        };
        let segment = Segment::new(&self.descriptors, number, Some(file), 0);
        self.index.write().add(Arc::clone(&segment));
        head.files_made += 1;
        Ok(Some(segment))
    }

    /// Size at which a segment is complete.
    pub(super) fn segment_bytes(&self) -> u32 {
        let share = self.index.read().usage.live_bytes / SEGMENTS;
        let limit = self.segment_bytes_max().into();
        share.max(SEGMENT_BYTES_MIN).min(limit) as u32
    }

    fn segment_bytes_max(&self) -> u32 {
        let by_reserve = match self.options.free_space_bytes_min {
            0 => u64::MAX,
            reserve => (reserve / SEGMENTS_IN_RESERVE).max(SEGMENT_BYTES_MIN),
        };
        by_reserve.min(self.options.segment_bytes_max.into()) as u32
    }

    /// A full disk and a lack of descriptors are temporary. After any other failure, nothing more
    /// is written.
    pub(super) fn explain_write(&self, error: &io::Error) -> Error {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::DiskFull {
                engine: super::NAME,
                reason: format!("{}: {error}", self.path.display()).into(),
            },
            _ if descriptors::is_exhausted(error) => self.failed(error),
            _ => self.must_reopen(self.failed(error)),
        }
    }
}
