//! A small pool of threads that poll the loops of the node's background workers, which may block on
//! the disk. A *job* is one such future.
//!
//! A loop is woken every second, and mostly finds nothing to do. On the runtime, each such poll
//! would move a worker thread's tasks to another thread. Tokio also uses its spare threads in turn,
//! so that none of them ever idles for long enough to end. Here the polls that are due together run
//! one after the other, and the thread that has worked last is woken first.
//!
//! A job that is ready never waits for one that blocks, unless all threads are taken: a thread
//! wakes the next one before it polls a job, if others are left.

use std::collections::VecDeque;
use std::mem::{replace, take};
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use dynamokv_serve::in_place::guard_this_thread;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// A thread ends after this time without work, unless it is the only one.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// A pool that has threads only while it has jobs. The jobs use the timers, sockets and tasks of
/// `runtime`.
pub(super) struct Pool {
    runtime: Handle,
    threads_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The number of jobs that are awaited.
    jobs: usize,
    ready: VecDeque<Arc<Job>>,
    threads: usize,
    idle: Vec<Thread>,
    /// Whether a thread was woken, and has not looked at the jobs yet.
    is_waking: bool,
    /// Whether the runtime shuts down.
    is_closed: bool,
}

impl Pool {
    pub(super) fn new(runtime: Handle, threads_max: usize) -> Arc<Self> {
        Arc::new(Self {
            runtime,
            threads_max,
            state: Mutex::default(),
        })
    }

    /// Completes `work` on the threads, or in place if the system grants none. The caller is woken
    /// only at the end. Dropping the future drops the work, after a poll that is in progress.
    pub(super) async fn run<T: Send + 'static>(self: &Arc<Self>, work: BoxFuture<'static, T>) -> T {
        let Some(awaited) = self.admit() else {
            return work.await;
        };

        let (sender, receiver) = oneshot::channel();
        let work = AssertUnwindSafe(work).catch_unwind();
        let work = work.map(|ended| drop(sender.send(ended)));
        *awaited.0.stage.lock() = Stage::Waiting(work.boxed());
        awaited.0.wake_by_ref();

        match receiver.await {
            Ok(ended) => ended.unwrap_or_else(|panic| resume_unwind(panic)),
            // The runtime shuts down, and drops the caller too.
            Err(_) => std::future::pending().await,
        }
    }

    /// Returns a job without work; `None` if there is no thread for it.
    fn admit(self: &Arc<Self>) -> Option<Awaited> {
        let mut state = self.state.lock();
        if state.threads == 0 {
            self.add_thread(&mut state);
        }

        (state.threads > 0).then(|| {
            state.jobs += 1;
            Awaited(Arc::new(Job {
                pool: Arc::clone(self),
                stage: Mutex::new(Stage::Ended),
            }))
        })
    }

    /// Makes sure that a thread will look at the jobs that are ready.
    fn wake_one(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.ready.is_empty() || state.is_waking {
            return;
        }

        if let Some(thread) = state.idle.pop() {
            state.is_waking = true;
            drop(state);
            thread.unpark();
        } else if state.threads < self.threads_max {
            self.add_thread(&mut state);
        }
    }

    fn add_thread(self: &Arc<Self>, state: &mut State) {
        let pool = Arc::clone(self);
        let thread = thread::Builder::new().name("dynamokv-work".to_owned());
        if thread.spawn(move || pool.serve()).is_ok() {
            state.is_waking = true;
            state.threads += 1;
        }
    }

    /// The body of a thread: polls the jobs that are ready, and parks in between.
    fn serve(self: Arc<Self>) {
        let _runtime = self.runtime.enter();
        let pool = Arc::clone(&self);
        // A shutdown of the runtime closes the pool, and keeps the timers until this thread ends.
        guard_this_thread(move || pool.close());

        let mut state = self.state.lock();
        loop {
            state.is_waking = false;
            while let Some(job) = state.ready.pop_front() {
                self.wake_one(state);
                let is_ready = job.poll();
                state = self.state.lock();
                if is_ready && !state.is_closed {
                    state.ready.push_back(job);
                }
            }

            if state.is_closed || state.jobs == 0 || !wait_for_work(&mut state) {
                state.threads -= 1;
                return;
            }
        }
    }

    /// Ends the threads, since the timers of the jobs are about to go.
    fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.wake_all();

        // Each job holds the pool. Its work stays until the caller is dropped.
        state.ready.clear();
    }
}

impl State {
    fn wake_all(&mut self) {
        take(&mut self.idle).iter().for_each(Thread::unpark);
    }
}

/// Parks this thread until it is woken. Returns `false` if it is not needed any more.
fn wait_for_work(state: &mut MutexGuard<'_, State>) -> bool {
    let me = thread::current();
    let began = Instant::now();
    state.idle.push(me.clone());

    while let Some(at) = state.idle.iter().position(|idle| idle.id() == me.id()) {
        if began.elapsed() >= IDLE_MAX && state.threads > 1 {
            state.idle.remove(at);
            return false;
        }
        MutexGuard::unlocked(state, || thread::park_timeout(IDLE_MAX));
    }
    true
}

struct Job {
    pool: Arc<Pool>,
    stage: Mutex<Stage>,
}

/// The state of a job. While it is `Polled`, the thread holds the future, and a wake-up is only
/// noted.
enum Stage {
    Waiting(BoxFuture<'static, ()>),
    Ready(BoxFuture<'static, ()>),
    Polled { is_woken: bool },
    Ended,
}

impl Job {
    /// Polls the work once. Returns whether the job is ready again.
    fn poll(self: &Arc<Self>) -> bool {
        let mut stage = self.stage.lock();
        let Stage::Ready(mut work) = replace(&mut *stage, Stage::Ended) else {
            return false;
        };
        *stage = Stage::Polled { is_woken: false };
        drop(stage);

        let waker = Waker::from(Arc::clone(self));
        let polled = work.poll_unpin(&mut Context::from_waker(&waker));

        // Work that has ended is dropped after this lock, since that may wake the job.
        let mut stage = self.stage.lock();
        *stage = match *stage {
            Stage::Polled { is_woken: true } if polled.is_pending() => Stage::Ready(work),
            Stage::Polled { is_woken: false } if polled.is_pending() => Stage::Waiting(work),
            _ => Stage::Ended,
        };
        matches!(*stage, Stage::Ready(_))
    }
}

impl Wake for Job {
    fn wake(self: Arc<Self>) {
        let mut stage = self.stage.lock();
        match replace(&mut *stage, Stage::Ended) {
            Stage::Waiting(work) => *stage = Stage::Ready(work),
            Stage::Polled { .. } => {
                *stage = Stage::Polled { is_woken: true };
                return;
            }
            other => {
                *stage = other;
                return;
            }
        }
        drop(stage);

        let mut state = self.pool.state.lock();
        if !state.is_closed {
            state.ready.push_back(Arc::clone(&self));
            self.pool.wake_one(state);
        }
    }
}

/// Ends its job when it is dropped.
struct Awaited(Arc<Job>);

impl Drop for Awaited {
    fn drop(&mut self) {
        let stage = replace(&mut *self.0.stage.lock(), Stage::Ended);
        drop(stage);

        let mut state = self.0.pool.state.lock();
        state.jobs -= 1;
        if state.jobs == 0 {
            state.wake_all();
        }
    }
}

#[cfg(test)]
mod tests;
