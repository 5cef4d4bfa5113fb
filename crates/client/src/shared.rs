//! State that all handles of a client share.
//!
//! A *handle* is a clone of a `Client` with options of its own. Other modules add the methods of
//! [`Shared`] that run requests, probe nodes and refresh the topology.

use std::collections::BTreeSet;
use std::sync::Arc;

use dynamokv_api::Slots;
use dynamokv_proto::pb;
use dynamokv_quorum::{Breakers, Silences};
use dynamokv_ring::{NodeId, Zone};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::budget::Budget;
use crate::cancelled::Cancelled;
use crate::cluster::ClusterChange;
use crate::deadline::ClusterClock;
use crate::latency::Percentile;
use crate::mutex::Mutex;
use crate::probe::SLOW;
use crate::sharing::Sharing;
use crate::stats::Attempts;
use crate::watch::WatchLanes;
use crate::{ClientConfig, Topology, Transport};

pub(crate) struct Shared<T> {
    pub(crate) transport: T,
    pub(crate) config: ClientConfig,
    /// The addresses that the caller has given, from which the first topology was fetched.
    pub(crate) seeds: Vec<String>,
    pub(crate) topology: Mutex<Arc<Topology>>,
    pub(crate) state: Mutex<State>,
    /// Tells which nodes are [quiet](crate::quiet): their answers are overdue.
    pub(crate) silences: Silences,
    /// Counts the attempts, for the statistics.
    pub(crate) attempts: Attempts,
    /// The streams that concurrent calls share.
    pub(crate) sharing: Sharing,
    /// The streams on which watches wait.
    pub(crate) watches: WatchLanes,
    /// Notified when the topology may have changed.
    pub(crate) stale: Arc<Notify>,
    /// The task that refreshes the topology. It is aborted with the last handle.
    refresher: Mutex<Option<AbortHandle>>,
    /// The source of automatic idempotency keys. A key names a reusable *slot* and a sequence
    /// number, so that a linearizable key need only remember the last answer of each slot.
    pub(crate) slots: Slots,
    /// The estimate of the clock of the cluster, for the deadlines of writes.
    pub(crate) clock: ClusterClock,
    /// Writes that their callers have dropped, and that may still arrive.
    pub(crate) cancelled: Arc<Cancelled>,
}

/// State that changes with each request.
pub(crate) struct State {
    /// A circuit breaker for each node, which tells whether requests avoid it.
    pub(crate) breakers: Breakers,
    /// Limits the retries.
    pub(crate) retries: Budget,
    /// Limits the hedges: second attempts of reads whose first attempt is slow.
    pub(crate) hedges: Budget,
    /// The latency of reads, which sets the delay before a hedge.
    pub(crate) latency: Percentile,
    pub(crate) random: fastrand::Rng,
    /// When a node has last answered a read as degraded.
    pub(crate) degraded_at: Option<tokio::time::Instant>,
    /// The node that reported a new topology.
    pub(crate) reporter: Option<NodeId>,
    /// The zone whose nodes are asked first.
    pub(crate) zone: Option<Zone>,
    /// The members at whose address a node of another cluster answers.
    pub(crate) foreign: BTreeSet<NodeId>,
    /// The latest change of this client to another cluster.
    pub(crate) cluster_change: Option<ClusterChange>,
    pub(crate) cluster_changes: u64,
}

impl<T: Transport> Shared<T> {
    pub(crate) fn new(
        transport: T,
        config: ClientConfig,
        seeds: Vec<String>,
        topology: Topology,
    ) -> Self {
        let mut random = fastrand::Rng::with_seed(transport.random_seed());
        let slots = Slots::new(random.u64(..));

        let state = State {
            breakers: Breakers::default(),
            retries: Budget::new(config.retry_ratio, config.retry_burst),
            hedges: Budget::new(config.hedge_ratio, config.hedge_burst),
            latency: Percentile::new(config.hedge_after_min, config.hedge_after_max),
            random,
            degraded_at: None,
            reporter: None,
            zone: None,
            foreign: BTreeSet::new(),
            cluster_change: None,
            cluster_changes: 0,
        };
        Self {
            transport,
            config,
            seeds,
            topology: Mutex::new(Arc::new(topology)),
            state: Mutex::new(state),
            silences: Silences::new(SLOW, Instant::now().into_std()),
            attempts: Attempts::default(),
            sharing: Sharing::default(),
            watches: WatchLanes::default(),
            stale: Arc::default(),
            refresher: Mutex::default(),
            slots,
            clock: ClusterClock::new(Instant::now()),
            cancelled: Arc::default(),
        }
    }

    pub(crate) fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.lock())
    }

    pub(crate) fn set_refresher(&self, refresher: AbortHandle) {
        *self.refresher.lock() = Some(refresher);
    }

    /// Warns if the client has a zone that no node has: its requests succeed, only more slowly.
    pub(crate) fn check_zone(&self) {
        let Some(zone) = self.state.lock().zone.clone() else {
            return;
        };
        let topology = self.topology();
        let zone = zone.as_str();
        if !topology.has_zone(zone) {
            let help = "name a zone that `dynamokv ring` lists; gateways as seeds have none";
            tracing::warn!(zone, help, "no node in the zone");
        }
    }

    /// Records the topology version and the clock in a message that has just arrived.
    pub(crate) fn note_replies(&self, node: NodeId, message: &pb::Replies) {
        let now = Instant::now();
        self.note_topology(node, message.topology);
        self.silences.heard(node, now.into_std());

        let clocks = message.replies.iter().filter_map(|reply| reply.clock_ms);
        if let Some(clock_ms) = clocks.max() {
            self.clock.set(clock_ms, now);
        }
    }

    /// Records the topology version that a node reported.
    pub(crate) fn note_topology(&self, node: NodeId, version: Option<u64>) {
        if version.is_some_and(|version| version != self.topology.lock().version()) {
            self.state.lock().reporter = Some(node);
            self.stale.notify_one();
        }
    }
}

impl<T> Drop for Shared<T> {
    fn drop(&mut self) {
        if let Some(refresher) = self.refresher.lock().take() {
            refresher.abort();
        }
    }
}
