//! Collects the latencies and failures of a run in histograms and counters.
//!
//! An *action* is one operation of the workload, such as a read or an update. The *timeline*
//! divides the run into equal intervals, called *windows*, to show how latency changes over time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;
use parking_lot::Mutex;

use crate::mix::Action;
use crate::target::{Failure, FailureKind};

/// The times of an action, relative to the start of the run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Times {
    /// The planned start.
    pub(crate) due: Duration,
    /// The actual start.
    pub(crate) began: Duration,
    /// The end.
    pub(crate) ended: Duration,
}

/// The result of an action.
#[derive(Debug, Clone)]
pub(crate) struct Done {
    pub(crate) action: Action,
    /// Whether the record existed.
    pub(crate) found: bool,
    /// Number of concurrent values.
    pub(crate) values: usize,
    /// Whether a write had to read first, because the context of its key was unknown.
    pub(crate) read_first: bool,
}

/// Collects measurements of concurrent tasks.
#[derive(Debug)]
pub(crate) struct Recorder {
    warm_up: Duration,
    window: Duration,
    /// Each has its own lock, so that concurrent tasks rarely wait for each other.
    shards: Vec<Mutex<Measurements>>,
    progress: Arc<Progress>,
}

/// The progress of a run.
#[derive(Debug, Default)]
pub struct Progress {
    done: AtomicU64,
    failed: AtomicU64,
}

impl Progress {
    /// Successful actions, including the warm-up.
    pub fn done(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }

    pub(crate) fn count(&self) {
        self.done.fetch_add(1, Ordering::Relaxed);
    }

    /// Failed actions.
    pub fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }
}

/// The measurements of one shard of the recorder, or the sum of all shards.
#[derive(Debug)]
pub(crate) struct Measurements {
    /// Microseconds from the planned start to the end of successful actions.
    pub(crate) latencies: BTreeMap<Action, Latencies>,
    /// Microseconds between planned and actual start: the delay due to the load generator or to the
    /// limit of concurrent actions.
    pub(crate) lag: Latencies,
    /// By the window in which the actions ended.
    pub(crate) timeline: BTreeMap<u64, Latencies>,
    /// The number of failures of each kind, and one of their messages.
    pub(crate) failures: BTreeMap<FailureKind, (u64, String)>,
    /// Number of actions whose read found no value.
    pub(crate) missing: u64,
    /// Number of writes that had to read their context first.
    pub(crate) read_first: u64,
    /// The greatest number of siblings that a read has returned.
    pub(crate) values_max: usize,
    /// When the last action ended.
    pub(crate) last: Duration,
}

impl Default for Measurements {
    fn default() -> Self {
        Self {
            latencies: BTreeMap::new(),
            lag: Latencies::fine(),
            timeline: BTreeMap::new(),
            failures: BTreeMap::new(),
            missing: 0,
            read_first: 0,
            values_max: 0,
            last: Duration::ZERO,
        }
    }
}

/// A histogram of microseconds.
#[derive(Debug, Clone)]
pub(crate) struct Latencies(pub(crate) Histogram<u64>);

impl Latencies {
    /// Three significant digits.
    fn fine() -> Self {
        Self::with_digits(3)
    }

    /// Two significant digits; needs a twentieth of the memory.
    fn coarse() -> Self {
        Self::with_digits(2)
    }

    #[expect(
        clippy::expect_used,
        reason = "the library takes 0 to 5 digits, whatever a run brings"
    )]
    fn with_digits(digits: u8) -> Self {
        Self(Histogram::new(digits).expect("digits that the library takes"))
    }

    fn add(&mut self, time: Duration) {
        let us = micros(time);
        // The histogram grows as needed; a value above 64 bits counts as the greatest one.
        if self.0.record(us).is_err() {
            self.0.saturating_record(us);
        }
    }
}

impl Recorder {
    pub(crate) fn new(warm_up: Duration, duration: Duration) -> Self {
        let seconds = u32::try_from(duration.as_secs()).unwrap_or(u32::MAX);
        Self {
            warm_up,
            window: Duration::from_secs(seconds.div_ceil(WINDOWS_MAX).max(1).into()),
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            progress: Arc::default(),
        }
    }

    pub(crate) fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress)
    }

    /// Records an action, unless its planned start was during the warm-up. `lane` is the number of
    /// the calling task, and selects the shard.
    pub(crate) fn note(&self, lane: usize, at: Times, result: Result<Done, Failure>) {
        let counter = match &result {
            Ok(_) => &self.progress.done,
            Err(_) => &self.progress.failed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        let Some(due) = at.due.checked_sub(self.warm_up) else {
            return;
        };
        let Some(shard) = self.shards.get(lane % SHARDS) else {
            return;
        };
        let ended = at.ended.saturating_sub(self.warm_up);
        let mut record = shard.lock();
        record.last = record.last.max(ended);
        record.lag.add(at.began.saturating_sub(at.due));
        match result {
            Ok(done) => {
                // Latency counts from the planned start, so that a stall also shows in the actions
                // that it has delayed (no coordinated omission).
                let latency = ended.saturating_sub(due);
                record
                    .latencies
                    .entry(done.action)
                    .or_insert_with(Latencies::fine)
                    .add(latency);
                // An action belongs to the window in which it ended.
                let window = ended.as_secs() / self.window.as_secs().max(1);
                record
                    .timeline
                    .entry(window)
                    .or_insert_with(Latencies::coarse)
                    .add(latency);
                record.missing += u64::from(!done.found);
                record.read_first += u64::from(done.read_first);
                record.values_max = record.values_max.max(done.values);
            }
            Err(failure) => {
                let of_kind = record.failures.entry(failure.kind);
                of_kind.or_insert((0, failure.message)).0 += 1;
            }
        }
    }

    /// Returns the sum of all measurements, and the length of a window of the timeline.
    pub(crate) fn sum(&self) -> (Measurements, Duration) {
        let mut sum = Measurements::default();
        for shard in &self.shards {
            sum.add(&shard.lock());
        }
        (sum, self.window)
    }
}

impl Measurements {
    fn add(&mut self, other: &Self) {
        for (action, latencies) in &other.latencies {
            merge(
                self.latencies
                    .entry(*action)
                    .or_insert_with(Latencies::fine),
                latencies,
            );
        }
        for (window, latencies) in &other.timeline {
            merge(
                self.timeline
                    .entry(*window)
                    .or_insert_with(Latencies::coarse),
                latencies,
            );
        }
        merge(&mut self.lag, &other.lag);
        for (kind, (count, message)) in &other.failures {
            self.failures
                .entry(*kind)
                .or_insert_with(|| (0, message.clone()))
                .0 += count;
        }
        self.missing += other.missing;
        self.read_first += other.read_first;
        self.values_max = self.values_max.max(other.values_max);
        self.last = self.last.max(other.last);
    }
}

fn merge(into: &mut Latencies, from: &Latencies) {
    // Both histograms can grow, so every value fits.
    let _ = into.0.add(&from.0);
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

const SHARDS: usize = 8;
/// A run of more seconds than this gets windows that are longer than 1 s.
const WINDOWS_MAX: u32 = 120;
