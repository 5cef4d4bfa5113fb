//! Deadlines of the attempts of a write, by the clock of the cluster.
//!
//! A node refuses a write after its deadline. In a last-writer-wins keyspace, and for a request
//! that removes whatever the node finds, no idempotency key makes a late attempt harmless. There
//! the client reports success only after the deadlines of all attempts with an unknown outcome. So
//! no late attempt undoes a write that follows.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::Instant;

/// A lower bound of the clock of the cluster: the last time that a node has reported, plus the
/// monotonic time since. An estimate that is too low only makes a deadline earlier.
pub(crate) struct ClusterClock {
    origin: Instant,
    /// The bound at `origin`, in milliseconds since the Unix epoch; 0 before the first reading.
    origin_ms: AtomicU64,
}

impl ClusterClock {
    pub(crate) fn new(origin: Instant) -> Self {
        Self {
            origin,
            origin_ms: AtomicU64::new(0),
        }
    }

    /// Records a reading that has arrived by `now`.
    pub(crate) fn set(&self, clock_ms: u64, now: Instant) {
        // One millisecond more, since `least_ms` rounds down.
        let passed_ms = least_ms(now - self.origin) + 1;
        self.origin_ms
            .store(clock_ms.saturating_sub(passed_ms), Relaxed);
    }

    /// Returns the bound at `time`; 0 before the first reading.
    pub(crate) fn at(&self, time: Instant) -> u64 {
        match self.origin_ms.load(Relaxed) {
            0 => 0,
            origin_ms => origin_ms.saturating_add(least_ms(time - self.origin)),
        }
    }
}

/// Returns the milliseconds that the cluster counts in `time` if its clock is 0.1 % slower.
fn least_ms(time: Duration) -> u64 {
    u64::try_from((time - time / 1_000).as_millis()).unwrap_or(u64::MAX)
}

/// The deadlines of one write. It has at most one attempt in flight.
#[derive(Debug, Clone, Default)]
pub(crate) struct Deadlines {
    /// The deadline of a gateway's caller, which no attempt exceeds.
    caller_ms: Option<u64>,
    /// The clock of the node that has just refused an attempt as too late. The next deadline counts
    /// from it, since the estimate may come from nodes whose clocks are behind.
    refusal_ms: Option<u64>,
    /// Whether an earlier call has sent this write too. The deadline of the next attempt then
    /// stands in for the unknown deadlines of that call.
    follows_a_call: bool,
    /// When the deadline of the latest attempt has passed.
    latest: Option<Instant>,
    /// When the deadlines of all attempts with an unknown outcome have passed.
    unknown: Option<Instant>,
}

impl Deadlines {
    /// Creates the deadlines of a write whose caller waits for its earlier attempts itself.
    pub(crate) fn within(caller_ms: Option<u64>) -> Self {
        Self {
            caller_ms,
            ..Self::default()
        }
    }

    /// Records that the application has sent the write before, maybe from another process. Those
    /// attempts began before the next one, and so end before it.
    pub(crate) fn begin_as_retry(&mut self) {
        self.follows_a_call = true;
    }

    /// Returns the deadline of an attempt that is sent `now`, and awaited for `timeout`.
    pub(crate) fn next(&mut self, clock: &ClusterClock, now: Instant, timeout: Duration) -> u64 {
        let end = now + timeout;
        self.latest = Some(end);
        if std::mem::take(&mut self.follows_a_call) {
            self.note_unknown();
        }

        let end_ms = match self.refusal_ms.take() {
            Some(clock_ms) => clock_ms.saturating_add(least_ms(timeout)),
            None => clock.at(end),
        };
        // One millisecond less, since clocks are read in whole ones. Before the first reading of
        // the cluster's clock the deadline is 1. The node refuses that and sends its clock, whereas
        // it would ignore the deadline 0 for most writes.
        let own_ms = end_ms.saturating_sub(1).max(1);
        own_ms.min(self.caller_ms.unwrap_or(u64::MAX))
    }

    /// Records that a node has refused the latest attempt as too late, when its clock read
    /// `clock_ms`.
    pub(crate) fn note_refusal(&mut self, clock_ms: u64) {
        self.refusal_ms = Some(clock_ms);
    }

    /// Records that the outcome of the latest attempt is unknown, so that a node may still begin
    /// it.
    pub(crate) fn note_unknown(&mut self) {
        self.unknown = self.unknown.max(self.latest);
    }

    /// Returns whether the deadline of the caller has passed by this clock.
    pub(crate) fn is_caller_late(&self, clock_ms: u64) -> bool {
        self.caller_ms
            .is_some_and(|caller_ms| caller_ms <= clock_ms)
    }

    /// Waits until no attempt with an unknown outcome can begin. Returns the end of the wait, or
    /// `None` if no wait was needed.
    pub(crate) async fn outlast_unknown(&self) -> Option<Instant> {
        let until = self.unknown.filter(|until| Instant::now() < *until)?;
        tokio::time::sleep_until(until).await;
        Some(until)
    }
}
