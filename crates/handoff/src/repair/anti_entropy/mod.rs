//! Anti-entropy: owners of a partition compare their replicas by Merkle trees and repair the
//! differences. Replicas converge this way even if no client reads.
//!
//! Once an interval, [`run`] makes a [`comparison`] with every live [`peer`]; of two owners, one
//! *leads* the exchange: it sends the requests. Partitions that differ are repaired in both
//! directions ([`partitions`]), and the other side answers ([`answer`](mod@answer)). A node that
//! may have lost writes calls these partitions *forgotten*. It counts in reads again after its
//! [`Refill`], in which these comparisons copy the data back.
//!
//! Writes in flight look like differences. [`partition_sums`] and [`item_sums`] rule them out with
//! few hashes, and a [`busy`] partition is compared less often.
//!
//! Rule: nothing is deleted here. States are merged, and a tombstone covers what it has deleted.
//!
//! The trees and the comparison itself are in `dynamokv_antientropy`.
//!
//! A *view* is a node's snapshot of the rings and the live nodes. `planted::is` switches on a
//! deliberate bug, in tests only.

mod answer;
mod busy;
mod comparison;
mod comparison_stats;
pub(super) mod item_sums;
mod items;
pub(super) mod partition_sums;
mod partitions;
mod peer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::View;
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_storage::{WriteSeq, planted};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use self::busy::BusyPairs;
use super::retries::Retries;
use super::{Error, Repair, Task, error};
use crate::{Backoff, Entry, RateLimiter};

pub(super) use answer::{answer, check_may_answer};
pub(super) use comparison_stats::ComparisonStats;
pub use comparison_stats::{PairStats, TransferCounts};
pub(super) use item_sums::ItemSums;
pub(super) use partition_sums::Spans;

/// Follows the comparisons of a node whose copies of the [forgotten](View::forgotten) partitions
/// may lack writes. `began` is the view when a comparison began.
pub trait Refill: Send {
    /// Records that a comparison has ended, even by a failure.
    fn attempted(&mut self, peer: NodeId, began: &View);

    /// Returns the partitions whose repair with `peer` should wait.
    fn deferred(&self, peer: NodeId, began: &View) -> BTreeSet<PartitionId>;

    /// Records that partitions were compared with another owner to the last key. Those that were
    /// not forgotten may be left out.
    fn compared(&mut self, peer: NodeId, partitions: &[PartitionId], began: &View);

    /// Checks all partitions again. Called once an interval.
    fn review(&mut self);
}

/// A partition, and another owner of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Pair {
    /// The partition.
    pub partition: PartitionId,
    /// Its other owner.
    pub peer: NodeId,
}

#[doc(hidden)]
impl Repair {
    /// Returns the pairs of replicas that this node compares, with the last result of each. O(own
    /// partitions x N).
    pub fn led_pairs(&self) -> BTreeMap<Pair, PairStats> {
        let view = self.cluster.view();
        let own = self.own_partitions.under(&view);
        self.comparisons.of(own.peers().flat_map(|peer| {
            let led = partition_sums::led_by(self, &view, self.me, peer).into_iter();
            led.map(move |partition| Pair { partition, peer })
        }))
    }

    /// Returns whether comparing partitions by their hashes is quick enough to run on a thread of
    /// the runtime, and not on one for blocking work. It never waits for the disk.
    pub fn compares_in_place(&self) -> bool {
        self.cluster.view().current.partitions() <= IN_PLACE_PARTITIONS_MAX
    }

    /// Returns the data that anti-entropy has transferred since the start, with all peers.
    pub fn exchanged(&self) -> TransferCounts {
        self.comparisons.total()
    }
}

/// State that all exchanges of a node share.
struct SharedState {
    pace: Mutex<RateLimiter>,
    busy: Mutex<BusyPairs>,
    refill: Option<Mutex<Box<dyn Refill>>>,
    /// Partitions whose repair has failed, by peer.
    retries: Mutex<Retries>,
}

impl SharedState {
    fn with_refill<R>(&self, act: impl FnOnce(&mut dyn Refill) -> R) -> Option<R> {
        let refill = self.refill.as_ref()?;
        Some(act(refill.lock().as_mut()))
    }
}

/// Up to this many partitions, each consists of whole buckets of the Merkle trees. Those keep their
/// own hashes, so no leaves need to be read.
const IN_PLACE_PARTITIONS_MAX: u32 = 4_096;

