//! Reads all objects and registers again and again, to find those that the disk has damaged.
//!
//! The scrub only reports them. A damaged object leaves its Merkle tree, so that anti-entropy
//! repairs it. A *register* is the record of a linearizable key. A damaged one changes the digest
//! of its partition, so that the *sweep*, in which replicas compare their registers, repairs it.
//!
//! A pass begins slowly, so that an idle node with little data does next to nothing. It hurries
//! once it has taken [`SLOW_FOR`], so that no amount of data stays unread for much longer than it
//! must. The first pass over an existing store hurries too, or a node that restarts often would
//! never reach its end.
//!
//! A *pass* reads everything once: in the order of the files if the storage engine can do that, or
//! else in that of the keys, by *buckets* (ranges of key hashes). A *loss* is a record that the
//! engine itself has found unreadable.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_antientropy::HashTrees;
use dynamokv_ring::{PartitionId, Placement, TokenRange};
use dynamokv_storage::{Family, LostRecord, ObjectStore, Opened, Result, ScrubPage};
use tokio::time::Instant;

use super::{OnDamagedRegister, STEP_BYTES, STEP_RECORDS, fitting, recount, within_count};

/// Read rates in the order of the files, and in that of the keys, which costs more for each byte.
const FILE_BYTES_PER_SECOND: u64 = 2 << 20;
const KEY_BYTES_PER_SECOND: u64 = 1 << 20;
/// What a slow pass reads in an exchange interval, and for how long a pass is slow.
const SLOW_BYTES_PER_INTERVAL: u64 = 32 << 10;
const SLOW_FOR: Duration = Duration::from_hours(6);
/// Shortest duration of a pass, in exchange intervals.
const PASS_INTERVALS: u32 = 16;

/// How much of a pass is done, its size, and the unit of both.
type Progress = (usize, usize, &'static str);

pub(super) struct Scrub<'a> {
    store: &'a ObjectStore,
    trees: &'a HashTrees,
    on_damaged_register: OnDamagedRegister<'a>,
    interval: Duration,
    /// When the next step is due.
    due: Instant,
    /// From when the present pass hurries.
    hurries_from: Instant,
    /// The pass in the order of the files; `None` between two.
    pass: Option<Pass>,
    /// In the order of the keys: the next bucket, and the number of buckets in a step.
    bucket: usize,
    buckets: usize,
    /// The engine's losses that are reported already, and when it is asked again.
    losses: BTreeSet<Bytes>,
    losses_due: Instant,
}

struct Pass {
    began: Instant,
    position: u64,
    bytes: u64,
}

impl<'a> Scrub<'a> {
    pub(super) fn new(
        store: &'a ObjectStore,
        trees: &'a HashTrees,
        on_damaged_register: OnDamagedRegister<'a>,
        interval: Duration,
    ) -> Self {
        let now = Instant::now();
        Self {
            store,
            trees,
            on_damaged_register,
            interval,
            due: now,
            hurries_from: match store.opened() {
                Opened::Fresh => now + SLOW_FOR,
                Opened::Clean | Opened::Unclean => now,
            },
            pass: None,
            bucket: 0,
            buckets: 64,
            losses: BTreeSet::new(),
            losses_due: now,
        }
    }

    pub(super) fn due(&self) -> Instant {
        self.due
    }

    /// Takes a step if one is due, and reports the new losses of the engine, whatever has found
    /// them. It looks for losses again from `next_round` on. Blocks for the reading.
    pub(super) fn advance(
        &mut self,
        ring: &dyn Placement,
        now: Instant,
        next_round: Instant,
    ) -> Result<Option<Progress>> {
        let progress = (self.due <= now).then(|| self.step(ring, now));
        if self.losses_due <= now {
            self.losses_due = next_round;
            self.report_losses(ring);
        }
        progress.transpose()
    }

    fn report_losses(&mut self, ring: &dyn Placement) {
        let lost = self.store.engine().losses().into_iter();
        let lost: BTreeSet<Bytes> = lost
            .filter_map(|loss| loss.entry)
            .filter_map(|(family, key)| (family == Family::OBJECTS).then_some(key))
            .collect();
        for engine_key in lost.difference(&self.losses) {
            self.report(ring, engine_key);
        }
        self.losses = lost;
    }

    fn step(&mut self, ring: &dyn Placement, now: Instant) -> Result<Progress> {
        // This due time stays if the step fails. A successful step sets its own.
        self.due = now + self.interval;
        let from = self.pass.as_ref().map_or(0, |pass| pass.position);
        match self.store.engine().scrub(from, STEP_BYTES as usize)? {
            Some(page) => self.check_page(ring, &page, now),
            None => self.check_buckets(ring, now),
        }
    }

