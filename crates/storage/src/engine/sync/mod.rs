//! Group commit: many writes share one fsync.
//!
//! A write is first *applied*, which makes it visible, then *flushed* to the operating system, and
//! then *synced* to the disk. The writers that wait for one sync form a *round*. A failed sync or
//! flush *poisons* the store: it refuses writes, since the content of the disk is unknown.

mod batching_window;
mod round;
#[cfg(test)]
mod tests;
mod wait;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

pub use wait::SyncWait;

use batching_window::BatchingWindow;
use round::Rounds;
use wait::Wait;

use crate::engine::{Batch, Engine};
use crate::waiting::{self, Forecast};
use crate::{Error, Result};

/// What an acknowledged write survives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// The write is on disk. It waited for an fsync, which it may have shared with others.
    #[default]
    Sync,
    /// The operating system has the write, and it is on disk within this time. It waited for a
    /// flush, which it may have shared with others.
    Interval(Duration),
    /// The operating system has the write: it survives the end of the process, but not a power
    /// loss.
    Os,
}

/// What runs the syncs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SyncMode {
    /// A thread of the store, which sleeps while no write waits.
    #[default]
    Thread,
    /// The caller, with `run_pending_syncs`. For deterministic simulators.
    Manual,
}

/// Sequence number of a write, valid until the store is closed. A sync covers all writes up to a
/// number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteSeq(u64);

/// Interval between attempts to write again after the disk was full.
const DISK_RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Group commit over an engine.
///
/// A write gets its number after the engine applied it. So a sync that begins when the newest
/// number is `n` covers every write up to `n`. After a failed sync, the content of the disk is
/// unknown, and all further writes are refused until the engine is opened again (see Rebello et
/// al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020). If the sync failed
/// because the disk was full, the engine writes all visible data again as soon as there is space,
/// which also makes the content of the disk certain.
pub(crate) struct GroupCommit {
    shared: Arc<Shared>,
    durability: Durability,
    worker: Option<JoinHandle<()>>,
}

impl GroupCommit {
    pub(crate) fn new(
        engine: Arc<dyn Engine>,
        durability: Durability,
        mode: SyncMode,
    ) -> Result<Self> {
        let threaded = mode == SyncMode::Thread && engine.needs_sync();
        let shared = Arc::new(Shared {
            needs_sync: engine.needs_sync(),
            engine,
            applied: AtomicU64::new(0),
            synced: AtomicU64::new(0),
            flushed: AtomicU64::new(0),
            flushes: Forecast::of_writes(),
            poisoned: AtomicBool::new(false),
            sync_failures: AtomicU64::new(0),
            full: AtomicBool::new(false),
            write_failed: AtomicBool::new(false),
            queue: Mutex::new(Queue::default()),
            wake: Condvar::new(),
        });

        let worker = if threaded {
            let shared = Arc::clone(&shared);
            let interval = durability.interval();
            let thread = std::thread::Builder::new().name("dynamokv-sync".into());
            let spawned = thread.spawn(move || shared.serve(interval));
            Some(spawned.map_err(|error| Error::Thread {
                reason: error.to_string().into(),
            })?)
        } else {
            None
        };

        Ok(Self {
            shared,
            durability,
            worker,
        })
    }

    pub(crate) fn engine(&self) -> &Arc<dyn Engine> {
        &self.shared.engine
    }

    /// Refuses a batch for which a disk that was full still has no free space. Unlike a failed
    /// [`write`](Self::write), this leaves no doubt that nothing was written.
    pub(crate) fn admit(&self, batch: &Batch) -> Result<()> {
        if !self.shared.full.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.shared.engine.check_space_for(batch.claim())
    }

    /// Applies a batch and returns its number, for [`wait_durable`](Self::wait_durable) and
    /// [`wait_fsync`](Self::wait_fsync).
    pub(crate) fn write(&self, batch: Batch) -> Result<WriteSeq> {
        self.shared.refuse_if_poisoned()?;
        let written = self.shared.engine.write(batch);
        let was_full = self.shared.full.load(Ordering::Relaxed);
        // A success does not show that there is free space again, since deletes succeed on a full
        // disk.
        let full = matches!(written, Err(Error::DiskFull { .. }))
            || (was_full && self.shared.engine.check_free_space().is_err());
        if full != was_full {
            self.shared.full.store(full, Ordering::Relaxed);
        }
        if let Err(error) = written {
            self.shared.write_failed.store(true, Ordering::Release);
            return Err(error);
        }
        Ok(WriteSeq(
            self.shared.applied.fetch_add(1, Ordering::AcqRel) + 1,
        ))
    }

