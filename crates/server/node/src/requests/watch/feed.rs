//! A *feed* is what the watches of the same read request share at a node: the wake-ups, and the
//! reads after them. So a change costs about one read, however many watches wait for it.
//!
//! A *wake-up* is a notice that the key may have changed. A *cohort* is a group of watches that get
//! the result of one read.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dynamokv_api::Failure;
use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell};
use tokio::time::Instant;

use super::line::Line;
use super::read::{Audit, Reading};

/// The shared state of the watches of one read. It keeps no value between two reads.
#[derive(Default)]
pub(super) struct Feed {
    wakes: AtomicU64,
    woken: Notify,
    /// The summary of the last read, which spares a returning caller another one.
    pub(super) last: Mutex<Option<Summary>>,
    pub(super) reads: Cohorts<Result<Arc<Reading>, Failure>>,
    /// The reads of all replicas, after a read that is older than what a caller has seen.
    pub(super) audits: Cohorts<Option<Audit>>,
    /// The queue of the watches that wait for the key to become free.
    pub(super) line: Line,
}

/// What a read has found, and until when that holds.
#[derive(Clone, Copy)]
pub(super) struct Summary {
    /// The hash of the response.
    pub(super) digest: u64,
    /// The number of wake-ups before the read began.
    pub(super) wakes: u64,
    /// When to read again without a wake-up, as for the expiry of a value.
    pub(super) due: Option<Instant>,
}

impl Summary {
    pub(super) fn due_within(self, time: Duration) -> Self {
        let due = self.due.into_iter().chain([Instant::now() + time]).min();
        Self { due, ..self }
    }
}

impl Feed {
    pub(super) fn wake(&self) {
        self.wakes.fetch_add(1, SeqCst);
        self.woken.notify_waiters();
    }

    /// The number of wake-ups so far.
    pub(super) fn wakes(&self) -> u64 {
        self.wakes.load(SeqCst)
    }

    /// Completes once there have been more wake-ups than these.
    pub(super) async fn woken_after(&self, wakes: u64) {
        // Created before the check, so that no later wake-up is missed.
        let woken = self.woken.notified();
        if self.wakes() == wakes {
            woken.await;
        }
    }
}

/// Runs one read at a time. The callers that arrive meanwhile share the next one, as in a group
/// commit. So each gets a read that began after its call, as a linearizable key needs.
pub(super) struct Cohorts<T> {
    /// The result that the cohort which is forming will share.
    next: Mutex<Weak<OnceCell<T>>>,
    /// Held while a read runs.
    turn: tokio::sync::Mutex<()>,
}

impl<T> Default for Cohorts<T> {
    fn default() -> Self {
        Self {
            next: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }
}

impl<T: Clone> Cohorts<T> {
    /// Returns the result of the next read. If the caller that runs it is dropped, another takes over.
    pub(super) async fn join<F: Future<Output = T>>(&self, read: impl FnOnce() -> F) -> T {
        let cohort = {
            let mut next = self.next.lock();
            let cohort = next.upgrade().unwrap_or_default();
            *next = Arc::downgrade(&cohort);
            cohort
        };

        let lead = || async {
            let _turn = self.turn.lock().await;
            // The cohort is closed before its read begins, so later callers form the next one.
            *self.next.lock() = Weak::new();
            // Boxed, so that only the leader has the memory of a read.
            Box::pin(read()).await
        };
        cohort.get_or_init(lead).await.clone()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn callers_share_the_next_read_and_outlast_its_leader() {
        let cohorts = Cohorts::default();
        let reads = AtomicU64::new(0);
        let read = || async {
            tokio::task::yield_now().await;
            reads.fetch_add(1, SeqCst)
        };

        let mut callers = Vec::from_iter((0..5).map(|_| Box::pin(cohorts.join(read))));
        for caller in &mut callers {
            assert_eq!(caller.now_or_never(), None);
        }
        drop(callers.remove(1));
        assert_eq!(join_all(callers).await, [0, 1, 1, 1]);
    }
}
