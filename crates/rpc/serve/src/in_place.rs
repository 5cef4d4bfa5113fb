//! Blocks inside a task, also while the runtime shuts down.
//!
//! A thread that calls [`tokio::task::block_in_place`] stops being a worker, but goes on polling
//! its task. A runtime that is dropped ends its timers once its workers have stopped, and the task
//! would panic at its next timer. So each such thread has a guard, in a task of its own. The
//! workers drop all tasks before they stop, and the guard then waits for the end of its thread.

use std::cell::RefCell;
use std::thread::{panicking, sleep};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

/// Longest delay of a shutdown for one thread, which may hang on a disk.
const WAIT_MAX: Duration = Duration::from_secs(5);
const CHECK_EVERY: Duration = Duration::from_millis(1);

thread_local! {
    /// Tells the guard of this thread, by being dropped, that the thread needs no timer any more.
    static NEEDS_TIMERS: RefCell<Option<oneshot::Receiver<()>>> = const { RefCell::new(None) };
}

/// Runs `work` after handing the other tasks of this thread to another one.
///
/// # Panics
/// On a runtime with a single thread, and in a `LocalSet`.
pub fn block_in_place<R>(work: impl FnOnce() -> R) -> R {
    // Outside of a task, the thread is the program's own and outlives the runtime.
    let is_in_task = tokio::task::try_id().is_some();
    if is_in_task && !guard_this_thread(|| ()) {
        // The thread stays a worker, and so keeps the timers itself.
        return work();
    }

    let _local_set = ReleaseOnPanic;
    tokio::task::block_in_place(work)
}

/// Keeps the timers of the current runtime until this thread ends. A shutdown calls `end_thread`
/// before it waits for that. Returns `false` if the runtime is shutting down already.
pub fn guard_this_thread(end_thread: impl Fn() + Send + 'static) -> bool {
    if NEEDS_TIMERS.with_borrow(Option::is_none) {
        let (sender, receiver) = oneshot::channel();
        NEEDS_TIMERS.set(Some(receiver));
        tokio::spawn(Guard(sender, Box::new(end_thread)).keep());
    }

    // A runtime that is shutting down drops the new task at once, and its guard then clears this.
    NEEDS_TIMERS.with_borrow(Option::is_some)
}

/// Delays the shutdown of the runtime until one thread has ended. The sender is closed when that
/// thread ends, and the function asks it to end.
struct Guard(oneshot::Sender<()>, Box<dyn Fn() + Send>);

impl Guard {
    async fn keep(mut self) {
        self.0.closed().await;
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.0.is_closed() {
            return;
        }

        // First release the guard of the thread that runs this. Otherwise a worker could wait for
        // itself, or two workers for each other.
        NEEDS_TIMERS.take();
        self.1();

        let began = Instant::now();
        while !self.0.is_closed() && began.elapsed() < WAIT_MAX {
            sleep(CHECK_EVERY);
        }
    }
}

/// Releases the guard of this thread if `block_in_place` panics, as it does in a `LocalSet`. Such a
/// thread belongs to the program and outlives the runtime, so a shutdown must not wait for it.
struct ReleaseOnPanic;

impl Drop for ReleaseOnPanic {
    fn drop(&mut self) {
        if panicking() {
            NEEDS_TIMERS.take();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;
    use std::task::{Context, Waker};

    use tokio::runtime::Builder;

    use super::*;

    fn poll_a_timer() {
        let timer = pin!(tokio::time::sleep(Duration::from_secs(3_600)));
        let polled = timer.poll(&mut Context::from_waker(Waker::noop()));
        assert!(polled.is_pending());
    }

    #[test]
    fn a_task_that_has_blocked_keeps_its_timers_while_the_runtime_is_dropped() {
        for workers in [1, 4] {
            let mut builder = Builder::new_multi_thread();
            let runtime = builder
                .worker_threads(workers)
                .enable_time()
                .build()
                .unwrap();
            let (report, reports) = mpsc::channel();
            let (resume, resumed) = mpsc::channel();

            runtime.spawn(async move {
                block_in_place(|| {
                    report.send("blocked").unwrap();
                    resumed.recv().unwrap();
                    // Without a guard the timers end meanwhile. With one, no event can be awaited.
                    sleep(Duration::from_millis(100));
                    poll_a_timer();
                });
                poll_a_timer();
                report.send("ended").unwrap();
            });

            assert_eq!(reports.recv(), Ok("blocked"));
            runtime.shutdown_background();
            resume.send(()).unwrap();
            assert_eq!(reports.recv(), Ok("ended"));
        }
    }
}