    /// Number of the newest write.
    pub(crate) fn newest(&self) -> WriteSeq {
        WriteSeq(self.shared.applied.load(Ordering::Acquire))
    }

    /// Number of the newest write that is as durable as configured.
    pub(crate) fn newest_durable(&self) -> WriteSeq {
        let settled = match self.durability {
            _ if !self.shared.needs_sync => &self.shared.applied,
            Durability::Sync => &self.shared.synced,
            Durability::Interval(_) | Durability::Os => &self.shared.flushed,
        };
        WriteSeq(settled.load(Ordering::Acquire))
    }

    /// Waits until the write is as durable as configured.
    pub(crate) fn wait_durable(&self, seq: WriteSeq) -> SyncWait {
        match self.durability {
            Durability::Sync => self.wait_fsync(seq),
            Durability::Interval(_) | Durability::Os => self.shared.wait_for_flush(seq),
        }
    }

    pub(crate) fn is_synced(&self, seq: WriteSeq) -> bool {
        self.shared.is_synced(seq)
    }

    /// Waits for an fsync, whatever the durability is.
    pub(crate) fn wait_fsync(&self, seq: WriteSeq) -> SyncWait {
        self.shared.wait_for(seq)
    }

    /// Syncs on the caller's thread, and completes the waiters that it covers.
    pub(crate) fn sync_now(&self) -> Result<()> {
        self.shared.refuse_if_poisoned()?;
        if self.shared.needs_sync {
            waiting::run(|| self.shared.sync())
        } else {
            Ok(())
        }
    }

    /// Why writes are refused since a sync failed, until the store is opened again.
    pub(crate) fn poison(&self) -> Option<Arc<str>> {
        let queue = self.shared.queue.lock();
        let poison = queue.poison.as_ref().filter(|poison| !poison.is_disk_full);
        poison.map(|poison| Arc::clone(&poison.reason))
    }

    /// Returns whether the last write or sync found the disk full.
    pub(crate) fn is_full(&self) -> bool {
        self.shared.full.load(Ordering::Relaxed) || self.shared.queue.lock().is_disk_full()
    }

    /// Returns whether a write has failed. It may reappear when the engine is opened again.
    pub(crate) fn write_failed(&self) -> bool {
        self.shared.write_failed.load(Ordering::Acquire)
    }

    /// Number of failed syncs after which writes were refused.
    pub(crate) fn sync_failures(&self) -> u64 {
        self.shared.sync_failures.load(Ordering::Acquire)
    }

    /// Runs one sync on the caller's thread if one is due. Returns whether there was one.
    pub(crate) fn run_pending(&self) -> bool {
        let due = {
            let queue = self.shared.queue.lock();
            if queue.is_disk_full() {
                drop(queue);
                return self.shared.recover_from_full_disk();
            }
            queue.is_due(self.durability.interval().is_some() && self.shared.has_unsynced())
        };
        if due {
            // The waiters get the error, and the store is poisoned.
            let _ = self.shared.sync();
        }
        due
    }
}

impl Drop for GroupCommit {
    fn drop(&mut self) {
        self.shared.queue.lock().stopping = true;
        self.shared.wake.notify_all();
        if let Some(worker) = self.worker.take()
            // A waiter that was just woken may own the last handle and drop it on this very thread.
            && worker.thread().id() != std::thread::current().id()
        {
            let _ = worker.join();
        }
        // The remaining waiters get `Error::Closed`.
        let rounds = self.shared.queue.lock().rounds.take_all();
        drop(rounds);
    }
}

struct Shared {
    engine: Arc<dyn Engine>,
    needs_sync: bool,
    /// Number of the newest write that the engine applied.
    applied: AtomicU64,
    /// Every write up to this number is durable.
    synced: AtomicU64,
    /// The operating system has every write up to this number.
    flushed: AtomicU64,
    /// Predicts whether a flush will wait for the disk, since it runs on the thread of a writer.
    flushes: Forecast,
    /// Copy of `queue.poison` for the hot path.
    poisoned: AtomicBool,
    /// Number of times that the store was poisoned.
    sync_failures: AtomicU64,
    /// The last write found the disk full.
    full: AtomicBool,
    write_failed: AtomicBool,
    queue: Mutex<Queue>,
    wake: Condvar,
}

