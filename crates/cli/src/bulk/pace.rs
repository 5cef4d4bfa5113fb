//! Keeps work below a rate.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// Time that was not used is made up for up to this, so that no burst follows a stall.
const CREDIT_MAX: Duration = Duration::from_millis(100);

pub(crate) struct Pace {
    /// `None` without a limit.
    bytes_per_second: Option<f64>,
    /// When the work so far is paid for.
    due: Mutex<Instant>,
}

impl Pace {
    /// A rate of 0 means no limit.
    pub(crate) fn new(mib_per_second: f64) -> Self {
        Self {
            bytes_per_second: Some(mib_per_second * f64::from(1 << 20)).filter(|rate| *rate > 0.0),
            due: Mutex::new(Instant::now()),
        }
    }

    /// Returns how many bytes may be moved in a time; `None` without a limit.
    pub(crate) fn bytes_in(&self, time: Duration) -> Option<u32> {
        self.bytes_per_second
            .map(|rate| (rate * time.as_secs_f64()) as u32)
    }

    /// Waits for as long as work of this size may take.
    pub(crate) async fn pay(&self, bytes: u64) {
        let Some(rate) = self.bytes_per_second else {
            return;
        };
        let mut due = self.due.lock().await;
        let now = Instant::now();
        *due = (*due).max(now.checked_sub(CREDIT_MAX).unwrap_or(now));
        *due += Duration::from_secs_f64(bytes as f64 / rate);
        if *due > now {
            sleep_until(*due).await;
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
