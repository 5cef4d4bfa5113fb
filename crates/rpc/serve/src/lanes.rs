//! Threads for heavy work, shared fairly among keyspaces.
//!
//! A *lane* is a permit to run one heavy job beside the threads that serve requests.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::panic::resume_unwind;
use std::sync::{Arc, LazyLock, Weak};
use std::thread::available_parallelism;

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;

use crate::Budget;
use crate::in_place::block_in_place;

/// Least number of lanes. Also on few cores, two busy keyspaces must leave a lane to the others.
const LANES_MIN: usize = 4;
/// Least number of lanes under a memory limit. The jobs then take a fifth of the limit: each a
/// fifteenth, and at most 160 MiB.
const LIMITED_LANES_MIN: usize = 3;
/// Each further lane needs so much of the memory limit.
const LIMIT_BYTES_PER_LANE: usize = 800 << 20;

/// Limits the heavy jobs that run beside the threads that serve requests.
///
/// A job waits first among those of its keyspace, and then for a lane. So keyspaces take turns,
/// however many jobs each has.
pub struct Lanes {
    free: Arc<Semaphore>,
    per_keyspace: usize,
    /// The queues of the keyspaces that have jobs.
    queues: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

/// The right to run one heavy job. On a runtime with a single thread, the job runs on that thread.
pub struct Lane(Option<[OwnedSemaphorePermit; 2]>);

impl Lanes {
    fn new(count: usize, per_keyspace: usize) -> Self {
        Self {
            free: Arc::new(Semaphore::new(count)),
            per_keyspace,
            queues: Mutex::default(),
        }
    }

    /// The lanes that all ports of this process share. A keyspace gets half of the cores at most.
    pub fn of_process() -> &'static Self {
        static LANES: LazyLock<Lanes> = LazyLock::new(|| {
            let cores = available_parallelism().map_or(1, NonZeroUsize::get);
            let limit = Budget::of_process().memory_limit().unwrap_or(usize::MAX);
            let affordable = (limit / LIMIT_BYTES_PER_LANE).max(LIMITED_LANES_MIN);
            let count = cores.max(LANES_MIN).min(affordable);
            Lanes::new(count, cores.div_ceil(2).min(affordable / 2))
        });
        &LANES
    }

    /// The memory that a job may take.
    pub fn memory_bytes(&self) -> usize {
        Budget::of_process().message_bytes_max()
    }

    /// Waits for the turn of a keyspace.
    pub async fn enter(&self, keyspace: &str) -> Lane {
        if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
            return Lane(None);
        }

        // The semaphores are never closed.
        let turn = self.queue(keyspace).acquire_owned().await.ok();
        let lane = Arc::clone(&self.free).acquire_owned().await.ok();
        Lane(turn.zip(lane).map(Into::into))
    }

    fn queue(&self, keyspace: &str) -> Arc<Semaphore> {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(keyspace).and_then(Weak::upgrade) {
            return queue;
        }

        let queue = Arc::new(Semaphore::new(self.per_keyspace));
        queues.retain(|_, queue| queue.strong_count() > 0);
        queues.insert(keyspace.to_owned(), Arc::downgrade(&queue));
        queue
    }
}

impl Lane {
    /// Runs a job on another thread. It keeps the lane to its end, also if the future is dropped.
    pub async fn run<R: Send + 'static>(self, job: impl FnOnce() -> R + Send + 'static) -> R {
        let Some(permits) = self.0 else {
            return job();
        };

        let running = spawn_blocking(move || {
            let _permits = permits;
            job()
        });
        match running.await.map_err(|error| error.try_into_panic()) {
            Ok(result) => result,
            Err(Ok(panic)) => resume_unwind(panic),
            // The runtime is shutting down, and drops this task.
            Err(Err(_)) => std::future::pending().await,
        }
    }

    /// Runs a job that borrows, after handing the other tasks of this thread to another one. The
    /// calling task stands still meanwhile, so it must serve no other client.
    ///
    /// # Panics
    /// In a `LocalSet`.
    pub fn run_in_place<R>(self, job: impl FnOnce() -> R) -> R {
        match self.0 {
            Some(_permits) => block_in_place(job),
            None => job(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::sync::mpsc;
    use std::task::{Context, Waker};

    use super::*;

    fn waits(future: Pin<&mut impl Future>) -> bool {
        let context = &mut Context::from_waker(Waker::noop());
        future.poll(context).is_pending()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn keyspaces_take_turns_however_many_jobs_they_have() {
        let lanes = Lanes::new(1, 1);
        let first = lanes.enter("greedy").await;
        let mut second = pin!(lanes.enter("greedy"));
        let mut other = pin!(lanes.enter("modest"));
        assert!(waits(second.as_mut()) && waits(other.as_mut()));

        drop(first);
        assert!(waits(second.as_mut()));
        assert!(!waits(other));
        assert!(!waits(second));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_abandoned_job_keeps_its_lane_and_delays_only_its_keyspace() {
        let lanes = Lanes::new(2, 1);
        let (release, released) = mpsc::channel();
        let lane = lanes.enter("greedy").await;
        assert!(waits(pin!(lane.run(move || released.recv()))));

        let mut next = pin!(lanes.enter("greedy"));
        assert!(waits(next.as_mut()));
        let other = lanes.enter("modest").await;
        other.run_in_place(|| release.send(())).unwrap();
        next.await;
    }
}
