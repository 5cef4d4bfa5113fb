//! Measures time, to stop a program that takes far longer than its counted work suggests.
//!
//! Lua does not tell that an instruction has compared long strings, rehashed a table, collected
//! garbage, or walked a chain of colliding hashes. And no count sees the misses of a cache.
//!
//! *Work* is estimated CPU time in nanoseconds, which the `meter` counts. The *risk* is the most
//! work that may have been done since the stopwatch was last read.

use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Backstop {
    stopwatch: fn() -> Duration,
    last_reading: Option<Duration>,
    elapsed: Duration,
    /// The most work that may have been done since the last reading.
    risk: u64,
}

impl Backstop {
    pub(crate) fn new(stopwatch: fn() -> Duration) -> Self {
        Self {
            stopwatch,
            last_reading: None,
            elapsed: Duration::ZERO,
            risk: 0,
        }
    }

    /// Adds `risk`, and returns whether the measured time exceeds `work_max` by a quarter. A
    /// reading can be a system call, so there is none until the risk is a quarter of `work_max`,
    /// and none at all for a short program.
    pub(crate) fn is_reached(&mut self, risk: u64, work_max: u64) -> bool {
        self.risk = self.risk.saturating_add(risk);
        if self.risk <= work_max / 4 {
            return false;
        }

        let reading = (self.stopwatch)();
        // The first reading only starts the measurement.
        let before = self.last_reading.replace(reading).unwrap_or(reading);
        self.elapsed += reading.saturating_sub(before);
        self.risk = 0;
        self.elapsed.as_nanos() > u128::from(work_max) * 5 / 4
    }

    /// Leaves out the time until the next reading.
    pub(crate) fn pause(&mut self) {
        self.last_reading = None;
    }
}
