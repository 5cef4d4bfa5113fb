//! Waits until every operation that began under an earlier phase has ended.
//!
//! A node may enter the next stage of a membership change only when none of its operations still
//! follows the rules of the stage before.
//!
//! A *phase* is a number that grows with each such stage. It is part of the node's *view*, its
//! snapshot of the rings and the live members.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Counts the operations in progress by the phase in which they began.
#[derive(Debug, Default)]
pub struct Drain {
    under_way: Mutex<BTreeMap<u64, usize>>,
    ended: Notify,
}

/// An operation in progress. Dropping the guard ends it.
#[derive(Debug)]
pub struct DrainGuard {
    drain: Arc<Drain>,
    phase: u64,
    operations: usize,
}

impl Drain {
    /// Begins an operation. `view` returns the current phase, and a value that belongs to it.
    ///
    /// The operation is counted before the phase is read again, so that none can begin under an old
    /// phase after [`ended_before`](Self::ended_before) has checked.
    pub fn enter<V>(self: &Arc<Self>, view: impl Fn() -> (u64, V)) -> (DrainGuard, V) {
        loop {
            let (phase, _) = view();
            *self.under_way.lock().entry(phase).or_default() += 1;
            let guard = DrainGuard {
                drain: Arc::clone(self),
                phase,
                operations: 1,
            };

            let (now, value) = view();
            if now == phase {
                return (guard, value);
            }
        }
    }

    /// Completes when no operation is in progress that began under a phase below `phase`.
    pub async fn ended_before(&self, phase: u64) {
        loop {
            let ended = self.ended.notified();
            tokio::pin!(ended);
            // Register before the check, so that an operation which ends in between wakes this.
            ended.as_mut().enable();
            if !self.has_any_before(phase) {
                return;
            }
            ended.await;
        }
    }

    /// Returns whether an operation is in progress that began under a phase below `phase`.
    #[doc(hidden)]
    pub fn has_any_before(&self, phase: u64) -> bool {
        self.under_way.lock().range(..phase).next().is_some()
    }

    /// Number of operations in progress.
    pub fn len(&self) -> usize {
        self.under_way.lock().values().sum()
    }

    /// Returns whether no operation is in progress.
    pub fn is_empty(&self) -> bool {
        self.under_way.lock().is_empty()
    }
}

impl DrainGuard {
    /// Lets the guard stand for several operations in [`Drain::len`]; for one at least.
    pub(crate) fn count_as(&mut self, operations: usize) {
        let before = std::mem::replace(&mut self.operations, operations.max(1));
        if before != self.operations
            && let Some(count) = self.drain.under_way.lock().get_mut(&self.phase)
        {
            *count = *count - before + self.operations;
        }
    }
}

impl Drop for DrainGuard {
    fn drop(&mut self) {
        let mut under_way = self.drain.under_way.lock();
        if let Some(count) = under_way.get_mut(&self.phase) {
            *count -= self.operations;
            if *count == 0 {
                under_way.remove(&self.phase);
                drop(under_way);
                self.drain.ended.notify_waiters();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waits_for_older_operations_only() {
        let drain = Arc::new(Drain::default());
        let (old, ()) = drain.enter(|| (1, ()));
        let (_new, ()) = drain.enter(|| (2, ()));
        let waited = tokio::time::timeout(Duration::from_secs(1), drain.ended_before(2)).await;
        assert!(
            waited.is_err(),
            "an operation of phase 1 is still under way"
        );
        drop(old);
        drain.ended_before(2).await;
        assert_eq!(drain.len(), 1);
    }

    #[test]
    fn an_operation_that_races_with_a_new_phase_counts_under_it() {
        let drain = Arc::new(Drain::default());
        let reads = AtomicU64::new(0);
        // The phase changes between the two reads.
        let (guard, phase) = drain.enter(|| {
            let phase = if reads.fetch_add(1, Ordering::SeqCst) == 0 {
                1
            } else {
                2
            };
            (phase, phase)
        });
        assert_eq!((guard.phase, phase), (2, 2));
        assert_eq!(drain.len(), 1);
    }
}
