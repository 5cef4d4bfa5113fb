//! Exponential back-off and a rate limiter, for deliveries and retries. Neither reads a clock or
//! sleeps: the caller passes the time in, and waits itself.

#[cfg(test)]
mod tests;

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

/// Bound of every wait, so that sums of instants cannot overflow.
const WAIT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Returns `now` plus `wait`, which counts as one day if it is longer.
pub(crate) fn later(now: Instant, wait: Duration) -> Instant {
    now + wait.min(WAIT_MAX)
}

/// Exponential back-off between `min` and `max`.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    /// The wait after a first failure.
    pub min: Duration,
    /// The greatest wait.
    pub max: Duration,
}

impl Backoff {
    /// The wait after this number of failures in a row.
    #[must_use]
    pub fn after(self, failures: u32) -> Duration {
        let doublings = failures.saturating_sub(1).min(31);
        self.min.saturating_mul(1 << doublings).min(self.max)
    }

    /// A share of the wait [`after`](Self::after) this number of failures, from none to nearly all
    /// of it, as the lowest 10 bits of `random` choose. So rivals that failed together do not
    /// return together.
    #[must_use]
    pub fn jittered(self, failures: u32, random: u64) -> Duration {
        const SHARES: u32 = 1_024;

        let share = random as u32 % SHARES;
        self.after(failures).saturating_mul(share) / SHARES
    }

    /// The end of the wait that begins at `now`, after this number of failures in a row. It is at
    /// most one day away.
    #[must_use]
    pub fn until(self, failures: u32, now: Instant) -> Instant {
        later(now, self.after(failures))
    }
}

/// A rate limiter. Work is reserved before it begins and corrected when its true size is known.
///
/// During a time `t`, at most `per_second * t` units and one reservation begin. Idle time earns
/// nothing, so there are no bursts after a pause.
#[derive(Debug)]
pub struct RateLimiter {
    per_second: NonZeroU64,
    free_at: Option<Instant>,
}

impl RateLimiter {
    /// Creates a limit in units per second.
    pub fn new(per_second: NonZeroU64) -> Self {
        Self {
            per_second,
            free_at: None,
        }
    }

    /// The earliest time for the next reservation.
    pub fn free_at(&self, now: Instant) -> Instant {
        self.free_at.map_or(now, |at| at.max(now))
    }

    /// Reserves `units`. To keep the limit, wait until [`free_at`](Self::free_at) first.
    pub fn reserve(&mut self, units: u64, now: Instant) {
        self.free_at = Some(later(self.free_at(now), self.cost(units)));
    }

    /// Replaces a reservation of `reserved` units by the units that were used.
    pub fn correct(&mut self, reserved: u64, used: u64) {
        let Some(at) = self.free_at else { return };
        self.free_at = if used <= reserved {
            at.checked_sub(self.cost(reserved - used))
        } else {
            Some(later(at, self.cost(used - reserved)))
        };
    }

    fn cost(&self, units: u64) -> Duration {
        let nanos = u128::from(units) * 1_000_000_000 / u128::from(self.per_second.get());
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}
