//! Anti-entropy: owners of a partition compare their replicas by hash trees and repair the
//! differences. Replicas converge this way even if no client reads.
//!
//! Once an interval, [`run`] makes a [`comparison`] with every live [`peer`]; of two owners, one
//! leads the exchange. Partitions that differ are repaired in both directions ([`repair`]), and the
//! other side answers ([`answer`](mod@answer)). [`hash_trees`] keeps the trees in step with the
//! store. A node that may lack writes counts in reads again after its [`refill`].
//!
//! Writes in flight look like differences. [`partition_sums`] and [`item_sums`] rule them out with
//! few hashes, and a [`busy`] partition is compared less often.
//!
//! Rule: nothing is deleted here. States are merged, and a tombstone covers what it has deleted.
//!
//! The trees and the comparison itself are in `dynamokv_antientropy`.

mod answer;
mod busy;
mod comparison;
mod comparison_stats;
pub(crate) mod hash_trees;
pub(crate) mod item_sums;
mod items;
pub(crate) mod partition_sums;
mod peer;
mod refill;
mod repair;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dynamokv_antientropy::HashTrees;
use dynamokv_coordinator::Membership;
use dynamokv_handoff::{Backoff, Entry, RateLimiter};
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_storage::WriteSeq;
use dynamokv_storage::planted::{self, Bug};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::busy::BusyPairs;
use self::refill::RefillProgress;
use crate::base::hints::Hints;
use crate::base::workers::{Ended, Worker};
use crate::base::{Base, deref_to_base};
use crate::cluster::settings::Metadata;
use crate::local::blocking::Duty;
use crate::local::problems::Kind;
use crate::local::problems::retries::Retries;

pub(crate) use answer::{answer, check_may_answer};
pub(crate) use comparison_stats::ComparisonStats;
use comparison_stats::PairStats;

/// What the exchanges of a node use, and their results.
pub(crate) struct AntiEntropy {
    pub(crate) base: Arc<Base>,
    pub(crate) metadata: Arc<Metadata>,
    /// Hash trees over all keys of the store.
    pub(crate) trees: Arc<HashTrees>,
    /// Carry the objects that are too large for a response.
    pub(crate) hints: Arc<Hints>,
    pub(crate) comparisons: ComparisonStats,
}
deref_to_base!(AntiEntropy);

/// A partition, and another owner of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pair {
    pub(crate) partition: PartitionId,
    pub(crate) peer: NodeId,
}

/// Returns the pairs of replicas that this node compares, with the last result of each. O(own
/// partitions x N).
pub(crate) fn led_pairs(part: &AntiEntropy) -> BTreeMap<Pair, PairStats> {
    let view = part.cluster.view();
    let own = part.cluster.own_partitions.under(&view);
    part.comparisons.of(own.peers().flat_map(|peer| {
        let led = partition_sums::led_by(part, &view, part.me, peer).into_iter();
        led.map(move |partition| Pair { partition, peer })
    }))
}

/// State that all exchanges of a node share.
struct SharedState {
    pace: Mutex<RateLimiter>,
    busy: Mutex<BusyPairs>,
    refill: Mutex<RefillProgress>,
    /// Partitions whose repair has failed, by peer.
    retries: Mutex<Retries>,
}

/// Pauses before a failed partition is tried again.
const PAUSES: Backoff = Backoff {
    min: Duration::from_secs(1),
    max: Duration::from_secs(10),
};

/// Compares this node once an interval with every live owner of its partitions, for as long as the
/// node runs. A peer with many differences does not delay the others.
pub(crate) async fn run(part: Arc<AntiEntropy>, worker: &Worker) -> Ended {
    let exchanges = Arc::new(SharedState {
        pace: Mutex::new(RateLimiter::new(part.config.exchange_bytes_per_second)),
        busy: Mutex::default(),
        refill: Mutex::default(),
        retries: Mutex::new(Retries::new(
            Kind::Exchange,
            "exchange with",
            PAUSES,
            &part.problems,
        )),
    });
    // Separate tasks, so that data from several peers is merged on all threads of the runtime.
    let mut under_way = JoinSet::new();
    let mut comparing = BTreeSet::new();
    let mut known = BTreeSet::new();

    loop {
        // Collect the comparisons that end until the next interval.
        let next = Instant::now() + part.config.exchange_interval();
        let mut idle = None;
        loop {
            if comparing.is_empty() {
                idle.get_or_insert_with(|| worker.resting());
            }
            tokio::select! {
                biased;
                Some(ended) = under_way.join_next() => match ended {
                    Ok((peer, compared)) => {
                        comparing.remove(&peer);
                        comparison::note_outcome(peer, compared, &exchanges, worker);
                    }
                    // Tasks are aborted only together with this future.
                    Err(error) => match error.try_into_panic() {
                        Ok(panic) => std::panic::resume_unwind(panic),
                        Err(_) => return Err(crate::Error::Stopped),
                    },
                },
                () = tokio::time::sleep_until(next) => break,
            }
        }
        drop(idle);

        // A busy partition may never be found equal, but its known difference is repaired.
        for pair in exchanges.busy.lock().next_interval(&part.trees) {
            part.comparisons.repaired(pair);
        }

        // Start a comparison with each live peer that has none running.
        let peers = peers(&part);
        for gone in known.difference(&peers) {
            exchanges.retries.lock().forget(gone);
        }
        for peer in &peers {
            if comparing.insert(*peer) {
                under_way.spawn(compare(Arc::clone(&part), *peer, Arc::clone(&exchanges)));
            }
        }
        known = peers;
        exchanges.refill.lock().review(&part);
    }
}

async fn compare(
    part: Arc<AntiEntropy>,
    peer: NodeId,
    exchanges: Arc<SharedState>,
) -> (NodeId, Result<(), crate::Error>) {
    let blocking = part.blocking.clone();
    let compared = async move {
        let began = part.cluster.view();
        let compared = comparison::compare(&part, peer, &exchanges).await;
        exchanges.refill.lock().attempted(peer, &began);
        compared
    };
    (peer, blocking.run_as(Duty::Background, compared).await)
}

/// Returns the live nodes that share a partition with this one.
fn peers(base: &Base) -> BTreeSet<NodeId> {
    let view = base.cluster.view();
    let own = base.cluster.own_partitions.under(&view);
    own.peers()
        .filter(|peer| view.live.contains(peer))
        .collect()
}

/// Merges the entries that this node takes writes for. The next stage of a membership change waits
/// meanwhile.
async fn join(base: &Base, entries: &[Entry]) -> Result<Option<WriteSeq>, dynamokv_storage::Error> {
    let (_guard, view) = base.coordinator.begin();
    let taken = |entry: &&Entry| view.takes_writes(base.me, entry.key.token());
    if planted::is(Bug::ExchangeOverwrites) {
        for entry in entries.iter().filter(taken) {
            base.store
                .update_locked(&entry.key, |_, update| update.drop_record())?;
        }
    }
    base.join_all(entries.iter().filter(taken)).await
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
