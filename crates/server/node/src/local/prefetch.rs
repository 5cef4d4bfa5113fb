//! Brings the records of requests into the cache, without blocking the threads that serve them.
//!
//! What the engine has in memory is loaded in place. The other records are queued for a small pool
//! of threads. A switch of threads costs more than a read from the page cache, so the misses of all
//! requests that are ready together share one thread, and end together. A further thread is woken
//! by a long queue, and by each wait for the disk, so a slow disk gets many reads at once.
//!
//! A prefetch only saves time. The request reads its record itself afterwards, and so must make
//! all checks that have to hold at that read after the prefetch.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use dynamokv_storage::{ObjectKey, ObjectStore, RecordKind};
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::blocking::Blocking;

/// Longest time for which the cached records of a batch wait for the others.
pub(crate) const BATCH_WAIT_MAX: Duration = Duration::from_millis(5);
/// Beyond so many queued reads, requests read in place, which stops their connections. They do not
/// count as in progress yet, so nothing else would limit the queue.
const QUEUED_MAX: usize = 4_096;
/// Greatest number of reads that end together.
const TOGETHER_MAX: usize = 64;
/// A longer read has waited for the disk.
const CACHED_READ_MAX: Duration = Duration::from_micros(250);
/// So many reads may wait for each thread that is at work.
const QUEUED_PER_THREAD: usize = 32;
/// After so long, a request stops relying on the threads that are at work.
const HUNG_AFTER: Duration = Duration::from_millis(50);

/// Completes when its records are loaded. Dropping it cancels the reads that have not begun.
pub(crate) type Prefetch = BoxFuture<'static, ()>;

/// Loads records ahead of their requests. Its threads start when they are first needed, and end
/// when it is dropped.
pub(crate) struct Prefetcher {
    store: Arc<ObjectStore>,
    blocking: Blocking,
    /// `None` where all work runs in place.
    pool: Option<Arc<Pool>>,
}

impl Prefetcher {
    pub(crate) fn new(store: Arc<ObjectStore>, blocking: Blocking, threads_max: usize) -> Self {
        let pool = Pool {
            state: Mutex::default(),
            is_gathering: AtomicBool::new(false),
            threads_max,
        };
        Self {
            pool: blocking.leaves_runtime().then(|| Arc::new(pool)),
            store,
            blocking,
        }
    }

    /// Returns whether an object is known to need a prefetch. Without a cache that is never known.
    pub(crate) fn misses(&self, key: &ObjectKey) -> bool {
        self.pool.is_some()
            && self.store.options().cache_bytes > 0
            && !self.store.is_cached(RecordKind::Object, key)
    }

    /// Begins to load the records of the keys that `is_stored` on this node. Returns `None` if
    /// there is nothing to wait for.
    pub(crate) fn begin<'a>(
        &self,
        kind: RecordKind,
        keys: impl IntoIterator<Item = &'a ObjectKey>,
        is_stored: impl Fn(&ObjectKey) -> bool,
    ) -> Option<Prefetch> {
        let pool = self.pool.as_ref()?;
        let store = &self.store;
        let mut misses = keys
            .into_iter()
            .filter(|key| !store.is_cached(kind, key) && is_stored(key));

        // Once a thread will be woken, asking the engine here would only repeat part of its work.
        let is_gathering = pool.is_gathering.load(Relaxed);
        let first = misses.find(|key| is_gathering || !store.try_preload(kind, key))?;

        let (done, mut loaded) = oneshot::channel();
        let job = Arc::new(Job {
            kind,
            store: Arc::clone(store),
            _running: self.blocking.begin_job(),
            done,
        });
        let reads = [first].into_iter().chain(misses).map(|key| Read {
            key: key.clone(),
            job: Arc::clone(&job),
        });
        let gathering = pool.queue(reads.collect())?;

        Some(Box::pin(async move {
            // Lets the other requests that are ready queue their reads before a thread is woken.
            tokio::task::yield_now().await;
            let pool = Arc::clone(&gathering.0);
            drop(gathering);

            // The job sends nothing: dropping it is the signal. A thread may hang in the read of
            // another key, so a long wait ends the finished reads, and wakes a further thread.
            while timeout(HUNG_AFTER, &mut loaded).await.is_err() {
                pool.end_finished();
                pool.wake_one();
            }
        }))
    }
}

