//! Measures the throughput of a transfer, for its progress reports. The caller passes the time in.

use std::time::{Duration, Instant};

/// Current rate per second, over windows of two seconds.
#[derive(Debug, Default)]
pub(crate) struct Rate {
    began: Option<Instant>,
    units: u64,
    /// Rate of the window before.
    last: Option<u64>,
}

impl Rate {
    /// Counts `units` and returns the rate of the last complete window; in the first window, the
    /// rate so far.
    pub(crate) fn add(&mut self, units: u64, now: Instant) -> u64 {
        let began = *self.began.get_or_insert(now);
        self.units += units;
        let passed = now.saturating_duration_since(began);
        let so_far = u128::from(self.units) * 1_000 / passed.as_millis().max(1);
        let so_far = u64::try_from(so_far).unwrap_or(u64::MAX);
        if passed >= RATE_WINDOW {
            self.last = Some(so_far);
            self.began = Some(now);
            self.units = 0;
        }
        self.last.unwrap_or(so_far)
    }
}

const RATE_WINDOW: Duration = Duration::from_secs(2);
