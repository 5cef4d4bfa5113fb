//! Counts the keys and bytes of owned partitions, once: after a start, for a new quota, and when a
//! partition is gained. Each write keeps them up to date from then on.
//!
//! A *tally* has the counts of one keyspace, by partition (see `tally`). A partition that awaits a
//! refill (`forgotten`) is not counted.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{Membership, View};
use dynamokv_handoff::RateLimiter;
use dynamokv_register::Slot;
use dynamokv_ring::TokenRange;
use dynamokv_storage::{Error, Keyspace, ObjectKey, ObjectStore, StoreSnapshot, Usage};
use prost::Message;
use tokio::time::Instant;

use super::Quotas;
use crate::base::Base;
use crate::base::workers::Worker;

/// Work that is done before the task yields. A record or partition counts as `OVERHEAD_BYTES` more.
const STEP_BYTES: usize = 1 << 20;
const OVERHEAD_BYTES: usize = 1 << 10;

/// Brings the tallies in line with the partitions that this node owns. `counted_under` is the view
/// of the last call. Costs O(partitions) for each incomplete tally, or for every tally if the ring
/// has changed, and O(data) of the partitions that are counted.
pub(super) async fn count_owned(
    base: &Base,
    quotas: &Quotas,
    counted_under: &mut Option<Arc<View>>,
    worker: &Worker,
) -> Result<(), Error> {
    let all = quotas.tallies.load_full();
    let view = base.cluster.view();
    let before = counted_under.replace(Arc::clone(&view));

    // Under a ring that this worker has missed, a partition may have been given away, deleted and
    // gained again. No tally sees such a deletion, so all is counted anew.
    // `fence.number` counts the finished membership changes, each of which makes a new ring.
    let has_missed_ring = before
        .as_ref()
        .is_some_and(|before| view.fence.number > before.fence.number + 1);
    let is_same = before
        .is_some_and(|before| before.fence == view.fence && before.forgotten == view.forgotten);
    let tallies: BTreeMap<_, _> = all
        .iter()
        .filter(|(_, tally)| !is_same || !tally.lock().is_complete())
        .collect();
    if tallies.is_empty() {
        return Ok(());
    }
    if has_missed_ring {
        tracing::debug!("quotas recounted after a missed ring");
    }

    // Drop the partitions that no longer count, and find those that are not counted yet.
    let mut missing = Vec::new();
    for id in view.current.partition_ids() {
        let range = view.current.range_of(id);
        let counts = view.current.owns(base.me, id) && !view.forgotten.contains(&id);
        for tally in tallies.values() {
            let mut tally = tally.lock();
            if !counts || has_missed_ring {
                tally.remove(range);
            }
            if counts && !tally.has(range) {
                tally.set_complete(false);
                missing.push(range);
            }
        }
    }
    missing.dedup();

    // Count the missing partitions.
    let mut reader = Reader::new(base, worker);
    for (done, &range) in missing.iter().enumerate() {
        // After `insert`, a tally follows each write in the partition. The reader then takes a
        // snapshot, and what it counts there is added.
        let lacking = tallies.iter().filter(|(_, tally)| !tally.lock().has(range));
        let lacking: Vec<_> = lacking.collect();
        for (_, tally) in &lacking {
            tally.lock().insert(range);
        }
        let counted = reader.count(range, |_, _| ()).await;
        for (name, tally) in lacking {
            let mut tally = tally.lock();
            match &counted {
                Ok(sums) => tally.change(range.first, sums.get(*name).copied().unwrap_or_default()),
                Err(_) => tally.remove(range),
            }
        }
        counted?;
        worker.progress(done + 1, missing.len(), "partitions");
    }

    for tally in tallies.values() {
        tally.lock().set_complete(true);
    }
    Ok(())
}

/// Reads partitions in steps, at a limited rate.
pub(crate) struct Reader<'a> {
    store: &'a ObjectStore,
    pace: RateLimiter,
    step_bytes: usize,
    worker: &'a Worker,
    busy: Duration,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(base: &'a Base, worker: &'a Worker) -> Self {
        Self {
            store: &base.store,
            pace: RateLimiter::new(base.config.exchange_bytes_per_second),
            step_bytes: 0,
            worker,
            busy: Duration::ZERO,
        }
    }

    /// Returns the time of its work, without the pauses.
    pub(crate) fn busy(&self) -> Duration {
        self.busy
    }

    /// Returns the usage by keyspace. Ordinary keys are read at one moment. Linearizable ones are read
    /// step by step, so the few that change meanwhile may count twice. `each` gets every key.
    pub(crate) async fn count(
        &mut self,
        range: TokenRange,
        each: impl Fn(&ObjectKey, Usage),
    ) -> Result<BTreeMap<Keyspace, Usage>, Error> {
        let mut sums = BTreeMap::<Keyspace, Usage>::new();
        let snapshot = self.store.snapshot();
        self.step_bytes += OVERHEAD_BYTES;

        // The two kinds of keys are stored apart.
        for linearizable in [false, true] {
            let mut after = None;
            loop {
                self.pause_after_step().await;

                let from = after.take();
                let began = Instant::now();
                let visit = |key: ObjectKey, usage, bytes| {
                    each(&key, usage);
                    *sums.entry(key.keyspace().clone()).or_default() += usage;
                    self.step_bytes += bytes + OVERHEAD_BYTES;
                    if self.step_bytes < STEP_BYTES {
                        return ControlFlow::Continue(());
                    }
                    after = Some(key);
                    ControlFlow::Break(())
                };

                if linearizable {
                    walk_linearizable(self.store, range, from.as_ref(), visit)?;
                } else {
                    walk_ordinary(&snapshot, range, from.as_ref(), visit)?;
                }
                self.busy += began.elapsed();
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(sums)
    }

    async fn pause_after_step(&mut self) {
        if self.step_bytes >= STEP_BYTES {
            let now = Instant::now().into_std();
            let bytes = std::mem::take(&mut self.step_bytes);
            self.pace.reserve(bytes as u64, now);
            self.worker.pause(self.pace.free_at(now) - now).await;
        }
    }
}

/// Visits the ordinary keys of a range, each with its usage and the bytes of its record.
pub(crate) fn walk_ordinary(
    snapshot: &StoreSnapshot<'_>,
    range: TokenRange,
    after: Option<&ObjectKey>,
    mut visit: impl FnMut(ObjectKey, Usage, usize) -> ControlFlow<()>,
) -> Result<(), Error> {
    snapshot.walk_after(range, after, |record| {
        let usage = Usage::of(&record.key, &record.state);
        visit(record.key, usage, record.bytes)
    })
}

/// Visits the linearizable keys likewise.
pub(crate) fn walk_linearizable(
    store: &ObjectStore,
    range: TokenRange,
    after: Option<&ObjectKey>,
    mut visit: impl FnMut(ObjectKey, Usage, usize) -> ControlFlow<()>,
) -> Result<(), Error> {
    let walked = store.walk_registers([range], after, |key, record| {
        let bytes = key.key().len() + record.len();
        let body = Slot::decode(record)
            .ok()
            .and_then(|slot| slot.register.value());
        let usage = Usage::of_values(&key, body);
        visit(key, usage, bytes)
    });
    walked.map(|_| ())
}
