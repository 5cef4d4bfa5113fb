//! The clock that detects pauses of this process.

use std::sync::Arc;

use dynamokv_coordinator::Clock;
use tokio::time::Instant;

/// Returns the clock for a [`PauseDetector`](dynamokv_coordinator::PauseDetector). On Linux it also
/// advances while the machine is suspended; elsewhere it is the ordinary clock, which does not show
/// suspensions.
pub fn machine_clock() -> Clock {
    #[cfg(target_os = "linux")]
    {
        let start = Instant::now();
        let booted = since_boot();
        Arc::new(move || start + since_boot().saturating_sub(booted))
    }
    #[cfg(not(target_os = "linux"))]
    Arc::new(Instant::now)
}

/// Time since boot. Unlike [`Instant`], it includes suspensions.
#[cfg(target_os = "linux")]
fn since_boot() -> std::time::Duration {
    use rustix::time::{ClockId, clock_gettime};
    clock_gettime(ClockId::Boottime)
        .try_into()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn it_advances_like_the_ordinary_clock() {
        let clock = machine_clock();
        // In this order, so that the ordinary clock covers a delay between the two.
        let ordinary = Instant::now();
        let before = clock();
        std::thread::sleep(Duration::from_millis(20));
        let passed = clock() - before;
        assert!(passed >= Duration::from_millis(20));
        assert!(passed <= ordinary.elapsed() + Duration::from_millis(1));
    }
}
