//! Remembers runs of deleted and expired items, so that a range passes each run in one step.
//!
//! A run is a span of engine keys without a live item. Deletes and walks find runs, and the write of
//! a live item splits its run. Runs are a cache: a forgotten one costs one walk over its records.
//!
//! A set whose members come and go has a run beside each member, so all keys share one budget of
//! memory. It is kept by the Landlord algorithm: each use of a run sets its credit to its number of
//! records. When memory is short, all runs pay the same rent, and those without credit are forgotten.
//!
//! An index of live items on disk would not do: RocksDB steps over each deleted entry of an index
//! until it has compacted them.
//!
//! A *walk* reads a range of items from a snapshot. An *engine key* is the key of a record in the
//! engine. The runs are divided into *stripes* by the token of their key, as the locks of keys are.
//! The *generation* counts the openings of the store.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use bytes::{Buf, BufMut, Bytes};
use dynamokv_ring::Token;
use parking_lot::Mutex;

use super::identity::{Identity, Opened};
use super::meta::{self, Owner};
use super::stripes::{STRIPES, stripe};
use crate::engine::{Batch, Engine};

/// A shorter run is neither learned nor saved: reading it costs about as much as a seek behind it.
pub(super) const RECORDS_MIN: u32 = 2;
/// Memory for all runs.
const BYTES_MAX: usize = 16 << 20;
/// Memory of a run beside its keys.
const RUN_BYTES: usize = 160;
const SAVED_ENTRY: &str = "dead-runs";

/// A span of engine keys that has no live item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) start: Bytes,
    /// The first key after the run.
    pub(super) end: Bytes,
    /// About how many records it has.
    pub(super) records: u32,
    /// When its last value expired, in milliseconds since the Unix epoch; 0 if all are deleted.
    pub(super) expired_ms: u64,
}

impl Run {
    /// The run of one record.
    pub(super) fn of_record(engine_key: Bytes, expired_ms: u64) -> Self {
        Self {
            end: after(&engine_key),
            start: engine_key,
            records: 1,
            expired_ms,
        }
    }

    /// Grows to the end of `other`. No live item may lie between them.
    pub(super) fn extend(&mut self, other: Self) {
        self.start = other.start.min(self.start.clone());
        self.end = other.end.max(self.end.clone());
        self.records = self.records.saturating_add(other.records);
        self.expired_ms = self.expired_ms.max(other.expired_ms);
    }

    fn bytes(&self) -> usize {
        RUN_BYTES + self.start.len() + self.end.len()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        for key in [&self.start, &self.end] {
            // The length fits, since an engine key is little longer than `KEY_BYTES_MAX`.
            out.put_u32(key.len() as u32);
            out.put_slice(key);
        }
        out.put_u32(self.records);
        out.put_u64(self.expired_ms);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let mut key = || {
            let length = bytes.try_get_u32().ok()?;
            bytes
                .split_off(..length as usize)
                .map(Bytes::copy_from_slice)
        };
        Some(Self {
            start: key()?,
            end: key()?,
            records: bytes.try_get_u32().ok()?,
            expired_ms: bytes.try_get_u64().ok()?,
        })
    }
}

/// The least engine key that is greater than this one.
pub(super) fn after(engine_key: &[u8]) -> Bytes {
    [engine_key, &[0]].concat().into()
}

/// The runs of a store, by the stripes of their tokens.
pub(super) struct DeadRuns {
    stripes: Box<[Mutex<Runs>]>,
    /// The memory of all stripes.
    bytes: AtomicUsize,
    /// Held while rent is charged.
    charging: Mutex<()>,
}

impl DeadRuns {
    fn new() -> Self {
        Self {
            stripes: (0..STRIPES).map(|_| Mutex::default()).collect(),
            bytes: AtomicUsize::new(0),
            charging: Mutex::default(),
        }
    }

    /// Loads the runs of the last clean stop, and adds their removal from the disk to `batch`. They
    /// are void if any release has opened the store in between.
    pub(super) fn open(engine: &dyn Engine, identity: &Identity, batch: &mut Batch) -> Self {
        let runs = Self::new();
        let Some(saved) = meta::read(engine, Owner::Store, SAVED_ENTRY).transpose() else {
            return runs;
        };
        meta::stage_removal(batch, Owner::Store, SAVED_ENTRY);
        let mut saved = saved.as_deref().unwrap_or_default();
        if identity.opened == Opened::Clean && saved.try_get_u64() == Ok(identity.generation) {
            while let Some(run) = Run::decode(&mut saved)
                && let Ok(token) = run.start.as_ref().try_get_u64()
            {
                runs.with(Token(token), |runs| runs.add(run));
            }
        }
        runs
    }

