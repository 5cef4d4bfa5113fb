//! Decides which *target* (a receiver) gets its next batch of *items* (messages, or hints), and
//! when.
//!
//! A *pass* is one sweep over the items of a target, batch by batch. An item is *released* when its
//! target has acknowledged it. A target is *marked* when it may have new items.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::ops::Bound;
use std::time::{Duration, Instant};

use crate::DeliveryConfig;
use crate::timing::{Backoff, RateLimiter, later};

/// A batch to deliver: read the items for `target` from `from` on, send them, and report the
/// outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Job<T, C> {
    /// The target that the items are for.
    pub target: T,
    /// Start here; `None` from the beginning.
    pub from: Option<C>,
}

/// Outcome of a [`Job`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome<C> {
    /// Items that were acknowledged and released.
    pub released: usize,
    /// Items of the batch that remain.
    pub left: usize,
    /// Where the next batch starts; `None` at the end.
    pub next: Option<C>,
}

impl<C> Outcome<C> {
    /// Creates an outcome from its fields.
    pub fn new(released: usize, left: usize, next: Option<C>) -> Self {
        Self {
            released,
            left,
            next,
        }
    }
}

/// Scheduler of delivery to targets `T`, with cursors `C` into their items: events in, [`Job`]s
/// out, no I/O and no clock. An [`Outbox`](crate::Outbox) has one inside.
///
/// The items of each target are delivered in passes from the first to the last, one batch at a
/// time. Targets take turns, a failing target backs off, and all share one rate limit. The
/// scheduler has no state to save: after a restart, call [`on_marked`](Self::on_marked) for each
/// target that has items. A target gets jobs only after [`on_up`](Self::on_up).
///
/// Answer every job by exactly one [`on_delivered`](Self::on_delivered) or
/// [`on_failed`](Self::on_failed). Until then its target gets no other job.
#[derive(Debug)]
pub struct Scheduler<T, C> {
    config: DeliveryConfig,
    rate_limiter: RateLimiter,
    live: BTreeSet<T>,
    targets: BTreeMap<T, TargetState<C>>,
    under_way: usize,
    served_last: Option<T>,
}

/// Delivery state of one target.
#[derive(Debug)]
struct TargetState<C> {
    under_way: bool,
    /// Where the pass continues; `None` between passes.
    from: Option<C>,
    /// The next batch waits until then; `None` means now.
    due: Option<Instant>,
    /// An item was added since the pass began, possibly at a position that it has left behind.
    marked: bool,
    /// The pass began early, because an item was added.
    early: bool,
    /// Failures in a row.
    failures: u32,
    /// Passes in a row that reached the end and released none of the items.
    stalls: u32,
    /// Items that the present pass has released.
    released: usize,
    /// Items that the present pass has offered, and that remain.
    left: usize,
}

impl<C> TargetState<C> {
    fn new() -> Self {
        Self {
            under_way: false,
            from: None,
            due: None,
            marked: false,
            early: false,
            failures: 0,
            stalls: 0,
            released: 0,
            left: 0,
        }
    }

    /// Resets the cursor and the counts for the next pass.
    fn end_pass(&mut self) {
        self.from = None;
        self.released = 0;
        self.left = 0;
    }

    /// Sets the time of the next pass after one that reached the end.
    fn end_of_pass(&mut self, backoff: Backoff, recheck: Duration, now: Instant) {
        let stalled = self.released == 0 && self.left > 0;
        self.stalls = match (stalled, self.early) {
            (false, _) => 0,
            // This pass began early because of a new item, and not at the end of a back-off. So it
            // does not lengthen the wait of the items that were refused before.
            (true, true) => self.stalls.max(1),
            (true, false) => self.stalls.saturating_add(1),
        };
        // With nothing left, new items go at once, and otherwise the target is checked again later.
        // Items that were refused wait for a back-off.
        self.due = match (self.left, self.marked) {
            (0, true) => None,
            (0, false) => Some(later(now, recheck)),
            _ => Some(backoff.until(self.stalls, now)),
        };
    }
}

impl<T: Ord + Clone, C: Clone> Scheduler<T, C> {
    /// Creates a scheduler without targets.
    pub fn new(config: DeliveryConfig) -> Self {
        Self {
            rate_limiter: RateLimiter::new(config.items_per_second),
            config,
            live: BTreeSet::new(),
            targets: BTreeMap::new(),
            under_way: 0,
            served_last: None,
        }
    }

    /// The limits and waits.
    pub fn config(&self) -> &DeliveryConfig {
        &self.config
    }

    /// Call this when there may be new items for `target`. A back-off after a failure continues.
    /// O(log targets).
    pub fn on_marked(&mut self, target: T) {
        let state = self.targets.entry(target).or_insert_with(TargetState::new);
        state.marked = true;
        if state.failures == 0 {
            state.due = None;
        }
    }

    /// Call this when `target` is reachable: its items are due at once, whatever failed before.
    /// O(log targets).
    pub fn on_up(&mut self, target: T) {
        if let Some(state) = self.targets.get_mut(&target) {
            state.failures = 0;
            state.stalls = 0;
            state.due = None;
        }
        self.live.insert(target);
    }

