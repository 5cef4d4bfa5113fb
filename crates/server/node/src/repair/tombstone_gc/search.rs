//! Searches the store's index of tombstones for those that the *due queue*, the collector's
//! schedule in memory, lacks: those from before a start or a change of the live members, those that
//! were not due for a long time, and those for which it had no capacity left.
//!
//! A pass goes through the partitions that this node collects, a page at a time, and adds the
//! tombstones that are due before the next pass. So the due queue may forget any tombstone: that
//! delays its collection, but never prevents it.

use std::time::Duration;

use dynamokv_coordinator::View;
use dynamokv_ring::PartitionId;
use dynamokv_storage::{Cursor, ObjectKey, TombstoneConfirmation};
use tokio::time::Instant;

use super::presence::is_collector;
use super::schedule::Schedule;
use super::{PAGE_ITEMS, TombstoneGc};
use crate::base::workers::Worker;

/// Greatest number of partitions in one step. Many may be without a tombstone.
const PARTITIONS_AT_ONCE: u32 = 256;

/// Passes over the partitions that this node collects.
#[derive(Default)]
pub(super) struct Search {
    last_pass: Option<PassStart>,
    is_requested: bool,
    /// Where the pass continues; `None` after its end.
    next: Option<Position>,
}

#[derive(Clone, Copy)]
struct PassStart {
    at: Instant,
    /// Number of the membership change that made the ring.
    change: u64,
}

/// A position in the index of tombstones.
struct Position {
    partition: PartitionId,
    after: Option<Cursor>,
}

impl Position {
    fn start_of(partition: PartitionId) -> Self {
        Self {
            partition,
            after: None,
        }
    }
}

impl Search {
    /// Asks for another pass. It begins at least `tombstone-interval-ms` after the last one, since
    /// a member may come and go all the time.
    pub(super) fn request_pass(&mut self) {
        self.is_requested = true;
    }

    /// Searches about a page of the index if a pass is due. Returns whether it did.
    pub(super) fn step(
        &mut self,
        gc: &TombstoneGc,
        view: &View,
        schedule: &Schedule<'_>,
        worker: &Worker,
    ) -> bool {
        let ring = &view.current;
        let change = view.fence.number;

        // Under a new ring a pass begins at once. Otherwise the last one must have ended first.
        let last_pass = self.last_pass.filter(|pass| pass.change == change);
        let mut pause = schedule.horizon();
        if self.is_requested {
            pause = pause.min(Duration::from_millis(gc.config.tombstone_interval_ms));
        }
        let is_due = |at: Instant| at.elapsed() >= pause || gc.due_queue.take_missed();
        if last_pass.is_none_or(|pass| self.next.is_none() && is_due(pass.at)) {
            self.is_requested = false;
            self.last_pass = Some(PassStart {
                at: Instant::now(),
                change,
            });
            self.next = Some(Position::start_of(PartitionId(0)));
        }
        let Some(Position {
            partition: first,
            mut after,
        }) = self.next.take_if(|_| gc.due_queue.has_room())
        else {
            return false;
        };

        // A tombstone whose grace time outlasts the next pass is skipped without reading its
        // record.
        let is_wanted = |key: &ObjectKey, proof: Option<TombstoneConfirmation>| {
            let left = schedule.grace_left(key, proof);
            left.unwrap_or(Duration::ZERO) <= schedule.horizon()
        };

        let mut end = first.0;
        let mut added = 0;
        while end < ring.partitions().min(first.0 + PARTITIONS_AT_ONCE) && added < PAGE_ITEMS {
            let partition = PartitionId(end);
            end += 1;
            let range = ring.range_of(partition);
            let after = after.take();
            if !is_collector(view, range.first) {
                continue;
            }

            let found = gc
                .store
                .tombstones_where(range, after.as_ref(), PAGE_ITEMS, is_wanted);
            let (found, next) = found.unwrap_or_else(|error| {
                worker.failed(format_args!("partition {partition}: {error}"));
                (Vec::new(), None)
            });

            added += found.len();
            for tombstone in found {
                gc.due_queue.add(&tombstone.key, tombstone.hash);
            }
            if next.is_some() {
                self.next = Some(Position {
                    partition,
                    after: next,
                });
                return true;
            }
        }

        self.next = (end < ring.partitions()).then_some(Position::start_of(PartitionId(end)));
        true
    }
}
