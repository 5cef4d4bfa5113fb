//! Scheduler of hint delivery: which target gets its next batch of hints, and when.
//!
//! A *target* is a node that has missed writes, for which this node holds hints. It is *marked*
//! when a hint is written for it. A hint is *released*, which deletes it, once the target has
//! acknowledged it. The scheduler does no I/O; `repair/hint_delivery.rs` sends the batches.

use std::collections::BTreeSet;
use std::time::Instant;

use dynamokv_outbox::{DeliveryConfig, Job, Outcome, Scheduler};
use dynamokv_ring::NodeId;

use crate::HintCursor;

/// A batch to deliver: read the page of hints for `target` from `from` on, send it, and report the
/// outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveryJob {
    /// The node that the hints are for.
    pub target: NodeId,
    /// Start here; `None` from the beginning.
    pub from: Option<HintCursor>,
}

/// Outcome of a [`DeliveryJob`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Delivered {
    /// Objects that were acknowledged and released.
    pub released: usize,
    /// Objects of the page that remain: not accepted, changed since they were read, or unreadable.
    pub left: usize,
    /// Where the next page starts; `None` at the end.
    pub next: Option<HintCursor>,
}

impl Delivered {
    /// Counts one object.
    pub(crate) fn count(&mut self, is_released: bool) {
        if is_released {
            self.released += 1;
        } else {
            self.left += 1;
        }
    }
}

/// Scheduler of hint delivery: the [`Scheduler`] for nodes and [`HintCursor`]s.
///
/// It has no state to save: after a restart, call `on_marked` for each of
/// [`HintLog::targets`](crate::HintLog::targets).
///
/// Answer every job by exactly one [`on_delivered`](Self::on_delivered) or
/// [`on_failed`](Self::on_failed). Until then its target gets no other job.
#[derive(Debug)]
pub struct Delivery {
    scheduler: Scheduler<NodeId, HintCursor>,
    reachable: BTreeSet<NodeId>,
}

impl Delivery {
    /// Creates a scheduler without targets.
    pub fn new(config: DeliveryConfig) -> Self {
        Self {
            scheduler: Scheduler::new(config),
            reachable: BTreeSet::new(),
        }
    }

    /// The limits and waits.
    pub fn config(&self) -> &DeliveryConfig {
        self.scheduler.config()
    }

    /// Reports that there may be new hints for `target`. See [`Scheduler::on_marked`].
    pub fn on_marked(&mut self, target: NodeId) {
        self.scheduler.on_marked(target);
    }

    /// Reports that `target` is reachable. See [`Scheduler::on_up`].
    pub fn on_up(&mut self, target: NodeId) {
        self.reachable.insert(target);
        self.scheduler.on_up(target);
    }

    /// Reports that `target` is not reachable. See [`Scheduler::on_down`].
    pub fn on_down(&mut self, target: NodeId) {
        self.reachable.remove(&target);
        self.scheduler.on_down(&target);
    }

    /// Reports all targets that can be served now, and returns those that could not before. Include
    /// the targets that are in no ring any more: their hints go to the owners of the keys.
    pub fn set_reachable(&mut self, targets: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
        let targets = BTreeSet::from_iter(targets);
        for gone in &self.reachable - &targets {
            self.on_down(gone);
        }

        let back = Vec::from_iter(&targets - &self.reachable);
        back.iter().for_each(|target| self.on_up(*target));
        back
    }

    /// Returns the next batch to deliver if one is due. See [`Scheduler::poll`].
    pub fn poll(&mut self, now: Instant) -> Option<DeliveryJob> {
        let Job { target, from, .. } = self.scheduler.poll(now)?;
        Some(DeliveryJob { target, from })
    }

    /// Reports a finished job. See [`Scheduler::on_delivered`].
    pub fn on_delivered(&mut self, target: NodeId, outcome: Delivered, now: Instant) {
        let outcome = Outcome::new(outcome.released, outcome.left, outcome.next);
        self.scheduler.on_delivered(&target, outcome, now);
    }

    /// Reports a job that failed or whose outcome is unknown. See [`Scheduler::on_failed`].
    pub fn on_failed(&mut self, target: NodeId, now: Instant) {
        self.scheduler.on_failed(&target, now);
    }

    /// Removes a target that left the cluster for good. See [`Scheduler::forget`].
    pub fn forget(&mut self, target: NodeId) {
        self.reachable.remove(&target);
        self.scheduler.forget(&target);
    }

    /// When [`poll`](Self::poll) will return a job if no event comes before. O(targets).
    pub fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        self.scheduler.next_wakeup(now)
    }
}
