//! Limits the bytes per second that a bulk command, such as a backup or an import, reads or writes.

use std::num::NonZeroU64;
use std::time::Duration;

use dynamokv_outbox::RateLimiter;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// Longest idle time that later work may make up for, so that no burst follows a stall.
const CREDIT_MAX: Duration = Duration::from_millis(100);

/// The rate in bytes per second with its limiter; `None` without a limit.
pub(crate) struct Pace(Option<(NonZeroU64, Mutex<RateLimiter>)>);

impl Pace {
    /// A rate of 0 means no limit.
    pub(crate) fn new(mib_per_second: f64) -> Self {
        let rate = NonZeroU64::new((mib_per_second * f64::from(1 << 20)) as u64);
        Self(rate.map(|rate| (rate, Mutex::new(RateLimiter::new(rate)))))
    }

    /// Returns how many bytes may be moved in a time; `None` without a limit.
    pub(crate) fn bytes_in(&self, time: Duration) -> Option<u32> {
        let (rate, _) = self.0.as_ref()?;
        Some((rate.get() as f64 * time.as_secs_f64()) as u32)
    }

    /// Counts `bytes` against the rate, and waits until the rate allows them.
    pub(crate) async fn pay(&self, bytes: u64) {
        let Some((_, limiter)) = &self.0 else {
            return;
        };

        // The lock is held during the sleep, so concurrent callers take turns.
        let mut limiter = limiter.lock().await;
        let now = Instant::now().into_std();
        // A reservation that is dated back uses up to `CREDIT_MAX` of the idle time before it.
        limiter.reserve(bytes, now.checked_sub(CREDIT_MAX).unwrap_or(now));
        let free_at = limiter.free_at(now);
        if free_at > now {
            sleep_until(free_at.into()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn work_takes_its_time_and_a_stall_earns_no_burst() {
        let pace = Pace::new(2.0);
        tokio::time::sleep(Duration::from_secs(60)).await;
        let began = Instant::now();
        for _ in 0..40 {
            pace.pay(256 << 10).await;
        }
        assert_eq!(began.elapsed(), Duration::from_secs(5) - CREDIT_MAX);
    }
}