    /// Checks the records' own checksums. Records that fail the engine's checksum are reported as
    /// its losses instead.
    fn check_page(
        &mut self,
        ring: &dyn Placement,
        page: &ScrubPage,
        now: Instant,
    ) -> Result<Progress> {
        for (family, engine_key, stored) in &page.entries {
            let is_unreadable = |stored| !ObjectStore::is_readable(engine_key, stored);
            if *family == Family::OBJECTS && stored.as_ref().is_some_and(is_unreadable) {
                self.report(ring, engine_key);
            }
        }
        let before = self.pass.take();
        let (began, bytes) = before.map_or((now, 0), |pass| (pass.began, pass.bytes));
        let bytes = bytes + page.bytes;
        self.due = now + self.pause_after(page.bytes, FILE_BYTES_PER_SECOND, now);
        self.pass = page.next.map(|position| Pass {
            began,
            position,
            bytes,
        });
        // The size of a pass is known only at its end. Until then, that of the tables stands in.
        let mut total = bytes;
        if self.pass.is_none() {
            self.due = self.due.max(began + self.interval * PASS_INTERVALS);
            self.hurries_from = now + SLOW_FOR;
        } else if let Some(statistics) = self.store.engine().statistics()? {
            total = total.max(statistics.table_bytes);
        }
        Ok((bytes as usize, total as usize, "bytes scrubbed"))
    }

    /// Rebuilds some buckets of the Merkle trees, which reads all their objects, and reads the
    /// registers with the same tokens.
    fn check_buckets(&mut self, ring: &dyn Placement, now: Instant) -> Result<Progress> {
        let trees = self.trees;
        let all = self.trees.buckets();
        let first = self.bucket % all;
        // `within_count` lowers the number of buckets to those that hold about `STEP_RECORDS`.
        self.bucket = (first + within_count(trees, self.buckets)).min(all);
        let buckets = first..self.bucket;
        let range = trees.range_of(&buckets);
        let count = buckets.len();
        let (recounted, bytes) = recount(self.store, trees, buckets)?;
        if recounted.corrected > 0 {
            tracing::info!(leaves = recounted.corrected, "Merkle trees corrected");
        }
        let bytes = bytes + self.check_registers(ring, range)?;
        // The next step gets more or fewer buckets, so that it reads about `STEP_BYTES`.
        self.buckets = fitting(count, bytes);
        // A pass takes at least `PASS_INTERVALS`, and this step takes its share of them.
        let share = self.interval * PASS_INTERVALS * count as u32 / all as u32;
        self.due = now + share.max(self.pause_after(bytes, KEY_BYTES_PER_SECOND, now));
        if self.bucket == all {
            self.hurries_from = now + SLOW_FOR;
        }
        Ok((self.bucket, all, "buckets scrubbed"))
    }

    /// Returns the pause after a step that has read `bytes`. A pass that hurries has this rate.
    fn pause_after(&self, bytes: u64, bytes_per_second: u64, now: Instant) -> Duration {
        let shortest = Duration::from_millis(bytes.saturating_mul(1_000) / bytes_per_second);
        let intervals = bytes as f64 / SLOW_BYTES_PER_INTERVAL as f64;
        let slow = self.interval.mul_f64(intervals);
        shortest.max(slow.min(self.hurries_from.saturating_duration_since(now)))
    }

    /// Returns the bytes read. Small records count for more, so that a step has few enough.
    fn check_registers(&self, ring: &dyn Placement, range: TokenRange) -> Result<u64> {
        let mut bytes = 0;
        let damaged = self.store.walk_registers([range], None, |key, record| {
            bytes += ((key.key().len() + record.len()) as u64).max(STEP_BYTES / STEP_RECORDS);
            ControlFlow::Continue(())
        })?;
        if damaged.is_some() {
            // The key is not known, and the walk has ended at the first damage.
            for id in ring.partition_of(range.first).0..=ring.partition_of(range.last).0 {
                (self.on_damaged_register)(PartitionId(id), None);
            }
        }
        Ok(bytes)
    }

    fn report(&self, ring: &dyn Placement, engine_key: &Bytes) {
        let Some(LostRecord {
            key, is_register, ..
        }) = self.store.report_damage(engine_key)
        else {
            return;
        };
        let first = key.token();
        let last = key.token();
        if is_register {
            let id = ring.partition_of(first);
            (self.on_damaged_register)(id, Some(&key));
        } else {
            // The bucket is rebuilt, and its hash then lacks the unreadable object.
            self.trees.mark_suspect(TokenRange { first, last });
        }
    }
}