    /// Adds the runs to the batch of a clean stop, for the opening with this generation.
    pub(super) fn save(&self, generation: u64, batch: &mut Batch) {
        let mut saved = generation.to_be_bytes().to_vec();
        for runs in &self.stripes {
            let runs = runs.lock();
            let all = runs.by_start.values().map(|kept| &kept.run);
            let long = all.filter(|run| run.records >= RECORDS_MIN);
            long.for_each(|run| run.encode(&mut saved));
        }
        if saved.len() > size_of_val(&generation) {
            meta::stage(batch, Owner::Store, SAVED_ENTRY, &saved);
        }
    }

    /// Lets `work` use the runs of a token's stripe, and then keeps the budget.
    pub(super) fn with<R>(&self, token: Token, work: impl FnOnce(&mut Runs) -> R) -> R {
        let output = self.accounted(&self.stripes[stripe(token)], work);
        while self.bytes.load(Relaxed) > BYTES_MAX
            && let Some(_charging) = self.charging.try_lock()
        {
            self.charge_rent();
        }
        output
    }

    /// Runs `work` on a stripe, and adds the change of its memory to the total.
    fn accounted<R>(&self, stripe: &Mutex<Runs>, work: impl FnOnce(&mut Runs) -> R) -> R {
        let mut runs = stripe.lock();
        let before = runs.bytes;
        let output = work(&mut runs);

        if runs.bytes != before {
            // The addition wraps too, so it also subtracts.
            self.bytes
                .fetch_add(runs.bytes.wrapping_sub(before), Relaxed);
        }
        output
    }

    /// Forgets an eighth of the runs. O(runs), with one stripe locked at a time.
    #[cold]
    fn charge_rent(&self) {
        let mut credits = Vec::new();
        for runs in &self.stripes {
            credits.extend(runs.lock().by_start.values().map(|kept| kept.credit));
        }
        let mut surplus = credits.len().div_ceil(8);
        let Some(last) = surplus.checked_sub(1) else {
            return;
        };

        // The rent is the credit of the richest run in the poorest eighth. Of the runs with exactly
        // that credit, only as many go as fill the eighth.
        let (poorer, &mut rent, _) = credits.select_nth_unstable(last);
        surplus -= poorer.iter().filter(|credit| **credit < rent).count();
        for runs in &self.stripes {
            self.accounted(runs, |runs| runs.charge(rent, &mut surplus));
        }
    }
}

/// A run in memory.
struct Kept {
    run: Run,
    /// Its records, less the rent since its last use.
    credit: u32,
}

/// The live items that were written since a walk began, which its snapshot may lack.
pub(super) type Watch = Arc<Mutex<Vec<Bytes>>>;

/// Runs that neither overlap nor touch.
#[derive(Default)]
pub(super) struct Runs {
    by_start: BTreeMap<Bytes, Kept>,
    bytes: usize,
    watches: Vec<Weak<Mutex<Vec<Bytes>>>>,
    pub(super) streak: Streak,
}

/// Deletes of adjacent items in ascending order, as those of a range or a queue are.
#[derive(Default)]
pub(super) struct Streak {
    /// The first key after the item that was deleted last.
    pub(super) end: Bytes,
    /// The keys of the next records. No other live item lies between `end` and the last of them.
    pub(super) ahead: VecDeque<Bytes>,
    /// The number of deletes so far.
    pub(super) length: usize,
}

impl Streak {
    /// Returns the run up to a deleted item if that is the next one ahead.
    pub(super) fn advance(&mut self, engine_key: &Bytes) -> Option<Run> {
        let next = self.ahead.pop_front_if(|next| next == engine_key)?;
        let mut run = Run::of_record(next, 0);
        run.start = std::mem::replace(&mut self.end, run.end.clone());
        self.length += 1;
        Some(run)
    }
}

impl Runs {
    /// Begins a walk. Call it before the snapshot is taken.
    pub(super) fn watch(&mut self) -> Watch {
        let watch = Watch::default();
        self.watches.retain(|watch| watch.strong_count() > 0);
        self.watches.push(Arc::downgrade(&watch));
        watch
    }

    /// Adds the runs that a walk has found in its snapshot.
    pub(super) fn learn(&mut self, found: Vec<Run>, watch: &Watch) {
        found.into_iter().for_each(|run| self.add(run));
        watch.lock().iter().for_each(|written| self.split(written));
    }

    /// Notes that a live item has become visible.
    pub(super) fn written(&mut self, engine_key: &Bytes) {
        for watch in self.watches.iter().filter_map(Weak::upgrade) {
            watch.lock().push(engine_key.clone());
        }
        self.split(engine_key);

        let Streak { end, ahead, .. } = &mut self.streak;
        if *end <= *engine_key {
            ahead.truncate(ahead.partition_point(|key| key <= engine_key));
        }
    }

    /// Returns the last run that starts at or before a key.
    pub(super) fn at_or_before(&self, engine_key: &Bytes) -> Option<&Run> {
        let mut before = self.by_start.range::<Bytes, _>(..=engine_key);
        before.next_back().map(|(_, kept)| &kept.run)
    }

