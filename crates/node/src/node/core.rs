//! The shared state of one node. Every background task and every request handler holds it.

use std::num::NonZeroUsize;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use dynamokv_antientropy::HashTrees;
use dynamokv_coordinator::{Coordinator, Membership, PauseDetector, Replica, View};
use dynamokv_handoff::Entry;
use dynamokv_ring::NodeId;
use dynamokv_security::Guard;
use dynamokv_storage::{ObjectStore, WriteSeq};
use parking_lot::Mutex;

use crate::NodeConfig;
use crate::anti_entropy::ComparisonStats;
use crate::health::RecentGrowth;
use crate::health::clock_skew::Clock;
use crate::health::problems::Problems;
use crate::health::store_probe::StoreProbe;
use crate::hints::Hints;
use crate::membership::bootstrap::Bootstrap;
use crate::membership::cluster_settings::Features;
use crate::membership::tokens::ClusterTokens;
use crate::membership::view_publisher::ViewPublisher;
use crate::recovery::quarantine::Quarantine;
use crate::registers::Registers;
use crate::tombstone_gc::Delays;
use crate::transport::Transport;

pub(crate) struct NodeCore<T> {
    pub(crate) me: NodeId,
    pub(crate) config: NodeConfig,
    pub(crate) bootstrap: Bootstrap,
    pub(crate) store: Arc<ObjectStore>,
    pub(crate) hints: Arc<Hints>,
    pub(crate) pauses: Arc<PauseDetector>,
    pub(crate) clock: Clock,
    /// Why tombstones are still kept, by the node that they wait for.
    pub(crate) delays: Delays,
    /// Number of keys whose expired values this node has deleted.
    pub(crate) expired: AtomicU64,
    pub(crate) cluster: Arc<ViewPublisher>,
    pub(crate) quarantine: Quarantine,
    /// Held while the restart ticket of another node is read and changed.
    pub(crate) tickets: Mutex<()>,
    /// Hash trees over all keys of the store.
    pub(crate) trees: Arc<HashTrees>,
    pub(crate) comparisons: ComparisonStats,
    pub(crate) transport: Arc<T>,
    pub(crate) replica: Arc<Replica<ViewPublisher, Hints>>,
    pub(crate) coordinator: Coordinator<ViewPublisher, T, Hints>,
    pub(crate) registers: Registers,
    /// Features that the cluster settings have switched on.
    pub(crate) features: Features,
    /// The rules of this node's ports; unset before they open.
    pub(crate) guard: OnceLock<Arc<Guard>>,
    /// The tokens of the cluster.
    pub(crate) tokens: ClusterTokens,
    /// What does not work now.
    pub(crate) problems: Arc<Problems>,
    /// Tests whether the store can be written and read.
    pub(crate) probe: StoreProbe,
    /// Counters of the store that have grown recently.
    pub(crate) growth: RecentGrowth,
}

/// Entries merged before the task yields; about 0.5 ms of work.
const JOINED_AT_ONCE: usize = 32;

impl<T: Transport> NodeCore<T> {
    /// R for requests that do not name one, under this view.
    pub(crate) fn read_quorum(&self, view: &View) -> NonZeroUsize {
        let copies = view.read_ring().replicas_wanted();
        self.config.quorums().read_of(copies)
    }

    /// W for requests that do not name one, in the current ring.
    pub(crate) fn write_quorum(&self) -> NonZeroUsize {
        let copies = self.cluster.view().current.replicas_wanted();
        self.config.quorums().write_of(copies)
    }

    /// Merges all entries into the store and yields between chunks. Returns the sequence number of
    /// the last write, which covers the others; `None` if there were no entries.
    pub(crate) async fn join_all<'a>(
        &self,
        entries: impl Iterator<Item = &'a Entry>,
    ) -> Result<Option<WriteSeq>, dynamokv_storage::Error> {
        let entries: Vec<&Entry> = entries.collect();
        let mut newest = None;
        for some in entries.chunks(JOINED_AT_ONCE) {
            let some = some.iter().map(|entry| (&entry.key, &entry.state));
            newest = newest.max(self.store.join_all(some)?);
            tokio::task::yield_now().await;
        }
        Ok(newest)
    }
}
