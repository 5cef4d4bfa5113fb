//! Runs work that reads the disk, or computes for long, outside of the runtime's worker threads.
//!
//! The thread that polls such work first hands its other tasks to a thread of the blocking pool
//! ([`block_in_place`]). Unlike a job in a queue, the work may borrow, and ends with the task that
//! awaits it. A *turn* is the right to block one thread, and a [`Duty`] is a class of work. Each
//! poll takes one of the few [`turns`] of its duty, so a slow disk blocks a fixed number of
//! threads.
//!
//! The loops of the node's background workers take such turns too, but on the threads of a
//! [`pool`].
//!
//! Requests for single keys stay on the worker threads, and [prefetch](super::prefetch) their
//! records. [`stalls`] has those that must wait for the disk all the same.

mod pool;
mod stalls;
mod turns;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::ready;
use std::time::Duration;

use dynamokv_serve::in_place::block_in_place;
use dynamokv_storage::SyncMode;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::watch;
use tokio::time::timeout;

use self::pool::Pool;
pub(crate) use self::stalls::hook_storage;
use self::turns::Turns;

/// Number of turns for watchdogs: one each for the store probe, the health checks, the test write
/// for peers, and the follower of gossip.
const WATCHDOGS: usize = 4;

/// A class of blocking work. Work waits only for the turns of its own duty.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Duty {
    /// A client, an operator or another node waits for the result.
    Request,
    /// Repair, transfers and housekeeping.
    Background,
    /// Work that notices faults. Each has a turn, since it must run while all others hang.
    Watchdog,
}

impl Duty {
    const ALL: [Self; 3] = [Self::Request, Self::Background, Self::Watchdog];

    fn turns(self, worker_threads: usize) -> usize {
        match self {
            Self::Request => worker_threads.max(3),
            Self::Background => (worker_threads / 2).max(2),
            Self::Watchdog => WATCHDOGS,
        }
    }
}

/// Returns the size of a blocking pool with which a hung disk leaves a runtime its worker threads.
/// Heavy Redis commands use the same pool.
#[doc(hidden)]
#[must_use]
pub fn blocking_threads(worker_threads: usize) -> usize {
    let turns = Duty::ALL.map(|duty| duty.turns(worker_threads));
    // All worker threads may begin a write at the moment before the limit is reached.
    let stalled = stalls::STALLED_MAX - 1 + worker_threads;
    turns.iter().sum::<usize>() + stalled
}

tokio::task_local! {
    /// Set while a thread has left the runtime. Nested work needs no second turn.
    static TURN: ();
}

fn has_turn() -> bool {
    TURN.try_with(|()| ()).is_ok()
}

fn with_turn<R>(work: impl FnOnce() -> R) -> R {
    TURN.sync_scope((), work)
}

pub(super) fn has_worker_threads() -> bool {
    Handle::try_current().is_ok_and(|handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// Returns the number of worker threads of the current runtime.
pub(crate) fn worker_threads() -> usize {
    Handle::try_current().map_or(1, |handle| handle.metrics().num_workers())
}

/// Runs the blocking work of one node. Work runs in place on a runtime with a single thread, and in
/// a simulated node.
#[derive(Clone)]
pub(crate) struct Blocking {
    /// Each running job holds a receiver. `None` in a simulated node.
    jobs: Option<watch::Sender<()>>,
    turns: Arc<[Turns; Duty::ALL.len()]>,
    /// `None` if work runs in place.
    pools: Option<Arc<[Arc<Pool>; Duty::ALL.len()]>>,
}

impl Blocking {
    pub(crate) fn new(mode: SyncMode) -> Self {
        let turns = Duty::ALL.map(|duty| Turns::new(duty.turns(worker_threads())));
        let pool = |duty: Duty| Pool::new(Handle::current(), duty.turns(worker_threads()));
        let has_threads = mode == SyncMode::Thread;
        Self {
            jobs: has_threads.then(watch::Sender::default),
            turns: Arc::new(turns),
            pools: (has_threads && has_worker_threads()).then(|| Arc::new(Duty::ALL.map(pool))),
        }
    }

    /// As [`run_as`](Self::run_as), for a request.
    pub(crate) fn run<F: Future>(&self, work: F) -> impl Future<Output = F::Output> {
        self.run_as(Duty::Request, work)
    }

    /// Completes `work`, which may block wherever it likes. Each time that it is woken costs a
    /// switch of threads, and other futures of the same task wait while it blocks.
    ///
    /// The work may have to wait for its turn, and the view of the cluster may change meanwhile. So
    /// check the view inside the work.
    pub(crate) async fn run_as<F: Future>(&self, duty: Duty, work: F) -> F::Output {
        let _job = self.begin_job();
        let mut work = pin!(work);
        if !self.leaves_runtime() {
            return work.await;
        }

        let turns = &self.turns[duty as usize];
        let mut queued = None;
        poll_fn(|context| {
            if has_turn() {
                return work.as_mut().poll(context);
            }

            // The turn lasts for this poll only, so work that waits for something else holds none.
            let _turn = match turns.try_take() {
                Some(turn) => turn,
                None => {
                    let queued = queued.get_or_insert_with(|| turns.take().boxed());
                    ready!(queued.poll_unpin(context))
                }
            };
            queued = None;
            block_in_place(|| with_turn(|| work.as_mut().poll(context)))
        })
        .await
    }

    /// As [`run_as`](Self::run_as), for work that is woken again and again. It then wakes one thread
    /// of a [`pool`], and neither the caller nor the runtime.
    pub(crate) async fn run_loop<T: Send + 'static>(
        &self,
        duty: Duty,
        work: BoxFuture<'static, T>,
    ) -> T {
        let Some(pools) = &self.pools else {
            return self.run_as(duty, work).await;
        };

        // The job counts from now on, since a thread may have it before its first poll.
        let job = self.begin_job();
        let blocking = self.clone();
        let work = async move {
            let _job = job;
            blocking.run_as(duty, work).await
        };
        pools[duty as usize].run(work.boxed()).await
    }

    /// Returns whether a write must [wait](Self::admit_write) before it begins.
    pub(crate) fn holds_writes(&self) -> bool {
        stalls::are_too_many() && self.leaves_runtime()
    }

    /// Waits while a write would only [stall](stalls) one more thread. Returns `false` if that lasts
    /// for all of `max_wait`.
    pub(crate) async fn admit_write(&self, max_wait: Duration) -> bool {
        !self.holds_writes()
            || Box::pin(timeout(max_wait, stalls::until_few()))
                .await
                .is_ok()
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
    use std::sync::mpsc;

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
