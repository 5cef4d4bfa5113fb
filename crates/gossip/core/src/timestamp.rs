//! A compact point in time, for the times that are kept for each node.

use std::time::Duration;

/// A point in time of one state machine, in microseconds. It takes half the memory of an
/// [`Instant`](std::time::Instant), of which there would be several for each of thousands of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Timestamp(u64);

impl Timestamp {
    /// Returns the time `elapsed` after the start. Times of up to one year before the start are
    /// possible too.
    pub(crate) fn after(elapsed: Duration) -> Self {
        Timestamp(BEGINNING).plus(elapsed)
    }

    pub(crate) fn plus(self, time: Duration) -> Self {
        Timestamp(self.0.saturating_add(micros(time)))
    }

    pub(crate) fn minus(self, time: Duration) -> Self {
        Timestamp(self.0.saturating_sub(micros(time)))
    }

    /// Returns the time since an earlier point, or zero if `earlier` is later.
    pub(crate) fn since(self, earlier: Timestamp) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The timestamp of the start: one year, so that times before the start are not negative.
const BEGINNING: u64 = 365 * 24 * 3600 * 1_000_000;
