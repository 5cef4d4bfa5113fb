//! Lets a program keep waits for the disk off the threads that must not block.
//!
//! The engines first try to read without waiting. A read or write that waits for the disk, and a
//! wait for a lock that it may hold, goes through the function of [`set_hook`].

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

static HOOK: OnceLock<fn(&mut dyn FnMut())> = OnceLock::new();

/// Longest wait for a lock before the hook is called. It exceeds a time slice of the scheduler: on
/// a busy machine, a holder that was only preempted would otherwise cost a switch of threads.
pub const LOCK_WAIT_MAX: Duration = Duration::from_millis(5);

/// Sets the function that runs all work of this process that may wait for a disk. It is called on
/// the thread of the caller, and may prepare that for the wait, as `block_in_place` of tokio does.
/// Work that it does not call runs after it. Only the first call has an effect.
pub fn set_hook(hook: fn(&mut dyn FnMut())) {
    HOOK.get_or_init(|| hook);
}

/// Runs work that may wait for a disk: through the function of [`set_hook`], or else in place.
pub fn run<R>(mut work: impl FnMut() -> R) -> R {
    let mut result = None;
    if let Some(hook) = HOOK.get() {
        hook(&mut || result = Some(work()));
    }
    result.unwrap_or_else(work)
}

/// Takes a lock whose holder may be waiting for the disk.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    let guard = mutex.try_lock_for(LOCK_WAIT_MAX);
    guard.unwrap_or_else(|| run(|| mutex.lock()))
}

/// Predicts from recent calls whether the next one waits, where the system cannot tell.
pub(crate) struct Forecast {
    /// Number of further calls that are expected to wait.
    slow: AtomicU32,
    /// Longest call that counts as served by a cache.
    brief: Duration,
    /// Number of fast calls that outweigh a slow one.
    weight: u32,
}

/// Greatest number of slow calls that are remembered.
const SLOW_CALLS_MAX: u32 = 16;

impl Default for Forecast {
    /// A forecast of reads. Nothing is cached at first.
    fn default() -> Self {
        let weight = 16;
        Self {
            slow: weight.into(),
            brief: Duration::from_micros(100),
            weight,
        }
    }
}

impl Forecast {
    /// Creates a forecast of writes to a buffer. Even on a slow disk most of them are fast, so a
    /// slow one is remembered for long.
    pub(crate) fn of_writes() -> Self {
        Self {
            slow: 0.into(),
            brief: Duration::from_millis(50),
            weight: 1_024,
        }
    }

    /// Runs a call: in place while recent ones were fast, and else by [`run`].
    pub(crate) fn run<R>(&self, mut call: impl FnMut() -> R) -> R {
        let mut timed = || {
            let began = Instant::now();
            let result = call();
            self.note(began.elapsed());
            result
        };
        if self.expects_wait() {
            run(timed)
        } else {
            timed()
        }
    }

    fn expects_wait(&self) -> bool {
        self.slow.load(Relaxed) > 0
    }

    /// Records the duration of a call. An update that another thread overwrites only makes the
    /// forecast less exact.
    fn note(&self, took: Duration) {
        let slow = self.slow.load(Relaxed);
        if took > self.brief {
            let greatest = self.weight * SLOW_CALLS_MAX;
            self.slow.store((slow + self.weight).min(greatest), Relaxed);
        } else if slow > 0 {
            self.slow.store(slow - 1, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forecast_follows_the_recent_reads() {
        let forecast = Forecast::default();
        let fast_reads_until_calm = || {
            let reads = (0..).take_while(|_| forecast.expects_wait());
            reads.inspect(|_| forecast.note(Duration::ZERO)).count() as u32
        };
        assert_eq!(fast_reads_until_calm(), 16);
        forecast.note(forecast.brief);
        assert!(!forecast.expects_wait());
        (0..1_000).for_each(|_| forecast.note(forecast.brief * 2));
        assert_eq!(fast_reads_until_calm(), 256);
    }
}