    /// Call this when `target` is not reachable: its items wait. O(log targets).
    pub fn on_down(&mut self, target: &T) {
        self.live.remove(target);
    }

    /// Returns the next batch to deliver if one is due. Call it until it returns `None`.
    /// O(targets).
    pub fn poll(&mut self, now: Instant) -> Option<Job<T, C>> {
        if self.is_full() || self.rate_limiter.free_at(now) > now {
            return None;
        }
        let target = self.next_target(now)?;
        let state = self.targets.get_mut(&target)?;
        if state.from.is_none() {
            state.marked = false;
            // A new item clears `due`, so a pass without one has not waited for its time.
            state.early = state.due.is_none();
        }
        state.under_way = true;
        self.under_way += 1;
        self.served_last = Some(target.clone());
        let from = state.from.clone();
        // Without a rate limit nothing is reserved: even a reservation that costs nothing would
        // hold back a thread that has read its clock earlier.
        if self.config.items_per_second < NonZeroU64::MAX {
            // The size is not known yet, so a full batch is reserved. `on_delivered` corrects it.
            self.rate_limiter.reserve(self.batch_units(), now);
        }
        Some(Job { target, from })
    }

    /// Reports a finished job. O(log targets).
    pub fn on_delivered(&mut self, target: &T, outcome: Outcome<C>, now: Instant) {
        let Outcome {
            released,
            left,
            next,
        } = outcome;
        let backoff = self.backoff();
        let batch_units = self.batch_units();
        let Some(state) = finish_job(&mut self.targets, &mut self.under_way, target) else {
            return;
        };
        self.rate_limiter
            .correct(batch_units, (released + left) as u64);
        state.released += released;
        state.left += left;
        state.failures = 0;
        // A target that accepts nothing gets a pause; the following pages are still tried.
        let refused = released == 0 && left > 0;
        state.due = refused.then(|| later(now, backoff.min));
        state.from = next;
        if state.from.is_none() {
            state.end_of_pass(backoff, self.config.recheck, now);
            state.end_pass();
        }
    }

    /// Reports a job that failed or whose outcome is unknown: nothing was released. After a
    /// back-off, the next pass starts from the beginning. O(log targets).
    pub fn on_failed(&mut self, target: &T, now: Instant) {
        let backoff = self.backoff();
        let Some(state) = finish_job(&mut self.targets, &mut self.under_way, target) else {
            return;
        };
        state.end_pass();
        state.failures = state.failures.saturating_add(1);
        state.due = Some(backoff.until(state.failures, now));
    }

    /// Removes a target, which then counts as not reachable. The report of a job that is still
    /// running is ignored. O(log targets).
    pub fn forget(&mut self, target: &T) {
        self.live.remove(target);
        if self
            .targets
            .remove(target)
            .is_some_and(|state| state.under_way)
        {
            self.under_way -= 1;
        }
    }

    /// Returns whether a job of `target` has yet to be reported. O(log targets).
    pub fn is_under_way(&self, target: &T) -> bool {
        self.targets
            .get(target)
            .is_some_and(|state| state.under_way)
    }

    /// The number of jobs that have yet to be reported.
    pub fn under_way(&self) -> usize {
        self.under_way
    }

    /// When [`poll`](Self::poll) will return a job if no event comes before. O(targets).
    pub fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        if self.is_full() {
            return None;
        }
        let ready = |(target, state): (&T, &TargetState<C>)| {
            let waits = !state.under_way && self.live.contains(target);
            waits.then(|| state.due.unwrap_or(now))
        };
        let due = self.targets.iter().filter_map(ready).min()?;
        Some(due.max(self.rate_limiter.free_at(now)))
    }

    /// Round robin: the first due target after the one that was served last.
    fn next_target(&self, now: Instant) -> Option<T> {
        let due = |(target, state): (&T, &TargetState<C>)| {
            let due = !state.under_way
                && state.due.is_none_or(|at| at <= now)
                && self.live.contains(target);
            due.then(|| target.clone())
        };
        let beyond = self
            .served_last
            .as_ref()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let later_ids = self.targets.range((beyond, Bound::Unbounded));
        later_ids.chain(&self.targets).find_map(due)
    }

    fn is_full(&self) -> bool {
        self.under_way >= self.config.targets_max.get()
    }

    fn backoff(&self) -> Backoff {
        Backoff {
            min: self.config.backoff_min,
            max: self.config.backoff_max,
        }
    }

    fn batch_units(&self) -> u64 {
        self.config.batch_items.get() as u64
    }
}

/// Marks the job of `target` as finished. Returns `None` if there was none.
fn finish_job<'a, T: Ord, C>(
    targets: &'a mut BTreeMap<T, TargetState<C>>,
    under_way: &mut usize,
    target: &T,
) -> Option<&'a mut TargetState<C>> {
    let state = targets.get_mut(target).filter(|state| state.under_way)?;
    state.under_way = false;
    *under_way -= 1;
    Some(state)
}
