//! Runs work that reads the disk, or computes for long, outside of the runtime's worker threads.
//!
//! The thread that polls such work first hands its other tasks to a thread of the blocking pool
//! ([`block_in_place`]). Unlike a job in a queue, the work begins at once, so a check of the view
//! or of pauses just before it is still valid; and it ends with the task that awaits it.

use std::future::poll_fn;
use std::pin::pin;

use dynamokv_storage::SyncMode;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::watch;
use tokio::task::block_in_place;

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
        let job = self.jobs.as_ref().map(watch::Sender::subscribe);
        let mut work = pin!(work);
        if job.is_none() || Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
            return work.await;
        }
        poll_fn(|context| block_in_place(|| work.as_mut().poll(context))).await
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
        let (blocking, store) = (Blocking::new(SyncMode::Thread), Arc::new(()));
        let ((begin, begun), (release, released)) = (oneshot::channel(), mpsc::channel());
        let (of_job, held) = (blocking.clone(), Arc::clone(&store));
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
