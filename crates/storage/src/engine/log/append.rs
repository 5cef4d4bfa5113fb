//! The write path of the log. Many batches share one write to the file, and even more share one
//! fsync.
//!
//! Each batch becomes one *record*, which passes through three stages:
//!
//! 1. `write` appends it to the *pending* records of the [`Head`], which is the end of the log in
//!    memory. Readers see it from then on.
//! 2. `flush` writes all pending records to the newest *segment*, which is one file of the log.
//!    Meanwhile the records are *in flight*: they stay in the head, for readers and for another
//!    attempt if the write fails.
//! 3. `sync` makes the flushed records durable.
//!
//! A segment that has reached its size is *complete*, and the log continues in a new one. The
//! complete segment later gets an *index file*, so that recovery need not read the segment itself.
//! That file lists its *steps*: the operations of its records, without their values. Index files
//! are normally written by the background work (*upkeep*).
//!
//! A *mark* is a record that says how far the log was synced. Recovery uses it to tell lost data
//! from a write that a crash has interrupted.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::MutexGuard;

use super::head::{Head, InFlight};
use super::segment::{self, Segment};
use super::step::NewStep;
use super::{Core, descriptors, synced};
use crate::engine::Batch;
use crate::planted;
use crate::{Error, Result, waiting};

/// Size of the pending records from which on a write first flushes them, to bound their memory.
const PENDING_BYTES_MAX: usize = 1 << 20;

/// Greatest size of a record.
const RECORD_BYTES_MAX: usize = 1 << 30;

/// Greatest size of a step without its keys and its value.
const STEP_BYTES_MAX: usize = 82;

/// Bytes of zeros by which a segment is extended ahead of its records, so that few syncs must also
/// update the file size.
const PREALLOCATED_BYTES: u32 = 512 << 10;
static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; PREALLOCATED_BYTES as usize]);

/// Syncs of more bytes than this gain less from the zeros than writing them costs.
const SMALL_SYNC_BYTES: u64 = 64 << 10;

/// Least size of a segment, unless the configured limit is lower.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;

/// The live data is divided by this number to get the size of a segment, within its limits. So a
/// compaction of one segment copies only a small part of a small log.
const SEGMENTS_TARGET: u64 = 32;

/// So many segments must fit into the disk's reserve (`free_space_bytes_min`), so that compaction
/// always has the free space to copy the live data of one.
const SEGMENTS_IN_RESERVE: u64 = 4;

/// Once so many complete segments lack an index file, the newest segment grows to the greatest
/// size. Such segments may be unsynced, and then each of them keeps a file open.
const UNINDEXED_MAX: usize = 8;

/// Bytes of steps that may wait in memory for their index files. Beyond that, a writer that has to
/// flush also writes these files.
const UNINDEXED_BYTES_MAX: usize = 4 << 20;

/// Longest wait of that writer for the lock of the background work.
const UPKEEP_WAIT_MAX: Duration = Duration::from_millis(200);

/// State behind the flush lock. One flush runs at a time, so that records reach the files in order.
#[derive(Default)]
pub(super) struct FlushState {
    /// Segment number and offset at which the preallocated zeros end.
    preallocated_to: (u32, u32),
}

