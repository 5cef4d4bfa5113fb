//! Runs work that reads the disk, or computes for long, outside of the runtime's worker threads.
//!
//! The thread that polls such work first hands its other tasks to a thread of the blocking pool
//! ([`block_in_place`]). Unlike a job in a queue, the work begins at once, so a check of the view
//! or of pauses just before it is still valid; and it ends with the task that awaits it.
//!
//! Requests for single keys stay on the worker threads, and [prefetch](super::prefetch) their
//! records. If one must wait for the disk all the same, the store calls [`leave_runtime`]. That
//! frees the thread but not the task, which may serve a whole stream of requests.

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;

use dynamokv_serve::in_place::block_in_place;
use dynamokv_storage::{SyncMode, waiting};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::watch;

/// Makes all engines of the process leave the runtime's worker threads before they wait for a disk.
pub(crate) fn hook_storage() {
    waiting::set_hook(leave_runtime);
}

/// Runs `work` after handing the other tasks of this thread to another. Where that is impossible,
/// it leaves `work` to the caller.
fn leave_runtime(work: &mut dyn FnMut()) {
    thread_local!(static IS_LOCAL_SET: Cell<bool> = const { Cell::new(false) });
    // A `LocalSet` is detected by catching a panic, which is impossible if panics abort.
    if cfg!(panic = "abort") || !has_worker_threads() || IS_LOCAL_SET.get() {
        return;
    }

    let mut has_begun = false;
    let left = catch_unwind(AssertUnwindSafe(|| {
        block_in_place(|| {
            has_begun = true;
            work();
        });
    }));

    match left {
        Ok(()) => {}
        Err(panic) if has_begun => resume_unwind(panic),
        // A program may call its node from a `LocalSet`, which tokio reveals only by this panic.
        Err(_) => IS_LOCAL_SET.set(true),
    }
}

fn has_worker_threads() -> bool {
    Handle::try_current().is_ok_and(|handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// Work runs in place on a runtime with a single thread, and in a simulated node.
#[derive(Clone)]
pub(crate) struct Blocking {
    /// Each running job holds a receiver. `None` in a simulated node.
    jobs: Option<watch::Sender<()>>,
}

impl Blocking {
    pub(crate) fn new(mode: SyncMode) -> Self {
        let jobs = (mode == SyncMode::Thread).then(watch::Sender::default);
        Self { jobs }
    }

    /// Completes `work`, which may block wherever it likes. Each time that it is woken costs a
    /// switch of threads, and other futures of the same task wait while it blocks.
    pub(crate) async fn run<F: Future>(&self, work: F) -> F::Output {
        let _job = self.begin_job();
        let mut work = pin!(work);
        if !self.leaves_runtime() {
            return work.await;
        }
        poll_fn(|context| block_in_place(|| work.as_mut().poll(context))).await
    }

    /// Returns whether work runs on other threads than those of the runtime.
    pub(crate) fn leaves_runtime(&self) -> bool {
        self.jobs.is_some() && has_worker_threads()
    }

    /// Returns a guard for which [`ended`](Self::ended) waits.
    pub(crate) fn begin_job(&self) -> Option<watch::Receiver<()>> {
        self.jobs.as_ref().map(watch::Sender::subscribe)
    }

    /// Completes when no job is left. A cancelled one ends at its next wait.
    pub(crate) async fn ended(&self) {
        if let Some(jobs) = &self.jobs {
            jobs.closed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_blocked_job_delays_no_task_and_is_waited_for_when_cancelled() {
        let blocking = Blocking::new(SyncMode::Thread);
        let store = Arc::new(());
        let (begin, begun) = oneshot::channel();
        let (release, released) = mpsc::channel();
        let of_job = blocking.clone();
        let held = Arc::clone(&store);
        let job = async move {
            let _held = held;
            begin.send(()).unwrap();
            released.recv_timeout(Duration::from_secs(60)).unwrap();
            std::future::pending::<()>().await;
        };
        let task = tokio::spawn(async move { of_job.run(job).await });
        begun.await.unwrap();
        task.abort();
        assert!(blocking.ended().now_or_never().is_none());
        // This needs the only worker thread of the runtime.
        let other = tokio::spawn(async move { release.send(()) });
        other.await.unwrap().unwrap();
        blocking.ended().await;
        assert_eq!(Arc::strong_count(&store), 1);
    }
}