    /// Returns the first run that a walk from `start` to `end`, or back, meets. Forgets runs
    /// whose values have not expired at `now_ms`, because the clock was set back.
    pub(super) fn next(
        &mut self,
        start: &Bytes,
        end: &Bytes,
        reverse: bool,
        now_ms: u64,
    ) -> Option<Run> {
        loop {
            let around = self.at_or_before(start).filter(|run| run.end > *start);
            let first = around.map_or(start, |run| &run.start).clone();
            let mut met = self.by_start.range_mut::<Bytes, _>(&first..end);
            let (_, kept) = if reverse { met.next_back() } else { met.next() }?;
            kept.credit = kept.run.records;

            let run = kept.run.clone();
            if run.expired_ms <= now_ms {
                return Some(run);
            }
            self.remove(&run.start);
        }
    }

    /// Adds a run, and merges it with those that it overlaps or touches.
    pub(super) fn add(&mut self, mut run: Run) {
        while let Some(other) = self.at_or_before(&run.end).cloned()
            && other.end >= run.start
        {
            self.remove(&other.start);
            run.extend(other);
        }
        self.insert(run);
    }

    /// Cuts the key of a live item out of the run that contains it.
    fn split(&mut self, engine_key: &Bytes) {
        let run = self.at_or_before(engine_key);
        let Some(run) = run.filter(|run| run.end > *engine_key).cloned() else {
            return;
        };
        self.remove(&run.start);

        // Where the records lie is unknown. Their number is halved only if the key is inside the
        // run, and both halves then stay long enough to be saved.
        let is_inside = run.start < *engine_key && after(engine_key) < run.end;
        let records = match is_inside && run.records >= 2 * RECORDS_MIN {
            true => run.records / 2,
            false => run.records,
        };
        let halves = [
            (run.start.clone(), engine_key.clone()),
            (after(engine_key), run.end.clone()),
        ];
        for (start, end) in halves.into_iter().filter(|(start, end)| start < end) {
            self.insert(Run {
                start,
                end,
                records,
                ..run
            });
        }
    }

    fn insert(&mut self, run: Run) {
        self.bytes += run.bytes();
        let credit = run.records;
        self.by_start
            .insert(run.start.clone(), Kept { run, credit });
    }

    fn remove(&mut self, start: &Bytes) {
        let removed = self.by_start.remove(start);
        self.bytes -= removed.map_or(0, |kept| kept.run.bytes());
    }

    /// Forgets the runs that cannot pay the rent, and up to `surplus` that have no more than that.
    fn charge(&mut self, rent: u32, surplus: &mut usize) {
        self.by_start.retain(|_, kept| {
            let is_surplus = kept.credit == rent && *surplus > 0;
            if kept.credit < rent || is_surplus {
                *surplus -= usize::from(is_surplus);
                self.bytes -= kept.run.bytes();
                return false;
            }
            kept.credit -= rent;
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a run, of which about 1,000 fill the budget. Each number has a token of its own.
    fn add(all: &DeadRuns, number: u64, records: u32) {
        let run = Run {
            records,
            ..Run::of_record(long_key(number), 0)
        };
        all.with(Token(number), |runs| runs.add(run));
    }

    fn long_key(number: u64) -> Bytes {
        number.to_be_bytes().repeat(1_024).into()
    }

    fn is_met(all: &DeadRuns, number: u64) -> bool {
        let key = long_key(number);
        let met = all.with(Token(number), |runs| {
            runs.next(&key, &after(&key), false, 0)
        });
        met.is_some()
    }

    #[test]
    fn within_the_budget_long_runs_and_used_ones_stay() {
        let all = DeadRuns::new();
        add(&all, 0, 1_000);
        add(&all, 1, 3);
        add(&all, 2, 4);

        for number in 3..6_000 {
            add(&all, number, 2);
            assert!(is_met(&all, 1));
            assert!(all.bytes.load(Relaxed) <= BYTES_MAX);
        }
        assert!(is_met(&all, 0));
        assert!(!is_met(&all, 2));

        let kept: usize = all
            .stripes
            .iter()
            .map(|runs| runs.lock().by_start.len())
            .sum();
        let bytes = kept * Run::of_record(long_key(0), 0).bytes();
        assert_eq!(all.bytes.load(Relaxed), bytes);
        assert!(bytes > BYTES_MAX / 4 * 3);
    }

    #[test]
    fn the_format_is_stable() {
        let golden = b"\0\0\0\x01a\0\0\0\x02bc\0\0\0\x03\0\0\0\0\0\0\0\x04";
        let run = Run {
            start: "a".into(),
            end: "bc".into(),
            records: 3,
            expired_ms: 4,
        };

        let mut encoded = Vec::new();
        run.encode(&mut encoded);
        assert_eq!(encoded, golden);
        assert_eq!(Run::decode(&mut &golden[..]), Some(run));
    }
}
