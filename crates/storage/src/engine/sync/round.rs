//! Groups the writers that wait for a sync. A *round* is the waiters that one sync answers, and a
//! *ticket* is the position of one waiter in its round.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::{Error, Result};

/// The rounds without an answer, the oldest first.
#[derive(Default)]
pub(super) struct Rounds {
    /// The rounds whose sync has begun, each with the newest write that it covers.
    begun: VecDeque<(u64, Round)>,
    /// The waiters for the next sync.
    next: Option<Round>,
}

impl Rounds {
    /// Number of waiters in all rounds.
    pub(super) fn waiters(&self) -> usize {
        let begun = self.begun.iter().map(|(_, round)| round);
        begun.chain(&self.next).map(|round| round.waiters).sum()
    }

    /// Adds a waiter to the first round that covers the write `seq`.
    pub(super) fn join(&mut self, seq: u64) -> Ticket {
        let round = match self.begun.iter_mut().find(|(target, _)| seq <= *target) {
            Some((_, round)) => round,
            None => self.next.get_or_insert_default(),
        };
        let answer = Arc::clone(&round.answer);
        let nth = round.waiters;
        round.waiters += 1;
        Ticket { answer, nth }
    }

    /// Notes that a sync of all writes up to `target` begins. No waiter may have a later one.
    pub(super) fn begin(&mut self, target: u64) {
        let round = self.next.take().unwrap_or_default();
        self.begun.push_back((target, round));
    }

    /// Takes the rounds that a sync up to `target` has served. Syncs may end in any order.
    pub(super) fn take_through(&mut self, target: u64) -> SmallVec<Round, 1> {
        let served = self.begun.partition_point(|(own, _)| *own <= target);
        self.begun.drain(..served).map(|(_, round)| round).collect()
    }

    pub(super) fn take_all(&mut self) -> SmallVec<Round, 1> {
        let mut all = self.take_through(u64::MAX);
        all.extend(self.next.take());
        all
    }
}

/// Waiters that share one answer, and so one allocation. They get [`Error::Closed`] if the round is
/// dropped without an answer.
#[derive(Default)]
pub(super) struct Round {
    answer: Arc<Mutex<Answer>>,
    waiters: usize,
}

#[derive(Default)]
struct Answer {
    outcome: Option<Result<()>>,
    /// In the order in which the waiters have joined.
    wakers: SmallVec<Option<Waker>, 8>,
}

impl Round {
    /// Stores the outcome. The drop of the round then wakes its waiters.
    pub(super) fn answer(self, outcome: Result<()>) {
        self.answer.lock().outcome = Some(outcome);
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        let mut answer = self.answer.lock();
        answer.outcome.get_or_insert(Err(Error::Closed));
        let wakers = std::mem::take(&mut answer.wakers);
        drop(answer);
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}

/// The place of a waiter in its round.
pub(super) struct Ticket {
    answer: Arc<Mutex<Answer>>,
    nth: usize,
}

impl Ticket {
    pub(super) fn poll(&self, waker: &Waker) -> Poll<Result<()>> {
        let mut answer = self.answer.lock();
        if let Some(outcome) = &answer.outcome {
            return Poll::Ready(outcome.clone());
        }
        while answer.wakers.len() <= self.nth {
            answer.wakers.push(None);
        }
        let earlier = answer.wakers[self.nth].replace(waker.clone());
        // The last waker of a task may own a store, whose drop takes this lock.
        drop(answer);
        drop(earlier);
        Poll::Pending
    }
}