#[derive(Default)]
struct Queue {
    rounds: Rounds,
    /// Wakes the thread when this many writes wait.
    expected_writers: usize,
    poison: Option<Poison>,
    stopping: bool,
}

/// A sync failed, so the content of the disk is unknown and writes are refused.
struct Poison {
    reason: Arc<str>,
    /// The sync failed because the disk was full. The disk itself works, so once there is space,
    /// the engine can write all visible data again, which makes the content of the disk certain.
    is_disk_full: bool,
}

impl Poison {
    /// The error for new writes.
    fn refusal(&self, engine: &dyn Engine) -> Error {
        let reason = Arc::clone(&self.reason);
        if self.is_disk_full {
            let engine = engine.name();
            Error::DiskFull { engine, reason }
        } else {
            Error::Poisoned { reason }
        }
    }

    /// The error for writes that waited for the sync. Their outcome is unknown.
    fn unknown(&self) -> Error {
        let reason = Arc::clone(&self.reason);
        if self.is_disk_full {
            Error::Unsynced { reason }
        } else {
            Error::Poisoned { reason }
        }
    }
}

impl Queue {
    /// Returns whether a sync should run: a writer waits, or the caller has another reason
    /// (`also`).
    fn is_due(&self, also: bool) -> bool {
        self.poison.is_none() && (also || self.rounds.waiters() > 0)
    }

    fn is_disk_full(&self) -> bool {
        self.poison
            .as_ref()
            .is_some_and(|poison| poison.is_disk_full)
    }
}

impl Shared {
    /// The loop of the sync thread. With an `interval`, it also syncs writes for which no writer
    /// waits.
    fn serve(&self, interval: Option<Duration>) {
        let mut queue = self.queue.lock();
        let mut window = BatchingWindow::default();
        let mut elapsed = false;

        while !queue.stopping {
            if queue.is_due(elapsed && self.has_unsynced()) {
                self.wait_for_more_writers(&mut queue, &window);
                let answered = queue.rounds.waiters();
                drop(queue);

                let begun = Instant::now();
                // The waiters get the error, and the store is poisoned.
                let _ = self.sync();
                let took = begun.elapsed();

                queue = self.queue.lock();
                window = BatchingWindow::after(answered, queue.rounds.waiters(), took);
                elapsed = false;
            } else if queue.is_disk_full() {
                self.wake.wait_for(&mut queue, DISK_RECHECK_INTERVAL);
                if !queue.stopping {
                    drop(queue);
                    self.recover_from_full_disk();
                    queue = self.queue.lock();
                }
            } else if let Some(interval) = interval {
                elapsed = self.wake.wait_for(&mut queue, interval).timed_out();
            } else {
                self.wake.wait(&mut queue);
            }
        }
    }

    /// Delays a sync until the expected writers wait for it, no new one arrives, or the window
    /// ends.
    fn wait_for_more_writers(&self, queue: &mut MutexGuard<'_, Queue>, window: &BatchingWindow) {
        let deadline = window.deadline(Instant::now());
        queue.expected_writers = window.expected_writers();
        while queue.rounds.waiters() < queue.expected_writers && !queue.stopping {
            let seen = queue.rounds.waiters();
            let next_check = window.next_check(Instant::now(), deadline);
            let none_came = |queue: &Queue| queue.rounds.waiters() == seen;
            if self.wake.wait_until(queue, next_check).timed_out()
                && (none_came(queue) || next_check == deadline)
            {
                break;
            }
        }
        queue.expected_writers = 0;
    }

    /// Runs one sync, and answers the waiters that it covers.
    fn sync(&self) -> Result<()> {
        let mut queue = self.queue.lock();
        // Read under the lock, so that it covers every waiter so far.
        let target = self.applied.load(Ordering::Acquire);
        queue.rounds.begin(target);
        drop(queue);
        let outcome = self.engine.sync();
        let mut queue = self.queue.lock();
        let (answered, answer) = match outcome {
            Ok(()) => {
                self.synced.fetch_max(target, Ordering::AcqRel);
                self.flushed.fetch_max(target, Ordering::AcqRel);
                (queue.rounds.take_through(target), Ok(()))
            }
            Err(error) => {
                let unknown = self.poison_with(&mut queue, &error);
                (queue.rounds.take_all(), Err(unknown))
            }
        };
        drop(queue);
        for round in answered {
            round.answer(answer.clone());
        }
        answer
    }

