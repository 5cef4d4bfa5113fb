//! Counts this node's data of each keyspace, and finds the largest keys. A *pass* over the
//! partitions of the node runs only while an operator keeps asking for the result.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_coordinator::Membership;
use dynamokv_storage::{Keyspace, ObjectKey, Usage};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::REST_FACTOR;
use crate::base::Base;
use crate::base::workers::{Ended, Worker};
use crate::cluster::quotas::Quotas;
use crate::cluster::quotas::counting::Reader;

/// A pass goes on for this time after an operator has last asked.
const WANTED_FOR: Duration = Duration::from_secs(60);
const REST_MIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Scan {
    /// The last pass, or as much of the first as is done.
    counted: Mutex<Counted>,
    looked: Mutex<Option<Instant>>,
    wanted: Notify,
}

/// The data of a part of the ring.
#[derive(Clone, Default)]
pub(crate) struct Counted {
    pub(crate) keyspaces: BTreeMap<Keyspace, Usage>,
    /// The share of all partitions that is counted, from 0 to 1.
    pub(crate) share: f64,
    pub(crate) began: Option<Instant>,
}

impl Scan {
    /// Returns what is known, and has it counted anew.
    pub(crate) fn look(&self) -> Counted {
        *self.looked.lock() = Some(Instant::now());
        self.wanted.notify_one();
        self.counted.lock().clone()
    }

    async fn until_wanted(&self, worker: &Worker) {
        while self
            .looked
            .lock()
            .is_none_or(|at| at.elapsed() > WANTED_FOR)
        {
            let _idle = worker.resting();
            self.wanted.notified().await;
        }
    }
}

/// Runs for as long as the node does.
pub(crate) async fn run(base: &Base, scan: &Scan, quotas: &Quotas, worker: &Worker) -> Ended {
    loop {
        scan.until_wanted(worker).await;
        let ring = base.cluster.view().current.clone();
        let owned = ring.partition_ids().filter(|id| ring.owns(base.me, *id));
        let owned: Vec<_> = owned.collect();
        let is_first = scan.counted.lock().share == 0.0;
        let mut reader = Reader::new(base, worker);
        let mut counted = Counted {
            began: Some(Instant::now()),
            ..Counted::default()
        };

        for (done, partition) in (1..).zip(&owned) {
            scan.until_wanted(worker).await;
            let visit = |key: &ObjectKey, usage: Usage| {
                // Offers the key to the list of the largest ones.
                quotas.largest.note(key, usage.bytes, usage.bytes);
            };
            for (keyspace, usage) in reader.count(ring.range_of(*partition), visit).await? {
                *counted.keyspaces.entry(keyspace).or_default() += usage;
            }
            counted.share += 1.0 / f64::from(ring.partitions());
            worker.progress(done, owned.len(), "partitions");
            // The first pass shows partial results, so that the operator need not wait for its end.
            if is_first && usize::is_power_of_two(done) {
                scan.counted.lock().clone_from(&counted);
            }
        }

        *scan.counted.lock() = counted;
        // Keys that this pass has not met are no longer among the largest.
        quotas.largest.sweep();
        // The rest grows with the work of the pass, so that counting takes little of the CPU.
        worker.rest(REST_MIN.max(reader.busy() * REST_FACTOR)).await;
    }
}
