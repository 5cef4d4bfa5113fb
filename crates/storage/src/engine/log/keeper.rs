//! Background work of the engine, and the thread that runs it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::Core;
use super::compact::Compaction;
use crate::{Error, Result};

/// Time without a write after which the log gets a mark.
const QUIET: Duration = Duration::from_millis(20);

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
    /// Returns whether the next step should follow at once. So it does between two compactions,
    /// where the next step decides.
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
        let is_condemned = self.head.lock().segment.is_condemned();
        let marked = match (is_condemned, is_quiet) {
            (true, _) => self.complete_segment(),
            (false, true) => self.mark(),
            (false, false) => Ok(()),
        };
        let indexed = marked.and_then(|()| self.write_indexes());
        // If that lacks room, compaction may make some.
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

#[derive(Default)]
struct State {
    is_stopping: Mutex<bool>,
    changed: Condvar,
    /// There is nothing to do until the next write.
    is_asleep: AtomicBool,
}

impl Keeper {
    pub(super) fn start(core: Arc<Core>) -> Result<Self> {
        let state = Arc::new(State::default());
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
        if self.state.is_asleep.load(Ordering::SeqCst)
            && self.state.is_asleep.swap(false, Ordering::SeqCst)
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
    fn serve(&self, core: &Core) {
        let mut seen = 0;
        let mut is_stopping = self.is_stopping.lock();
        while !*is_stopping {
            drop(is_stopping);
            let written = core.counters.written.load(Ordering::Relaxed);
            let is_quiet = written == seen;
            let outcome = core.run_upkeep(is_quiet);
            seen = written;
            let is_urgent = core.upkeep.lock().is_urgent();
            is_stopping = self.is_stopping.lock();
            if *is_stopping {
                return;
            }
            let pause = match outcome {
                Ok(true) if is_urgent => continue,
                Ok(true) => PAUSE,
                Ok(false) if !is_quiet => QUIET,
                Ok(false) => {
                    self.is_asleep.store(true, Ordering::SeqCst);
                    // From here on, every writer sees that it must wake this thread.
                    let is_written = core.counters.written.load(Ordering::SeqCst) != seen;
                    if !is_written && !core.head.lock().needs_upkeep() {
                        self.changed.wait(&mut is_stopping);
                    }
                    self.is_asleep.store(false, Ordering::SeqCst);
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
}
