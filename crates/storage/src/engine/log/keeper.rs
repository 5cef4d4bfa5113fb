//! The background work of the log engine (*upkeep*), and the thread that runs it (the *keeper*).
//!
//! Upkeep writes *marks*, which record how far the log is synced, and the *index files* of complete
//! segments; [`append`](super::append) describes both. It also [compacts](super::compact), and is
//! *urgent* while that lags behind. It runs in short steps. The log is *quiet* once it has had no
//! write for [`QUIET`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::Core;
use super::compact::Compaction;
use crate::{Error, Result};

/// Time without a write after which the log gets a mark, with a sync of its own. Until then the
/// next write brings one for free, and only a power loss can put the file `SYNCED` behind.
const QUIET: Duration = Duration::from_secs(1);

/// Interval between two looks for work while writes go on.
const POLL: Duration = Duration::from_millis(20);

/// Written bytes that end the wait for [`QUIET`]. Fewer are not worth a wake-up.
const BURST_BYTES: u64 = 64 << 10;

/// Wait between two steps of a compaction, unless compaction lags behind.
const PAUSE: Duration = Duration::from_millis(2);

/// Wait after a failure.
const RETRY: Duration = Duration::from_secs(1);

/// For each so many bytes of segments that got their index files, an urgent compaction runs one
/// step before the next ones. Under heavy writes, their syncs would otherwise take all of the time.
const BYTES_PER_STEP: u64 = 8 << 10;

/// What the background work keeps between its steps.
#[derive(Default)]
pub(super) struct Work {
    compaction: Option<Compaction>,
    /// Number of steps of compaction that go before the next index file.
    steps_first: u64,
}

impl Work {
    /// Returns whether the next step should follow at once. If no compaction runs, it should,
    /// because only that step finds out whether the next compaction is urgent.
    fn is_urgent(&self) -> bool {
        self.compaction.as_ref().is_none_or(|next| next.is_urgent)
    }
}

impl Core {
    /// Runs one step. Returns whether there is more to do.
    pub(super) fn run_upkeep(&self, is_quiet: bool) -> Result<bool> {
        let mut work = self.upkeep.lock();
        self.refuse_if_failed()?;
        let outcome = self.step(&mut work, is_quiet);
        let mut known = self.upkeep_failure.lock();
        if let (Err(error), None) = (&outcome, &*known) {
            tracing::warn!(%error, "compaction stopped");
        }
        *known = outcome.clone().err();
        outcome
    }

    fn step(&self, work: &mut Work, is_quiet: bool) -> Result<bool> {
        let steps_first = std::mem::take(&mut work.steps_first);
        if steps_first > 0 && work.is_urgent() && self.compact(&mut work.compaction)? {
            work.steps_first = steps_first - 1;
            return Ok(true);
        }
        work.steps_first = self.head.lock().unindexed_bytes() / BYTES_PER_STEP;
        // A condemned segment is damaged, and must be emptied. Compaction takes only complete
        // segments, so the newest one is completed early.
        let is_condemned = self.head.lock().segment.is_condemned();
        let marked = match (is_condemned, is_quiet) {
            (true, _) => self.complete_segment(),
            (false, true) => self.write_mark(),
            (false, false) => Ok(()),
        };
        let indexed = marked.and_then(|()| self.write_indexes());
        // Compaction runs even if the index files have failed, since it may free space for them.
        match self.compact(&mut work.compaction) {
            Ok(false) => indexed.map(|()| false),
            compacted => compacted,
        }
    }

    /// Clean stop: makes everything durable. The last segment gets an index file too, which names
    /// its keys if it is damaged later.
    pub(super) fn stop(&self) -> Result<()> {
        let _upkeep = self.upkeep.lock();
        self.sync()?;
        self.seal()
    }
}

/// A thread that ends when this handle is dropped.
pub(super) struct Keeper {
    state: Arc<State>,
    thread: Option<JoinHandle<()>>,
}

struct State {
    is_stopping: Mutex<bool>,
    changed: Condvar,
    /// The count of written bytes from which on a writer wakes the thread.
    wake_at: AtomicU64,
}