impl Core {
    /// Appends a batch as one record. Readers see it at once, but it is not in a file yet.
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
            // The flush takes this lock itself. `waiting::run` tells the program that the thread
            // may block on the disk.
            drop(head);
            waiting::run(|| self.flush().inspect(|()| self.catch_up_with_indexes()))?;
            head = self.head.lock();
        }

        // The head is locked, so that two large batches do not count on the same free space.
        let unwritten = head.unwritten_bytes();
        self.free_space.check_fit(batch, content_bytes, unwritten)?;

        // The log moves to the newer file format, unless earlier releases must still read it.
        head.has_format_8 |= !self.is_format_held.load(Ordering::Relaxed);
        let bytes = self.append(&mut head, batch.as_slice().iter().map(NewStep::from));
        drop(head);
        self.counters.written.fetch_add(bytes, Ordering::SeqCst);
        Ok(())
    }

    /// Writes the missing index files if the background thread is far behind, since their content
    /// waits in memory. A drop of a keyspace deletes keys faster than that thread writes the files.
    fn catch_up_with_indexes(&self) {
        let head = self.head.lock();
        let backlog_bytes: usize = head.complete.iter().map(|each| each.steps.len()).sum();
        let is_behind = head.complete.len() > 1 && backlog_bytes > UNINDEXED_BYTES_MAX;
        drop(head);
        // The wait is bounded, since a checkpoint may hold the lock for long.
        if is_behind && let Some(_upkeep) = self.upkeep.try_lock_for(UPKEEP_WAIT_MAX) {
            // After a failure the background thread tries again, and reports it.
            let _ = self.write_indexes();
        }
    }

    /// Adds a record to the pending ones, and applies it to the index of keys so that readers see
    /// it. Returns the number of bytes added.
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

    /// Returns whether files in the format of earlier releases must stay in it. That is assumed
    /// until the first write, since the program may still call `hold_format`.
    pub(super) fn holds_format(&self) -> bool {
        self.is_format_held.load(Ordering::Relaxed)
            || self.counters.written.load(Ordering::Relaxed) == 0
    }

    /// Writes all earlier records to the file. Records that cannot be written stay in memory for
    /// the next attempt.
    pub(super) fn flush(&self) -> Result<()> {
        self.refuse_if_failed()?;
        let mut state = waiting::lock(&self.flushing);

        // Records that are still in flight were left by a failed flush. They precede the pending
        // ones in the log, so they are written first.
        let unwritten = self.head.lock().in_flight.clone();
        if let Some(unwritten) = unwritten {
            self.write_in_flight(unwritten, &mut state)?;
        }

        let mut head = self.head.lock();
        if head.pending.is_empty() {
            return Ok(());
        }
        let next = self.next_segment(&mut head)?;
        let in_flight = head.take_pending(next);
        // Writers can append further records while these are written.
        drop(head);
        self.write_in_flight(in_flight, &mut state)
    }

    /// Writes the records in flight to their segment. After a failure they stay in the head.
    fn write_in_flight(&self, in_flight: InFlight, state: &mut FlushState) -> Result<()> {
        let InFlight {
            segment,
            from,
            records,
        } = in_flight;
        let file = segment.file().map_err(|error| self.explain_write(&error))?;
        let written = file.write_at(&records, from.into());
        written.map_err(|error| self.explain_write(&error))?;
        let bytes = records.len() as u64;
        let end = from + records.len() as u32;
        segment.set_written(end);
        self.counters.log_bytes.fetch_add(bytes, Ordering::Relaxed);

        // The head can reuse the buffer only if it has the last reference to it.
        drop(records);
        let mut head = self.head.lock();
        head.finish_flush();
        head.unsynced_bytes += bytes;
        let has_small_syncs = head.unsynced_bytes.max(head.usual_sync_bytes) < SMALL_SYNC_BYTES;
        let is_newest_segment = head.segment.number == segment.number;
        drop(head);

        // Once the records have passed the preallocated zeros, write more of them.
        if has_small_syncs && is_newest_segment && state.preallocated_to < (segment.number, end) {
            let to = (end + PREALLOCATED_BYTES)
                .min(self.segment_bytes())
                .max(end);
            // These zeros are optional: if the disk is full, the next records will fail.
            let written = file.write_at(&ZEROS[..(to - end) as usize], end.into());
            state.preallocated_to = (segment.number, written.map_or(end, |()| to));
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
        let target = head.flushed();
        let files_created = head.files_created;
        if head.synced >= target {
            return Ok(());
        }
        let complete = head.complete.iter().map(|complete| &complete.segment);
        // `planted::is` switches on a deliberate bug, and only in tests.
        let complete = complete.filter(|_| !planted::is("log-sync-forgotten"));
        let segments = complete
            .chain([&head.segment])
            .filter(|segment| (head.synced.segment..=target.segment).contains(&segment.number));
        let segments: Vec<Arc<Segment>> = segments.cloned().collect();
        let is_directory_synced = head.files_durable >= files_created;
        head.begin_sync();
        drop(head);

        // Sync them without the lock of the head, so that writes continue. The name of a new file
        // is durable only after a sync of the directory.
        let sync_directory = || self.descriptors.open(|files| files.sync());
        let synced = segments
            .iter()
            .try_for_each(|segment| segment.file()?.sync())
            .and_then(|()| {
                if is_directory_synced {
                    Ok(())
                } else {
                    sync_directory()
                }
            });
        // After any error, the content of the disk is unknown.
        synced.map_err(|error| match self.failed(&error) {
            missed if planted::is("log-sync-failure-missed") => missed,
            failure => self.must_reopen(failure),
        })?;
        self.counters.log_syncs.fetch_add(1, Ordering::Relaxed);

        // Record how far the log is durable.
        let mut head = self.head.lock();
        head.synced = target;
        head.files_durable = files_created;
        drop(head);

        // Segments that are complete and synced need not stay open.
        let complete = segments.iter().filter(|s| s.number < target.segment);
        complete.for_each(Segment::release);

        // A segment that is cut short loses its marks too. The file `SYNCED` reveals such a loss.
        let noted = synced_file
            .as_deref()
            .map(|file| synced::note(file, target));
        if let Some(Err(error)) = noted {
            // The writes are durable all the same.
            tracing::debug!(%error, "synced position not noted");
        }
        Ok(())
    }

    /// Appends a mark and syncs it, if all batches are synced but no mark says so yet.
    pub(super) fn write_mark(&self) -> Result<()> {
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
        let has_records = self.head.lock().end().offset > 0;
        if has_records {
            self.complete_segment()?;
        }
        self.sync()?;
        self.write_indexes()
    }

    /// Continues the log in a new segment, durably.
    pub(super) fn complete_segment(&self) -> Result<()> {
        let mut head = self.head.lock();
        let number = head.segment.number;
        // A flush changes the segment only if it has a record to write. The mark is that record.
        head.mark();
        head.is_full = true;
        drop(head);
        self.sync()?;
        // The flush stays in a full segment only if it had no file descriptor for the next one.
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
        // Recovery takes an index file as proof that its whole segment was synced.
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
                // A complete segment no longer needs its preallocated zeros.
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

    /// Creates the next segment if the pending records fill the newest one. The caller must hold
    /// the flush lock, so that no other segment begins meanwhile.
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
            // Without a file descriptor the newest segment grows on, and the next flush tries
            // again.
            Err(error)
                if descriptors::is_exhausted(&error) && (length as usize) < RECORD_BYTES_MAX =>
            {
                return Ok(None);
            }
            Err(error) => return Err(self.explain_write(&error)),
        };
        let segment = Segment::new(&self.descriptors, number, Some(file), 0);
        self.index.write().add(Arc::clone(&segment));
        head.files_created += 1;
        Ok(Some(segment))
    }

    /// Size at which a segment is complete.
    pub(super) fn segment_bytes(&self) -> u32 {
        let share = self.index.read().usage.live_bytes / SEGMENTS_TARGET;
        let limit = self.segment_bytes_max().into();
        share.max(SEGMENT_BYTES_MIN).min(limit) as u32
    }

    /// Greatest size of a segment that the options and the reserve of the disk allow.
    fn segment_bytes_max(&self) -> u32 {
        let by_reserve = match self.options.free_space_bytes_min {
            0 => u64::MAX,
            reserve => (reserve / SEGMENTS_IN_RESERVE).max(SEGMENT_BYTES_MIN),
        };
        by_reserve.min(self.options.segment_bytes_max.into()) as u32
    }

    /// Converts the error of a write. A full disk and a lack of file descriptors are temporary. Any
    /// other failure stops all writes until the log is opened again.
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