/// Pauses before a failed partition is tried again.
const PAUSES: Backoff = Backoff {
    min: Duration::from_secs(1),
    max: Duration::from_secs(10),
};

/// Compares this node once an interval with every live owner of its partitions, until the runtime
/// shuts down. A peer with many differences does not delay the others.
pub async fn run(repair: &Arc<Repair>, refill: Option<Box<dyn Refill>>) -> Error {
    let status = repair.status(Task::AntiEntropy);
    let exchanges = Arc::new(SharedState {
        pace: Mutex::new(RateLimiter::new(repair.config.exchange_bytes_per_second)),
        busy: Mutex::default(),
        refill: refill.map(Mutex::new),
        retries: Mutex::new(Retries::new(status.clone(), PAUSES)),
    });
    // Separate tasks, so that data from several peers is merged on all threads of the runtime.
    let mut under_way = JoinSet::new();
    let mut comparing = BTreeSet::new();
    let mut known = BTreeSet::new();

    loop {
        // Collect the comparisons that end until the next interval.
        let next = repair.host.next_round(repair.config.exchange_interval);
        let mut idle = None;
        loop {
            if comparing.is_empty() {
                idle.get_or_insert_with(|| status.resting());
            }
            tokio::select! {
                biased;
                Some(ended) = under_way.join_next() => match ended {
                    Ok(Compared { peer, began, outcome }) => {
                        comparing.remove(&peer);
                        exchanges.with_refill(|refill| refill.attempted(peer, &began));
                        comparison::note_outcome(peer, outcome, &exchanges, &status);
                    }
                    Err(error) => return error::of_task(error),
                },
                () = tokio::time::sleep_until(next) => break,
            }
        }
        drop(idle);
        // The pacer of background work learns the usual delay of requests while there is no work.
        repair.pace.observe();

        // A busy partition may never be found equal, but its known difference is repaired.
        for pair in exchanges.busy.lock().next_interval(&repair.trees) {
            repair.comparisons.repaired(pair);
        }

        // Start a comparison with each live peer that has none running.
        let peers = peers(repair);
        for gone in known.difference(&peers) {
            exchanges.retries.lock().forget(*gone);
        }
        for peer in &peers {
            if comparing.insert(*peer) {
                under_way.spawn(compare(Arc::clone(repair), *peer, Arc::clone(&exchanges)));
            }
        }
        known = peers;
        exchanges.with_refill(|refill| refill.review());
    }
}

/// A comparison that has ended.
struct Compared {
    peer: NodeId,
    began: Arc<View>,
    outcome: Result<(), Error>,
}

async fn compare(repair: Arc<Repair>, peer: NodeId, exchanges: Arc<SharedState>) -> Compared {
    let began = repair.cluster.view();
    let outcome = comparison::compare(&repair, peer, &began, &exchanges).await;
    Compared {
        peer,
        began,
        outcome,
    }
}

/// Returns the live nodes that share a partition with this one.
fn peers(repair: &Repair) -> BTreeSet<NodeId> {
    let view = repair.cluster.view();
    let own = repair.own_partitions.under(&view);
    own.peers()
        .filter(|peer| view.live.contains(peer))
        .collect()
}

/// Merges the entries of which this node is an owner that gets writes, and skips the others. The
/// next stage of a membership change waits for the guard meanwhile.
async fn join(
    repair: &Repair,
    entries: &[Entry],
) -> Result<Option<WriteSeq>, dynamokv_storage::Error> {
    let (_guard, view) = repair.cluster.begin();
    let taken = |entry: &&Entry| view.takes_writes(repair.me, entry.key.token());
    if planted::is("exchange-overwrites") {
        for entry in entries.iter().filter(taken) {
            repair
                .store
                .update_locked(&entry.key, |_, update| update.drop_record())?;
        }
    }
    repair.join_all(entries.iter().filter(taken)).await
}

#[cfg(test)]
mod tests {
    use dynamokv_ring::{Token, WriteRings};

    use super::*;
    use crate::repair::recipients::tests::view;

    #[test]
    fn only_nodes_that_take_writes_merge_the_data_of_an_exchange() {
        let keepers = |writes| {
            let keeps = |id: &u64| view(writes).takes_writes(NodeId(*id), Token(0));
            (1..=5).filter(keeps).collect::<Vec<u64>>()
        };
        assert_eq!(keepers(WriteRings::Current), [1, 2]);
        assert_eq!(keepers(WriteRings::Both), [1, 2, 3, 4]);
        assert_eq!(keepers(WriteRings::Next), [3, 4]);
    }
}