impl Drop for Prefetcher {
    fn drop(&mut self) {
        if let Some(pool) = &self.pool {
            let mut state = pool.state.lock();
            state.is_closed = true;
            state.idle.drain(..).for_each(|thread| thread.unpark());
        }
    }
}

/// The reads of one prefetch. The fields are dropped in their order, so a stop of the node goes on
/// only after the store is released.
struct Job {
    kind: RecordKind,
    store: Arc<ObjectStore>,
    _running: Option<watch::Receiver<()>>,
    done: oneshot::Sender<()>,
}

struct Read {
    key: ObjectKey,
    job: Arc<Job>,
}

struct Pool {
    state: Mutex<State>,
    /// Whether reads are queued whose request has not looked for a thread yet.
    is_gathering: AtomicBool,
    threads_max: usize,
}

#[derive(Default)]
struct State {
    reads: VecDeque<Read>,
    /// The jobs of the reads that are carried out, and have not ended yet.
    finished: Vec<Arc<Job>>,
    threads: usize,
    /// The last one is woken first, so that a light load keeps to one thread and its heap.
    idle: Vec<Thread>,
    /// Whether a thread was woken, and has not looked at the queue yet.
    is_waking: bool,
    is_closed: bool,
}

/// Wakes a thread when it is dropped, unless enough are at work.
struct Gathering(Arc<Pool>);

impl Drop for Gathering {
    fn drop(&mut self) {
        let state = self.0.state.lock();
        self.0.is_gathering.store(false, Relaxed);
        let working = state.threads - state.idle.len();
        if state.reads.len() > working * QUEUED_PER_THREAD {
            drop(state);
            self.0.wake_one();
        }
    }
}

impl Pool {
    /// Returns `None` if the queue is full.
    fn queue(self: &Arc<Self>, reads: Vec<Read>) -> Option<Gathering> {
        let mut state = self.state.lock();
        if state.reads.len() >= QUEUED_MAX {
            return None;
        }

        state.reads.extend(reads);
        self.is_gathering.store(true, Relaxed);
        Some(Gathering(Arc::clone(self)))
    }

    fn wake_one(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.reads.is_empty() || state.is_waking {
            return;
        }

        if let Some(thread) = state.idle.pop() {
            state.is_waking = true;
            drop(state);
            thread.unpark();
        } else if state.threads < self.threads_max {
            let pool = Arc::clone(self);
            let thread = thread::Builder::new().name("dynamokv-read".to_owned());
            if thread.spawn(move || pool.serve()).is_ok() {
                state.is_waking = true;
                state.threads += 1;
            } else if state.threads == 0 {
                // The requests read in place.
                let reads = std::mem::take(&mut state.reads);
                drop((state, reads));
            }
        }
    }

    /// The body of a thread: carries out the queued reads, and parks in between.
    fn serve(self: Arc<Self>) {
        let me = thread::current();
        let mut state = self.state.lock();
        loop {
            state.is_waking = false;
            while let Some(first) = state.reads.pop_front() {
                MutexGuard::unlocked(&mut state, || self.read_some(first));
            }
            if state.is_closed {
                state.threads -= 1;
                return;
            }

            state.idle.push(me.clone());
            while state.idle.iter().any(|thread| thread.id() == me.id()) {
                MutexGuard::unlocked(&mut state, thread::park);
            }
        }
    }

    /// Carries out reads until one has waited for the disk, and then ends them together.
    fn read_some(self: &Arc<Self>, first: Read) {
        let further = std::iter::from_fn(|| self.state.lock().reads.pop_front());
        for Read { key, job } in [first].into_iter().chain(further).take(TOGETHER_MAX) {
            let began = Instant::now();
            if !job.done.is_closed() && !job.store.is_cached(job.kind, &key) {
                job.store.preload(job.kind, &key);
            }

            self.state.lock().finished.push(job);
            if began.elapsed() > CACHED_READ_MAX {
                self.wake_one();
                break;
            }
        }
        self.end_finished();
    }

    fn end_finished(&self) {
        // The requests are woken outside of the lock.
        let finished = std::mem::take(&mut self.state.lock().finished);
        drop(finished);
    }
}