/// The value of `wake_at` while the thread looks for work by itself, and no writer need wake it.
const AWAKE: u64 = u64::MAX;

impl Keeper {
    pub(super) fn start(core: Arc<Core>) -> Result<Self> {
        let state = State::new(AWAKE);
        let shared = Arc::clone(&state);
        let thread = std::thread::Builder::new().name("dynamokv-log".into());
        let thread = thread.spawn(move || shared.serve(&core));
        let thread = thread.map_err(|error| Error::Thread {
            reason: error.to_string().into(),
        })?;
        Ok(Self {
            state,
            thread: Some(thread),
        })
    }

    /// Wakes the thread, since it may have work.
    pub(super) fn wake(&self) {
        self.wake_for(AWAKE - 1);
    }

    /// Wakes the thread if it waits for this count of written bytes.
    pub(super) fn wake_for(&self, written: u64) {
        let wake_at = &self.state.wake_at;
        if written >= wake_at.load(Ordering::SeqCst)
            && wake_at.swap(AWAKE, Ordering::SeqCst) != AWAKE
        {
            let _held = self.state.is_stopping.lock();
            self.state.changed.notify_one();
        }
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        *self.state.is_stopping.lock() = true;
        self.state.changed.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl State {
    fn new(wake_at: u64) -> Arc<Self> {
        Arc::new(Self {
            is_stopping: Mutex::new(false),
            changed: Condvar::new(),
            wake_at: AtomicU64::new(wake_at),
        })
    }

    /// The loop of the thread.
    fn serve(&self, core: &Core) {
        let mut seen = 0;
        let mut seen_at = Instant::now();
        let mut is_stopping = self.is_stopping.lock();

        while !*is_stopping {
            drop(is_stopping);

            // Run one step of upkeep, and tell it whether writes have paused.
            let written = core.counters.written.load(Ordering::Relaxed);
            if written != seen {
                seen = written;
                seen_at = Instant::now();
            }
            let quiet = seen_at.elapsed();
            let outcome = core.run_upkeep(quiet >= QUIET);
            let is_urgent = core.upkeep.lock().is_urgent();

            is_stopping = self.is_stopping.lock();
            if *is_stopping {
                return;
            }

            // Wait for the next step, unless it is urgent.
            let pause = match outcome {
                Ok(true) if is_urgent => continue,
                Ok(true) => PAUSE,
                Ok(false) if quiet < POLL => POLL,
                Ok(false) => {
                    self.sleep(core, &mut is_stopping, seen, QUIET.saturating_sub(quiet));
                    continue;
                }
                Err(_) => {
                    core.counters.errors.fetch_add(1, Ordering::Relaxed);
                    RETRY
                }
            };
            self.changed.wait_for(&mut is_stopping, pause);
        }
    }

    /// Waits until the mark is due or a burst of writes begins. Once the mark is written, it waits
    /// for the next write or sync. `seen` is the last known count of written bytes.
    fn sleep(&self, core: &Core, lock: &mut MutexGuard<'_, bool>, seen: u64, until_mark: Duration) {
        let is_marked = until_mark.is_zero();
        let wake_at = if is_marked { seen } else { seen + BURST_BYTES };
        self.wake_at.store(wake_at, Ordering::SeqCst);
        // From here on, every writer sees that it must wake this thread.
        let written = core.counters.written.load(Ordering::SeqCst);
        if !is_marked && written < wake_at {
            self.changed.wait_for(lock, until_mark);
        } else if written == seen && !core.head.lock().needs_upkeep() {
            self.changed.wait(lock);
        }
        self.wake_at.store(AWAKE, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_burst_or_a_request_ends_the_wait_for_the_mark() {
        let is_woken_by = |act: fn(&Keeper)| {
            let state = State::new(BURST_BYTES);
            let thread = None;
            let keeper = Keeper { state, thread };
            act(&keeper);
            keeper.state.wake_at.load(Ordering::SeqCst) == AWAKE
        };
        assert!(!is_woken_by(|keeper| keeper.wake_for(BURST_BYTES - 1)));
        assert!(is_woken_by(|keeper| keeper.wake_for(BURST_BYTES)));
        assert!(is_woken_by(Keeper::wake));
    }
}