    /// Refuses writes from now on. Returns the error for the waiters.
    fn poison_with(&self, queue: &mut Queue, error: &Error) -> Error {
        let is_disk_full = matches!(error, Error::DiskFull { .. });
        if queue.poison.is_none() {
            self.sync_failures.fetch_add(1, Ordering::AcqRel);
        }

        // Keep only the bare reason, since the errors that are made from it say themselves that the
        // disk is full.
        let reason = match error {
            Error::DiskFull { reason, .. } => Arc::clone(reason),
            other => other.to_string().into(),
        };
        let poison = queue.poison.get_or_insert(Poison {
            reason,
            is_disk_full,
        });
        poison.is_disk_full &= is_disk_full;
        self.poisoned.store(true, Ordering::Release);
        let reason = &poison.reason;
        if poison.is_disk_full {
            tracing::error!(%reason, "disk full, refusing writes");
            self.wake.notify_one();
        } else {
            tracing::error!(%reason, "sync failed, refusing writes until restart");
        }
        poison.unknown()
    }

    /// Writes all visible data again, without relying on the result of the failed sync. Returns
    /// whether it succeeded.
    fn recover_from_full_disk(&self) -> bool {
        let target = self.applied.load(Ordering::Acquire);
        if let Err(error) = self.engine.rewrite() {
            tracing::debug!(%error, "disk still full");
            return false;
        }
        let mut queue = self.queue.lock();
        self.synced.fetch_max(target, Ordering::AcqRel);
        self.flushed.fetch_max(target, Ordering::AcqRel);
        if queue.poison.take_if(|poison| poison.is_disk_full).is_some() {
            self.poisoned.store(false, Ordering::Release);
            tracing::info!("disk has space again, accepting writes");
        }
        true
    }

    fn is_synced(&self, seq: WriteSeq) -> bool {
        !self.needs_sync || seq.0 <= self.synced.load(Ordering::Acquire)
    }

    fn wait_for(&self, seq: WriteSeq) -> SyncWait {
        if self.is_synced(seq) {
            return SyncWait(Wait::Over(Ok(())));
        }
        let mut queue = self.queue.lock();
        // Checked again under the lock that a sync takes before it answers, so that no waiter is
        // missed.
        if self.is_synced(seq) {
            return SyncWait(Wait::Over(Ok(())));
        }
        if let Some(poison) = &queue.poison {
            return SyncWait(Wait::Over(Err(poison.unknown())));
        }
        let ticket = queue.rounds.join(seq.0);
        if queue.rounds.waiters() >= queue.expected_writers {
            self.wake.notify_one();
        }
        SyncWait(Wait::For(ticket))
    }

    fn wait_for_flush(self: &Arc<Self>, seq: WriteSeq) -> SyncWait {
        if !self.needs_sync || self.is_flushed(seq.0) {
            return SyncWait(Wait::Over(Ok(())));
        }
        SyncWait(Wait::ForFlush {
            shared: Arc::clone(self),
            seq: seq.0,
        })
    }

    fn is_flushed(&self, seq: u64) -> bool {
        seq <= self.flushed.load(Ordering::Acquire)
    }

    /// Flushes all writes so far to the operating system, unless that has happened since the write.
    fn flush(&self, seq: u64) -> Result<()> {
        if self.is_flushed(seq) {
            return Ok(());
        }
        if let Some(poison) = &self.queue.lock().poison {
            return Err(poison.unknown());
        }
        let target = self.applied.load(Ordering::Acquire);
        match self.flushes.run(|| self.engine.flush()) {
            Ok(()) => {
                self.flushed.fetch_max(target, Ordering::AcqRel);
                Ok(())
            }
            // The log has a gap then, as after a failed sync.
            Err(error) => Err(self.poison_with(&mut self.queue.lock(), &error)),
        }
    }

    fn has_unsynced(&self) -> bool {
        self.needs_sync
            && self.synced.load(Ordering::Acquire) < self.applied.load(Ordering::Acquire)
    }

    fn refuse_if_poisoned(&self) -> Result<()> {
        if !self.poisoned.load(Ordering::Acquire) {
            return Ok(());
        }
        match &self.queue.lock().poison {
            Some(poison) => Err(poison.refusal(self.engine.as_ref())),
            // The disk has space again.
            None => Ok(()),
        }
    }
}

impl Durability {
    fn interval(self) -> Option<Duration> {
        match self {
            // A shorter interval would keep the thread busy.
            Self::Interval(interval) => Some(interval.max(Duration::from_millis(1))),
            Self::Sync | Self::Os => None,
        }
    }
}
