//! Searches the index for tombstones that the agenda lacks: those from before a start or a
//! membership change, and those that were not due for a long time.

use std::time::Duration;

use dynamokv_coordinator::View;
use dynamokv_ring::PartitionId;
use dynamokv_storage::{Cursor, ObjectKey, TombstoneConfirmation};
use tokio::time::Instant;

use super::schedule::Schedule;
use super::{PAGE_ITEMS, TombstoneGc};
use crate::base::workers::Worker;

/// Greatest number of partitions in one step. Many may be without a tombstone.
const PARTITIONS_AT_ONCE: u32 = 256;

/// Passes over the partitions of which this node is the first owner.
#[derive(Default)]
pub(super) struct Search {
    /// When the last pass began, and the number of its ring.
    began: Option<(Instant, u64)>,
    /// Where the pass continues; `None` after its end.
    next: Option<(PartitionId, Option<Cursor>)>,
}

impl Search {
    /// Searches about a page of the index if a pass is due. Returns whether it did.
    pub(super) fn step(
        &mut self,
        gc: &TombstoneGc,
        (view, schedule): (&View, &Schedule<'_>),
        worker: &Worker,
    ) -> bool {
        let ring = &view.current;
        let change = view.fence.number;
        let began = self.began.filter(|(_, of)| *of == change);
        let is_due = |at: Instant| at.elapsed() >= schedule.horizon() || gc.agenda.take_missed();
        if began.is_none_or(|(at, _)| self.next.is_none() && is_due(at)) {
            self.began = Some((Instant::now(), change));
            self.next = Some((PartitionId(0), None));
        }
        let Some((first, mut after)) = self.next.take_if(|_| gc.agenda.has_room()) else {
            return false;
        };
        // The records of those that only wait are not worth reading.
        let is_wanted = |key: &ObjectKey, proof: Option<TombstoneConfirmation>| {
            let left = schedule.grace_left(key, proof);
            left.unwrap_or(Duration::ZERO) <= schedule.horizon()
        };
        let mut end = first.0;
        let mut added = 0;
        while end < ring.partitions().min(first.0 + PARTITIONS_AT_ONCE) && added < PAGE_ITEMS {
            let partition = PartitionId(end);
            end += 1;
            if ring.owners_of(partition).first() != Some(&gc.me) {
                continue;
            }
            let range = ring.range_of(partition);
            let after = after.take();
            let found = gc
                .store
                .tombstones_where(range, after.as_ref(), PAGE_ITEMS, is_wanted);
            let (found, next) = found.unwrap_or_else(|error| {
                worker.failed(format_args!("partition {partition}: {error}"));
                (Vec::new(), None)
            });
            added += found.len();
            for tombstone in found {
                gc.agenda.add(&tombstone.key, tombstone.hash);
            }
            if next.is_some() {
                self.next = Some((partition, next));
                return true;
            }
        }
        self.next = (end < ring.partitions()).then_some((PartitionId(end), None));
        true
    }
}
