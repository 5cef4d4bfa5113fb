//! Services of a node: for clients (`kv`, `keys`, `items`, `topology`), for other nodes (`peer`, `ranges`),
//! and for operators (`admin` and what it uses).
//!
//! The gRPC side of all of them is in `dynamokv_rpc`; the HTTP port for keys uses `kv` as well.
//! Reads and writes are carried out by `dynamokv_coordinator`.
//!
//! Rule: a node in quarantine serves nobody. Requests wait for up to a second after a start, and
//! are then refused.

mod admin;
mod admin_format;
mod admin_tokens;
mod exchanges;
mod items;
mod keys;
mod keyspace_size;
mod kv;
mod peer;
mod preview;
mod ranges;
mod snapshot;
mod topology;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use arc_swap::ArcSwap;
use dynamokv_coordinator::Error;
use dynamokv_rpc::{Health, Listener, RunningServer, ServerBuilder};
use dynamokv_security::Guard;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::anti_entropy::AntiEntropy;
use crate::cluster_settings::tokens::ClusterTokens;
use crate::data_path::DataPath;
use crate::health::{self, HealthChecks, file_descriptors};
use crate::hints::Hints;
use crate::metrics::Requests;
use crate::rebalance::stream_in::StreamInStatus;
use crate::tombstone_gc::TombstoneGc;
use crate::transport::Transport;

/// The services of one node.
pub struct Service<T> {
    pub(crate) core: Arc<DataPath<T>>,
    pub(crate) hints: Arc<Hints>,
    pub(crate) anti_entropy: Arc<AntiEntropy<T>>,
    pub(crate) tombstone_gc: TombstoneGc<T>,
    pub(crate) health: HealthChecks<T>,
    pub(crate) tokens: ClusterTokens,
    /// Held while the restart ticket of another node is read and changed.
    pub(crate) tickets: Mutex<()>,
    /// Number of keys whose expired values this node has deleted.
    pub(crate) expired: AtomicU64,
    pub(crate) address: String,
    pub(crate) streaming: watch::Receiver<Option<StreamInStatus>>,
    pub(crate) started: Instant,
    pub(crate) requests: Requests,
    pub(crate) topology: ArcSwap<topology::CachedTopology>,
}

impl<T: Transport> Service<T> {
    /// Returns whether this node serves requests. Waits for a node that has just started.
    async fn is_serving(&self) -> bool {
        let cluster = &self.core.cluster;
        if !cluster.is_quarantined() {
            return true;
        }
        let until = self.started + START_MAX;
        // Boxed, so that the future of each request stays small.
        let ended = Box::pin(tokio::time::timeout_at(until, cluster.quarantine_ended()));
        ended.await.is_ok()
    }

    /// Waits for a start as [`is_serving`](Self::is_serving) does, and refuses the request of a
    /// client otherwise.
    async fn await_start(&self) -> Result<(), Error> {
        if self.is_serving().await {
            Ok(())
        } else {
            Err(Error::NotMember)
        }
    }

    /// Serves all services on one listener. The health service reports the node healthy while it
    /// serves reads and writes.
    pub(crate) fn serve(self: Arc<Self>, listener: impl Listener, guard: Guard) -> RunningServer {
        let tokens = Some(Arc::clone(&self.tokens.valid));
        let guard = Arc::new(Guard { tokens, ..guard });
        let guard = Arc::clone(self.health.guard.get_or_init(|| guard));
        let builder = ServerBuilder::new(self.core.config.server());
        let builder = builder
            .close_after_pauses(Arc::clone(&self.core.pauses))
            .guard(guard)
            .kv(Arc::clone(&self))
            .peer(Arc::clone(&self))
            .admin(Arc::clone(&self));
        let readiness = follow_health(self, builder.health());
        RunningServer::spawn(builder, listener, readiness)
    }
}

/// Longest time after a start for which requests wait for the end of the quarantine.
const START_MAX: Duration = Duration::from_secs(1);

async fn follow_health<T: Transport>(service: Arc<Service<T>>, health: Health) {
    let checks = &service.health;
    tokio::join!(
        follow_readiness(checks, &health),
        file_descriptors::watch(&checks.problems)
    );
}

async fn follow_readiness<T: Transport>(checks: &HealthChecks<T>, health: &Health) {
    let mut changes = checks.cluster.changes();
    loop {
        health.set_ready(health::not_ready(checks).is_empty());
        tokio::select! {
            () = changes.changed() => {}
            () = tokio::time::sleep(health::CHECK_EVERY) => {}
        }
    }
}
