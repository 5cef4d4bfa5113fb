//! Keeps the Merkle trees in step with the store. They are updated by each write, saved at a clean
//! stop, and otherwise rebuilt from disk while the node serves.
//!
//! The trees are `dynamokv_antientropy::HashTrees`. They are rebuilt by *buckets*, which are 4,096
//! equal ranges of key hashes. When there is nothing to rebuild, the same task *scrubs*: it reads
//! the store to find damaged records.

mod scrub;

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use dynamokv_antientropy::{HashTrees, Prefix, Rebuild, RebuildReport, SAVED_PARTS};
use dynamokv_ring::{PartitionId, Placement, TokenRange};
use dynamokv_storage::{
    Batch, Change, ObjectKey, ObjectStore, Observer, Opened, StateHash, StoreSnapshot,
};
use tokio::time::Instant;

use self::scrub::Scrub;
use super::retries::Retries;
use super::{Event, Repair, Task};
use crate::{Backoff, RateLimiter};

/// The Merkle trees of a store. Give a clone to [`ObjectStore::open_observed`], and another one to
/// [`Repair::new`]. An observer of your own must pass `changed`, `damaged` and `cleared` on to
/// them.
#[derive(Clone)]
pub struct Trees(#[doc(hidden)] pub Arc<HashTrees>);

impl Default for Trees {
    fn default() -> Self {
        Self(Arc::new(HashTrees::new(false)))
    }
}

impl Observer for Trees {
    #[inline]
    fn changed(&self, change: &Change) {
        let hash = |state: Option<StateHash>| state.map(|state| state.0);
        self.0
            .change(change.token, hash(change.old), hash(change.new));
    }

    fn damaged(&self, key: &ObjectKey) {
        let first = key.token();
        let last = key.token();
        self.0.mark_suspect(TokenRange { first, last });
    }

    fn cleared(&self, range: TokenRange) {
        self.0.clear(range);
    }
}

/// Takes the partition of a damaged *register* (the record of a linearizable key), and its key if
/// that is known.
pub(super) type OnDamagedRegister<'a> = &'a (dyn Fn(PartitionId, Option<&ObjectKey>) + Sync);

/// Name of the metadata entry that has the generation of the store that has saved the trees.
const SAVED_BY: &str = "trees/saved-by";

fn part_entry(part: usize) -> String {
    format!("trees/{part:03}")
}

/// Adds the trees to the batch of a clean stop. Omitted after a failed write: the write may still
/// reach the disk, and the trees would not know it.
pub fn save(trees: &HashTrees, store: &ObjectStore, batch: &mut Batch) {
    if store.has_failed_writes() || !trees.is_ready() {
        return;
    }
    for part in 0..SAVED_PARTS {
        if let Some(saved) = trees.save(part) {
            ObjectStore::stage_meta(batch, &part_entry(part), saved);
        }
    }
    ObjectStore::stage_meta(batch, SAVED_BY, store.generation().to_be_bytes());
}

/// Loads the trees if the last stop has saved them. Returns whether it did; missing trees are
/// rebuilt.
pub fn load(trees: &HashTrees, store: &ObjectStore) -> bool {
    let loaded = || -> Option<()> {
        let saved_by = store.meta_get(SAVED_BY).ok()??;
        let saved_by = u64::from_be_bytes(saved_by.as_ref().try_into().ok()?);
        // The generation counts the openings of the store. The trees are valid only if the run just
        // before this one has saved them, and has stopped cleanly.
        (store.opened() == Opened::Clean && saved_by.checked_add(1) == Some(store.generation()))
            .then_some(())?;
        for part in 0..SAVED_PARTS {
            let saved = store.meta_get(&part_entry(part)).ok()??;
            trees.load(part, &saved).ok()?;
        }
        Some(())
    };
    loaded().is_some()
}

/// Targets for what one step of a rebuild or scrub reads. Each record may cost a disk access.
const STEP_BYTES: u64 = 1 << 20;
const STEP_RECORDS: u64 = 4_096;
const STEP_BUCKETS_MAX: usize = 1_024;

/// Pauses before an unreadable bucket is tried again.
const PAUSES: Backoff = Backoff {
    min: Duration::from_secs(1),
    max: Duration::from_secs(60),
};

/// Rebuilds the trees that need it, and scrubs the store slowly, for as long as the node runs.
pub async fn maintain(repair: &Repair, on_damaged_register: OnDamagedRegister<'_>) -> ! {
    let trees = repair.trees();
    let status = repair.status(Task::Trees);
    let began = Instant::now();
    let interval = repair.config.exchange_interval;
    let mut pace = RateLimiter::new(repair.config.exchange_bytes_per_second);
    let mut rebuilding = !trees.is_ready();
    let mut buckets_a_step = 64;
    let mut scrub = Scrub::new(&repair.store, trees, on_damaged_register, interval);
    let mut retries = Retries::new(status.clone(), PAUSES);
    let mut unreadable: BTreeSet<usize> = BTreeSet::new();

    loop {
        ensure_partition_depth(repair, trees);

        // Rebuild the next buckets, except unreadable ones that are not due for a retry.
        let waits = |at: &&usize| !retries.is_due(repair.me, bucket(trees, **at));
        let waiting = unreadable.iter().filter(waits).copied().collect();
        let buckets = within_count(trees, buckets_a_step);
        if let Some(due) = trees.next_to_rebuild_except(buckets, &waiting) {
            let first = due.start;
            let count = due.len();
            pace.reserve(STEP_BYTES, Instant::now().into_std());
            match recount(&repair.store, trees, due.clone()) {
                Ok((_, bytes)) => {
                    pace.correct(STEP_BYTES, bytes);
                    buckets_a_step = fitting(count, bytes);
                    for at in due.filter(|at| unreadable.remove(at)) {
                        retries.worked(repair.me, bucket(trees, at));
                    }
                }
                // One of the buckets cannot be read. Halving the step isolates it from the others.
                Err(_) if count > 1 => buckets_a_step = count / 2,
                Err(error) => {
                    status.report(Event::Retrying(&error));
                    unreadable.insert(first);
                    retries.failed(repair.me, bucket(trees, first), error);
                }
            }

            let (ready, buckets) = trees.ready_share();
            status.progress(ready, buckets, "buckets rebuilt");
            let now = Instant::now();
            match pace.free_at(now.into_std()) {
                at if at > now.into_std() => status.pause(at - now.into_std()).await,
                _ => tokio::task::yield_now().await,
            }
            continue;
        }

        if rebuilding && trees.is_ready() {
            rebuilding = false;
            let keys = trees.keys(Prefix::ROOT);
            let took = began.elapsed();
            tracing::info!(keys, ?took, "Merkle trees rebuilt");
        }

        // With nothing to rebuild, scrub.
        let ring = Arc::clone(&repair.cluster.view().current);
        let next_round = repair.host.next_round(interval);
        match scrub.advance(ring.as_ref(), Instant::now(), next_round) {
            Ok(Some((done, total, unit))) => status.progress(done, total, unit),
            Ok(None) => {}
            Err(error) => status.report(Event::Failed(&format_args!("scrub: {error}"))),
        }
        let until_due = scrub.due().saturating_duration_since(Instant::now());
        status.rest(interval.min(until_due)).await;
    }
}

/// Names a bucket in messages, by its tokens.
fn bucket(trees: &HashTrees, at: usize) -> TokenRange {
    trees.range_of(&(at..at + 1))
}

/// Limits the buckets of a step to those that hold about [`STEP_RECORDS`], judging by the built
/// ones.
fn within_count(trees: &HashTrees, buckets: usize) -> usize {
    let (ready, _) = trees.ready_share();
    let fit = STEP_RECORDS * ready as u64 / trees.keys(Prefix::ROOT).max(1);
    fit.clamp(1, buckets as u64) as usize
}

/// Returns the number of buckets for which a step reads about [`STEP_BYTES`].
fn fitting(buckets: usize, bytes: u64) -> usize {
    if bytes > STEP_BYTES {
        (buckets / 2).max(1)
    } else if bytes < STEP_BYTES / 2 {
        (buckets.saturating_mul(2)).min(STEP_BUCKETS_MAX)
    } else {
        buckets
    }
}

/// Makes the trees deep enough that the partitions of the ring end between leaves.
fn ensure_partition_depth(repair: &Repair, trees: &HashTrees) {
    let view = repair.cluster.view();
    let ring: &dyn Placement = view.current.as_ref();
    trees.ensure_depth(ring.partitions().ilog2() as u8);
}

/// Rebuilds some buckets while the store takes writes. Blocks for the reading. Returns the bytes
/// read as well.
fn recount(
    store: &ObjectStore,
    trees: &HashTrees,
    buckets: Range<usize>,
) -> Result<(RebuildReport, u64), dynamokv_storage::Error> {
    Count::begin(store, trees, buckets).finish()
}

/// A rebuild of some buckets from one snapshot of the store.
struct Count<'a> {
    range: TokenRange,
    recount: Rebuild<'a>,
    moment: StoreSnapshot<'a>,
}

impl<'a> Count<'a> {
    fn begin(store: &'a ObjectStore, trees: &'a HashTrees, buckets: Range<usize>) -> Self {
        let range = trees.range_of(&buckets);
        let (ready, _) = trees.ready_share();
        // The average of the buckets that are built so far.
        let keys_expected = trees.keys(Prefix::ROOT) / ready.max(1) as u64;
        // No write may fall between the start of the rebuild and the snapshot, so writers pause.
        let (recount, moment) =
            store.quiescent_snapshot(|| trees.begin_rebuild(buckets, keys_expected));
        Self {
            range,
            recount,
            moment,
        }
    }

    fn finish(mut self) -> Result<(RebuildReport, u64), dynamokv_storage::Error> {
        let mut bytes = 0;
        self.moment.walk(self.range, |walked| {
            bytes += walked.bytes as u64;
            self.recount.add(walked.key.token(), walked.hash.0);
            ControlFlow::Continue(())
        })?;
        Ok((self.recount.finish(), bytes))
    }
}

#[cfg(test)]
mod tests;
