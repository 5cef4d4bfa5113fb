//! Lets a program keep waits for the disk off the threads that must not block.
//!
//! The engines first try to read without waiting. A read that needs the disk, and a wait for a lock
//! that such a read may hold, goes through the function of [`set_hook`].

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

static HOOK: OnceLock<fn(&mut dyn FnMut())> = OnceLock::new();

/// Longest read that counts as answered by a cache.
const BRIEF: Duration = Duration::from_micros(100);

/// Longest wait for a lock in place. It exceeds a time slice of the scheduler: on a busy machine, a
/// holder that was only preempted would otherwise cost a switch of threads.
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

/// Predicts from recent reads whether the next one waits, where the system cannot tell.
pub(crate) struct Forecast {
    /// Number of further reads that are expected to wait.
    slow: AtomicU32,
}

/// Number of fast reads that outweigh a slow one, and that outweigh any number of them.
const SLOW_WEIGHT: u32 = 16;
const SLOW_MAX: u32 = 256;

impl Default for Forecast {
    /// Nothing is cached at first.
    fn default() -> Self {
        let slow = SLOW_WEIGHT.into();
        Self { slow }
    }
}

impl Forecast {
    /// Runs a read: in place while recent ones were fast, and else by [`run`].
    pub(crate) fn read<R>(&self, mut read: impl FnMut() -> R) -> R {
        let mut timed = || {
            let began = Instant::now();
            let result = read();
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

    /// An update that another thread overwrites only makes the forecast less exact.
    fn note(&self, took: Duration) {
        let slow = self.slow.load(Relaxed);
        if took > BRIEF {
            self.slow.store((slow + SLOW_WEIGHT).min(SLOW_MAX), Relaxed);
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
        assert_eq!(fast_reads_until_calm(), SLOW_WEIGHT);
        forecast.note(BRIEF);
        assert!(!forecast.expects_wait());
        (0..1_000).for_each(|_| forecast.note(BRIEF * 2));
        assert_eq!(fast_reads_until_calm(), SLOW_MAX);
    }
}
