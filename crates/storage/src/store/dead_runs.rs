//! Remembers runs of deleted and expired items, so that a range passes each run in one step.
//!
//! A run is a span of engine keys without a live item. Deletes and walks find runs, and the write of
//! a live item splits its run. Runs are a cache: a forgotten one costs one walk over its records.
//!
//! An index of live items on disk would not do: RocksDB steps over each deleted entry of an index
//! until it has compacted them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::{Buf, BufMut, Bytes};
use dynamokv_ring::Token;
use parking_lot::{Mutex, MutexGuard};

use super::identity::{Identity, Opened};
use super::meta::{self, Owner};
use super::stripes::{STRIPES, stripe};
use crate::engine::{Batch, Engine};

/// A shorter run is read, which is cheaper than a seek behind it.
pub(super) const RECORDS_MIN: u32 = 8;
/// Memory for the runs of one stripe; 16 MiB for all of them.
const STRIPE_BYTES_MAX: usize = 64 << 10;
/// Memory of a run beside its keys.
const RUN_BYTES: usize = 160;
const SAVED_ENTRY: &str = "dead-runs";

/// A span of engine keys that has no live item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) start: Bytes,
    /// The first key after the run.
    pub(super) end: Bytes,
    /// About how many records it has. Short runs are forgotten first.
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
pub(super) struct DeadRuns(Box<[Mutex<Runs>]>);

impl DeadRuns {
    /// Loads the runs of the last clean stop, and adds their removal from the disk to `batch`. They
    /// are void if any release has opened the store in between.
    pub(super) fn open(engine: &dyn Engine, identity: &Identity, batch: &mut Batch) -> Self {
        let runs = Self((0..STRIPES).map(|_| Mutex::default()).collect());
        let Some(saved) = meta::read(engine, Owner::Store, SAVED_ENTRY).transpose() else {
            return runs;
        };
        meta::stage_removal(batch, Owner::Store, SAVED_ENTRY);
        let mut saved = saved.as_deref().unwrap_or_default();
        if identity.opened == Opened::Clean && saved.try_get_u64() == Ok(identity.generation) {
            while let Some(run) = Run::decode(&mut saved)
                && let Ok(token) = run.start.as_ref().try_get_u64()
            {
                runs.of(Token(token)).add(run);
            }
        }
        runs
    }

    /// Adds the runs to the batch of a clean stop, for the opening with this generation.
    pub(super) fn save(&self, generation: u64, batch: &mut Batch) {
        let mut saved = generation.to_be_bytes().to_vec();
        for runs in &self.0 {
            let runs = runs.lock();
            let long = runs
                .by_start
                .values()
                .filter(|run| run.records >= RECORDS_MIN);
            long.for_each(|run| run.encode(&mut saved));
        }
        if saved.len() > size_of_val(&generation) {
            meta::stage(batch, Owner::Store, SAVED_ENTRY, &saved);
        }
    }

    pub(super) fn of(&self, token: Token) -> MutexGuard<'_, Runs> {
        self.0[stripe(token)].lock()
    }
}

/// The live items that were written since a walk began, which its snapshot may lack.
pub(super) type Watch = Arc<Mutex<Vec<Bytes>>>;

/// Runs that neither overlap nor touch.
#[derive(Default)]
pub(super) struct Runs {
    by_start: BTreeMap<Bytes, Run>,
    bytes: usize,
    watches: Vec<Weak<Mutex<Vec<Bytes>>>>,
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
    }

    /// Returns the last run that starts at or before a key.
    pub(super) fn at_or_before(&self, engine_key: &Bytes) -> Option<&Run> {
        let mut before = self.by_start.range::<Bytes, _>(..=engine_key);
        before.next_back().map(|(_, run)| run)
    }

    /// Returns the first long run that a walk from `start` to `end`, or back, meets. Forgets runs
    /// whose values have not expired at `now_ms`, because the clock was set back.
    pub(super) fn next(
        &mut self,
        start: &Bytes,
        end: &Bytes,
        reverse: bool,
        now_ms: u64,
    ) -> Option<Run> {
        loop {
            let first = self.at_or_before(start).map_or(start, |run| &run.start);
            let runs = self.by_start.range::<Bytes, _>(first..end);
            let mut long = runs
                .map(|(_, run)| run)
                .filter(|run| run.end > *start && run.records >= RECORDS_MIN);
            let run = if reverse {
                long.next_back()
            } else {
                long.next()
            }?
            .clone();
            if run.expired_ms <= now_ms {
                return Some(run);
            }
            self.remove(&run.start);
        }
    }

    /// Adds a run, and merges it with those that it overlaps or touches.
    pub(super) fn add(&mut self, mut run: Run) {
        let mut known = 0;
        while let Some(other) = self.at_or_before(&run.end).cloned()
            && other.end >= run.start
        {
            self.remove(&other.start);
            // Both halves of a split run have its number, so a sum would count them twice.
            known = other.records.max(known);
            run.extend(Run {
                records: 0,
                ..other
            });
        }
        run.records = run.records.saturating_add(known);
        self.insert(run);
    }

    fn split(&mut self, engine_key: &Bytes) {
        let run = self.at_or_before(engine_key);
        let Some(run) = run.filter(|run| run.end > *engine_key).cloned() else {
            return;
        };
        self.remove(&run.start);
        let halves = [
            (run.start.clone(), engine_key.clone()),
            (after(engine_key), run.end.clone()),
        ];
        for (start, end) in halves.into_iter().filter(|(start, end)| start < end) {
            self.insert(Run { start, end, ..run });
        }
    }

    fn insert(&mut self, run: Run) {
        self.bytes += run.bytes();
        self.by_start.insert(run.start.clone(), run);
        if self.bytes <= STRIPE_BYTES_MAX {
            return;
        }
        let mut longest_last: Vec<Run> = self.by_start.values().cloned().collect();
        longest_last.sort_by_key(|run| run.records);
        for run in longest_last {
            if self.bytes > STRIPE_BYTES_MAX / 2 {
                self.remove(&run.start);
            }
        }
    }

    fn remove(&mut self, start: &Bytes) {
        self.bytes -= self.by_start.remove(start).map_or(0, |run| run.bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
