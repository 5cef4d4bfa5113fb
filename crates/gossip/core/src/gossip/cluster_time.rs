//! Measures the wall clocks of the other members, and derives the time of the cluster from them.
//!
//! Messages carry uncorrected clocks, so no correction feeds back into another one. Only a response
//! is a measurement: its clock was read between the sending of the request and its own arrival.

use std::time::{Duration, Instant};

use super::Gossip;
use crate::Header;
use crate::timestamp::Timestamp;

/// Two clocks are taken to drift apart by at most one part in this many: 50 µs a second.
const DRIFT: u64 = 20_000;
/// The sender rounds its clock down twice, to whole milliseconds.
const ROUNDING_US: u64 = 2_000;

/// The time of day by the clocks of the members, in milliseconds since the Unix epoch.
///
/// More than half of the known clocks are between `earliest_ms` and `latest_ms`. Two such majorities
/// share a clock. So from one node's `latest_ms` until another node's `earliest_ms` is greater by
/// some duration, at least that duration passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterTime {
    /// The median of the clocks; of two in the middle, the earlier one. It is this node's own clock
    /// if the measurements cannot tell the two apart.
    pub now_ms: u64,
    /// A time that has certainly come.
    pub earliest_ms: u64,
    /// A time that has certainly not passed.
    pub latest_ms: u64,
    /// Number of known clocks, including the one of this node.
    pub heard: usize,
}

impl ClusterTime {
    /// Returns the time between the earliest and the latest.
    pub fn uncertainty(&self) -> Duration {
        Duration::from_millis(self.latest_ms.saturating_sub(self.earliest_ms))
    }

    /// Returns the same measurement `ms` milliseconds later.
    #[must_use]
    pub fn after(self, ms: u64) -> Self {
        Self {
            now_ms: self.now_ms.saturating_add(ms),
            earliest_ms: self.earliest_ms.saturating_add(ms),
            latest_ms: self.latest_ms.saturating_add(ms),
            ..self
        }
    }
}

/// The bounds of one clock, in microseconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    low: u64,
    high: u64,
}

/// What the round trips to a node have shown of its clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measurement {
    bounds: Bounds,
    at: Timestamp,
}

impl Measurement {
    fn bounds_at(&self, now: Timestamp) -> Bounds {
        let since = micros(now.since(self.at));
        let drift = since / DRIFT;
        Bounds {
            low: self.bounds.low.saturating_add(since - drift),
            high: self.bounds.high.saturating_add(since).saturating_add(drift),
        }
    }
}

impl Gossip {
    /// Measures the clock of a node by its `response`, which has arrived `now`, to a message that
    /// was sent at `sent`. Call it after [`handle`](Self::handle) has accepted the response.
    pub fn measure_clock(&mut self, sent: Instant, now: Instant, response: &Header) {
        let Some(ms) = response.wall_clock_ms else {
            return;
        };
        let at = self.timestamp_of(now);
        let low = ms.get().saturating_mul(1_000);
        let round_trip = micros(now.saturating_duration_since(sent));
        let high = low.saturating_add(round_trip).saturating_add(ROUNDING_US);

        let known = self.clocks.measured.get(&response.from);
        let bounds = match known.map(|known| known.bounds_at(at)) {
            // Both intervals contain the clock, so their intersection does. A slow response thus
            // never widens the bounds that a fast one has given.
            Some(known) if known.low <= high && low <= known.high => Bounds {
                low: low.max(known.low),
                high: high.min(known.high),
            },
            _ => Bounds { low, high },
        };
        let measurement = Measurement { bounds, at };
        self.clocks.measured.insert(response.from, measurement);
    }

    /// Returns the time by this node's wall clock, which shows `ms` now, and those of the members
    /// that were [measured](Self::measure_clock) since the start. The clock of a silent member is
    /// taken to go on, with growing uncertainty. O(members * log members).
    pub fn cluster_time(&self, now: Instant, ms: u64) -> ClusterTime {
        let now = self.timestamp_of(now);
        let low = ms.saturating_mul(1_000);
        let own = Bounds {
            low,
            high: low.saturating_add(1_000),
        };
        let is_other_member = |id| {
            let ring_state = self.ring_state.as_ref();
            id != self.local.id
                && ring_state.is_some_and(|ring_state| ring_state.current.contains(id))
        };
        let measured = self.clocks.measured.iter();
        let others = measured.filter(|(id, _)| is_other_member(**id));
        time_of(own, others.map(|(_, clock)| clock.bounds_at(now)))
    }
}

fn time_of(own: Bounds, others: impl Iterator<Item = Bounds>) -> ClusterTime {
    let mut clocks: Vec<Bounds> = others.chain([own]).collect();
    let heard = clocks.len();
    let mut median = |bound: fn(&Bounds) -> u64| {
        let (_, middle, _) = clocks.select_nth_unstable_by_key((heard - 1) / 2, bound);
        bound(middle)
    };
    // The true median lies between the medians of the lower and of the upper bounds.
    let low = median(|clock| clock.low);
    let high = median(|clock| clock.high);
    let now = if own.low <= high && low <= own.high {
        own.low
    } else {
        low.midpoint(high)
    };
    // Any majority of the clocks gives valid bounds, and the nearest ones give narrow bounds.
    clocks.sort_by_key(|clock| now.abs_diff(clock.low).max(now.abs_diff(clock.high)));
    let majority = clocks.iter().take(heard / 2 + 1);
    let (earliest, latest) = majority.fold((now, now), |(earliest, latest), clock| {
        (earliest.min(clock.low), latest.max(clock.high))
    });
    ClusterTime {
        now_ms: now / 1_000,
        earliest_ms: earliest / 1_000,
        latest_ms: latest.div_ceil(1_000),
        heard,
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
