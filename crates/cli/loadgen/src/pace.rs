//! Waits for the planned start times of operations in an open-loop benchmark, where a slow store
//! does not slow the load.

use std::future::Future;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::Schedule;

/// Returns each start time when it has arrived.
pub(crate) trait Pacer {
    /// The moment from which the start times count. Latencies must count from the same one.
    fn origin(&self) -> Instant;

    /// Waits for the next start time; `None` at the end.
    fn next(&mut self) -> impl Future<Output = Option<Duration>> + Send;
}

/// Sleeps in a thread of its own, which is more precise than the timers of the runtime with their
/// resolution of 1 ms. Dropping it ends the thread.
pub(crate) struct ThreadPacer {
    origin: Instant,
    due: mpsc::Receiver<Duration>,
}

impl ThreadPacer {
    /// Starts with the times of the schedule that are before `end`, relative to now.
    pub(crate) fn start(schedule: Schedule, end: Duration) -> Self {
        let (sender, due) = mpsc::channel(PENDING_MAX);
        let origin = Instant::now();
        tokio::task::spawn_blocking(move || {
            for at in schedule.take_while(|at| *at < end) {
                while let Some(left) = at
                    .checked_sub(origin.elapsed())
                    .filter(|left| !left.is_zero())
                {
                    if sender.is_closed() {
                        return;
                    }
                    std::thread::sleep(left.min(SLEEP_MAX));
                }
                if sender.blocking_send(at).is_err() {
                    return;
                }
            }
        });
        Self { origin, due }
    }
}

impl Pacer for ThreadPacer {
    fn origin(&self) -> Instant {
        self.origin
    }

    async fn next(&mut self) -> Option<Duration> {
        self.due.recv().await
    }
}

/// Limit of the start times that have arrived and not been processed.
const PENDING_MAX: usize = 1_024;
/// Longest delay after which the thread notices that it was dropped.
const SLEEP_MAX: Duration = Duration::from_millis(100);
