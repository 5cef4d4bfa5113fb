//! Reads the items of a partition key without the [runs](super::dead_runs) of dead ones.

use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use super::dead_runs::{RECORDS_MIN, Run, Runs, after};
use super::{ItemRange, ObjectStore, ScannedRecord};
use crate::Result;
use crate::engine::Family;
use crate::objects::expiry::lives_until;
use crate::objects::key::ObjectKey;
use crate::planted;

/// Age at which an expired value joins a run. Concurrent walks read the clock at slightly different
/// times, and the earlier one would forget the run of the later one.
const EXPIRED_MS_MIN: u64 = 1_000;

impl ObjectStore {
    /// As [`walk_items`](super::StoreSnapshot::walk_items), but skips most items whose values are
    /// all deleted, or expired at `now_ms`, in milliseconds since the Unix epoch. `look` gets such
    /// items only where they lie alone between live ones, or have not been met before.
    /// O(items that are passed).
    ///
    /// # Errors
    /// The engine's failure.
    pub fn walk_live_items(
        &self,
        of: &ObjectKey,
        range: &ItemRange,
        now_ms: u64,
        mut look: impl FnMut(ScannedRecord) -> ControlFlow<()>,
    ) -> Result<u64> {
        let token = of.token();
        let watch = self.dead_runs.with(token, Runs::watch);
        let snapshot = self.snapshot();
        let (mut start, mut end) = range.engine_keys(of);
        let mut found = Found {
            floor: (!range.reverse).then(|| start.clone()),
            ..Found::default()
        };

        let mut damaged = 0;
        let mut flow = ControlFlow::Continue(());
        while start < end {
            // Walk up to the next known run of dead items, and note new runs on the way.
            let next = |runs: &mut Runs| runs.next(&start, &end, range.reverse, now_ms);
            let known = self.dead_runs.with(token, next);
            let (from, to) = match &known {
                Some(run) if range.reverse => (&run.end, &end),
                Some(run) => (&start, &run.start),
                None => (&start, &end),
            };
            damaged += snapshot.walk_between(from, to, range.reverse, |record| {
                match lives_until(&record.state) {
                    until_ms if until_ms > now_ms.saturating_sub(EXPIRED_MS_MIN) => found.end_run(),
                    until_ms => found.extend(Run::of_record(record.key.encode(), until_ms)),
                }
                flow = look(record);
                flow
            })?;

            // Skip the known run.
            let Some(run) = known.filter(|_| flow.is_continue()) else {
                break;
            };
            if range.reverse {
                end = run.start.clone();
            } else {
                start = run.end.clone();
            }
            found.pass(run);
        }

        found.end_run();
        // After damage no run is learned: a damaged record may be a live item, which it would hide.
        if damaged == 0 {
            self.dead_runs
                .with(token, |runs| runs.learn(found.runs, &watch));
        }
        Ok(damaged)
    }

    /// Updates the runs and the sums after the record of an item was written. The key must still be
    /// locked.
    pub(super) fn note_item(&self, item: &ObjectKey, engine_key: &Bytes, is_deleted: bool) {
        if !is_deleted {
            if !planted::is("dead-run-kept") {
                self.dead_runs
                    .with(item.token(), |runs| runs.written(engine_key));
            }
        } else if let Ok(Some(run)) = self.run_up_to(item, engine_key) {
            self.dead_runs.with(item.token(), |runs| runs.add(run));
        }

        // A sum that is read before the runs are updated may skip the item, so this comes last.
        self.element_sums.forget_record(engine_key);
    }

    /// Returns the run from the record before a deleted item to that item; `None` if the item is
    /// in a run already.
    fn run_up_to(&self, item: &ObjectKey, engine_key: &Bytes) -> Result<Option<Run>> {
        let last_end = |runs: &mut Runs| runs.at_or_before(engine_key).map(|run| run.end.clone());
        let last_end = self.dead_runs.with(item.token(), last_end);
        let start = item.items_prefix().max(last_end.unwrap_or_default());
        if start > *engine_key {
            return Ok(None);
        }
        let snapshot = self.engine().snapshot();
        let between = (Bound::Included(&*start), Bound::Excluded(&**engine_key));
        let before = snapshot.range_reversed(&Family::OBJECTS, between)?.next();
        Ok(Some(Run {
            start: before.transpose()?.map_or(start, |(key, _)| after(&key)),
            ..Run::of_record(engine_key.clone(), 0)
        }))
    }
}

/// The runs that a walk has found.
#[derive(Default)]
struct Found {
    runs: Vec<Run>,
    /// The run since the last live item. It counts only the records that were read.
    open: Option<Run>,
    /// The last known run that the open one includes.
    known: Option<Run>,
    /// The start of an ascending walk, until it meets a live item.
    floor: Option<Bytes>,
}

impl Found {
    fn extend(&mut self, mut run: Run) {
        if let Some(floor) = self.floor.take() {
            run.start = run.start.min(floor);
        }
        match &mut self.open {
            Some(open) => open.extend(run),
            None => self.open = Some(run),
        }
    }

    fn pass(&mut self, mut known: Run) {
        known.records = 0;
        self.extend(known.clone());
        self.known = Some(known);
    }

    fn end_run(&mut self) {
        let known = self.known.take();
        let is_news = |run: &Run| known.map_or(run.records >= RECORDS_MIN, |known| known != *run);
        self.runs.extend(self.open.take().filter(is_news));
        self.floor = None;
    }
}
