//! Reads the items of a partition key without the [runs](super::dead_runs) of dead ones.
//!
//! A *dead* item is deleted or expired, and a *run* is a span of keys with only such items, which a
//! *walk* over the items skips in one step. This file finds the runs, during walks and after
//! deletes. A *streak* is a series of deletes of adjacent items, as of a queue.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use std::collections::VecDeque;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use super::dead_runs::{RECORDS_MIN, Run, Runs, Streak, after};
use super::{ItemRange, ObjectStore, ScannedRecord};
use crate::Result;
use crate::engine::Family;
use crate::objects::expiry::lives_until;
use crate::objects::key::ObjectKey;
use crate::planted;

/// Age at which an expired value joins a run. Concurrent walks read the clock at slightly different
/// times, and the earlier one would forget the run of the later one.
const EXPIRED_MS_MIN: u64 = 1_000;
/// Limits of what a streak of deletes reads ahead.
const AHEAD_KEYS_MAX: usize = 64;
const AHEAD_BYTES_MAX: usize = 32 << 10;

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
        // The watch collects the items that are written from now on. The snapshot may lack them, so
        // they are cut out of the runs that this walk finds.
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

    /// Updates the runs after the record of an item was written, and forgets the cached *sum*
    /// (count and hash) of the items around it. The key must still be locked.
    pub(super) fn note_item(&self, item: &ObjectKey, engine_key: &Bytes, is_deleted: bool) {
        if !is_deleted {
            if !planted::is("dead-run-kept") {
                self.dead_runs
                    .with(item.token(), |runs| runs.written(engine_key));
            }
        } else {
            // Without the run, the next walk reads the record once.
            let _ = self.note_deleted(item, engine_key);
        }

        // A sum that is read before the runs are updated may skip the item, so this comes last.
        self.element_sums.forget_record(engine_key);
    }

    /// Adds the run up to a deleted item. Finding its start takes a seek, so a streak of deletes
    /// reads as many keys ahead as it has deleted, up to a limit.
    fn note_deleted(&self, item: &ObjectKey, engine_key: &Bytes) -> Result<()> {
        let token = item.token();
        let advance = |runs: &mut Runs| runs.streak.advance(engine_key).map(|run| runs.add(run));
        if self.dead_runs.with(token, advance).is_some() {
            return Ok(());
        }
        let Some(run) = self.run_up_to(item, engine_key)? else {
            return Ok(());
        };

        let end = run.end.clone();
        let length = self.dead_runs.with(token, |runs| {
            let before = std::mem::take(&mut runs.streak);
            // The streak goes on if this item directly follows the last deleted one.
            let length = if before.end == run.start {
                before.length
            } else {
                0
            };
            runs.add(run);
            length
        });

        // The lock of the key keeps out all other writes of this stripe meanwhile.
        let streak = Streak {
            ahead: self.keys_from(item, &end, length.min(AHEAD_KEYS_MAX))?,
            length: length + 1,
            end,
        };
        self.dead_runs.with(token, |runs| runs.streak = streak);
        Ok(())
    }

    /// Returns the engine keys of up to `count` items of a partition key, from `start` on.
    fn keys_from(&self, of: &ObjectKey, start: &Bytes, count: usize) -> Result<VecDeque<Bytes>> {
        let mut keys = VecDeque::new();
        if count == 0 {
            return Ok(keys);
        }

        let (_, end) = ItemRange::default().engine_keys(of);
        let between = (Bound::Included(&**start), Bound::Excluded(&*end));
        let snapshot = self.engine().snapshot();
        let mut bytes = 0;
        for entry in snapshot.range(&Family::OBJECTS, between)?.take(count) {
            let (key, record) = entry?;
            bytes += key.len() + record.len();
            // A copy, since the engine's key may share the memory of its record.
            keys.push_back(Bytes::copy_from_slice(&key));
            if bytes >= AHEAD_BYTES_MAX {
                break;
            }
        }
        Ok(keys)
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

    /// Adds a known run that the walk has skipped. Its records are counted already.
    fn pass(&mut self, mut known: Run) {
        known.records = 0;
        self.extend(known.clone());
        self.known = Some(known);
    }

    /// Ends the open run. It is kept if it is long enough, or extends a known one.
    fn end_run(&mut self) {
        let known = self.known.take();
        let is_news = |run: &Run| known.map_or(run.records >= RECORDS_MIN, |known| known != *run);
        self.runs.extend(self.open.take().filter(is_news));
        self.floor = None;
    }
}
