//! Shares the threads that serve requests among keyspaces.
//!
//! A job of a millisecond may run where its request is served, but a thousand of them would delay
//! all timers and sockets by a second. So a keyspace has one time slice in each *round* of the
//! scheduler, in which every other task that is ready runs too. Further jobs wait for later rounds.
//!
//! A waiter holds nothing, so one that is not polled or is dropped delays no other.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

const SLICE: Duration = Duration::from_millis(2);
/// A shorter job costs no more than the rest of its request, and is not counted.
const COUNTED_MIN: Duration = Duration::from_micros(50);

/// The time slices of the keyspaces that have run a job in this round, or have one that waits.
#[derive(Clone, Default)]
pub struct TimeSlices(Arc<Shared>);

#[derive(Default)]
struct Shared {
    slices: Mutex<BTreeMap<String, Slice>>,
    /// Whether there is any slice, and so a task that counts the rounds. Spares most jobs the lock.
    is_in_use: AtomicBool,
}

#[derive(Default)]
struct Slice {
    spent: Duration,
    /// A waiter is woken by dropping its sender.
    waiting: VecDeque<oneshot::Sender<()>>,
    /// Number of waiters that were woken for this round.
    woken: usize,
}

impl TimeSlices {
    /// Waits until the keyspace may [run](Self::run) a job.
    pub async fn ready(&self, keyspace: &str) {
        let mut has_waited = false;
        while self.0.is_in_use.load(Relaxed)
            && let Some(woken) = self.queue(keyspace, has_waited)
        {
            let _ = woken.await;
            has_waited = true;
        }
    }

    /// Runs a job on this thread, and takes its time off the slice of the keyspace.
    pub fn run<R>(&self, keyspace: &str, job: impl FnOnce() -> R) -> R {
        let began = Instant::now();
        let result = job();

        let took = began.elapsed();
        if took >= COUNTED_MIN {
            self.charge(keyspace, took);
        }
        result
    }

    /// Returns `None` if the job need not wait. One that has waited keeps its place before others.
    fn queue(&self, keyspace: &str, has_waited: bool) -> Option<oneshot::Receiver<()>> {
        let mut slices = self.0.slices.lock();
        let slice = slices.get_mut(keyspace)?;
        if slice.spent < SLICE && (has_waited || slice.waiting.is_empty()) {
            return None;
        }

        let (wake, woken) = oneshot::channel();
        match has_waited {
            true => slice.waiting.push_front(wake),
            false => slice.waiting.push_back(wake),
        }
        Some(woken)
    }

    fn charge(&self, keyspace: &str, took: Duration) {
        let mut slices = self.0.slices.lock();
        slices.entry(keyspace.to_owned()).or_default().spent += took;
        let has_task = self.0.is_in_use.swap(true, Relaxed);
        drop(slices);

        if !has_task {
            tokio::spawn(self.clone().count_rounds());
        }
    }

    /// Renews all slices once in each round, until none is in use.
    async fn count_rounds(self) {
        loop {
            // A yield lets the other ready tasks run first, so it lasts one round.
            tokio::task::yield_now().await;

            let mut slices = self.0.slices.lock();
            slices.retain(|_, slice| slice.renew());
            if slices.is_empty() {
                return self.0.is_in_use.store(false, Relaxed);
            }
        }
    }
}

impl Slice {
    /// Begins a round, and wakes about as many waiters as fit into it. Returns whether it woke any.
    fn renew(&mut self) -> bool {
        // The length of a job is not known before it runs. So the number of waiters doubles while
        // the slice has time left, and halves when it was used up.
        let fitting = match std::mem::take(&mut self.spent) < SLICE {
            true => self.woken * 2,
            false => self.woken / 2,
        };

        self.woken = fitting.max(1).min(self.waiting.len());
        self.waiting.drain(..self.woken);
        self.woken > 0
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::AtomicUsize;

    use futures_util::{FutureExt, poll};
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_waits_alone_and_all_its_jobs_run() {
        let slices = TimeSlices::default();
        let done = Arc::new(AtomicUsize::new(0));
        let mut burst = JoinSet::new();
        for _ in 0..1_000 {
            let slices = slices.clone();
            let done = Arc::clone(&done);
            burst.spawn(async move {
                slices.ready("greedy").await;
                slices.charge("greedy", SLICE / 2);
                done.fetch_add(1, Relaxed);
            });
        }

        let seen = Arc::clone(&done);
        let neighbour = tokio::spawn(async move {
            assert!(slices.ready("modest").now_or_never().is_some());
            seen.load(Relaxed)
        });
        assert_eq!(neighbour.await.unwrap(), 2);

        burst.join_all().await;
        assert_eq!(done.load(Relaxed), 1_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_that_is_not_polled_delays_no_other() {
        let slices = TimeSlices::default();
        slices.charge("shop", SLICE);
        let mut stalled = pin!(slices.ready("shop"));
        assert!(poll!(&mut stalled).is_pending());

        slices.ready("shop").await;
        tokio::time::sleep(SLICE).await;
        assert!(!slices.0.is_in_use.load(Relaxed));
    }
}
