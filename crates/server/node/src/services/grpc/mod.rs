//! Services of a node: for clients (`topology`, and the gate of [`request`](crate::requests)), for
//! other nodes (`peer`, `peer_requests`), for operators (`admin` and what it uses), for backups
//! (`records`), and for the console (`monitor`). The gRPC side of the last three is in `handlers`,
//! and that of the others in `dynamokv_rpc`.
//!
//! Rule: a node in quarantine serves no request. Requests wait for up to a second after a start,
//! and are then refused.

mod admin;
mod admin_fields;
mod admin_format;
mod admin_settings;
mod admin_tokens;
mod control;
pub(crate) mod cursors;
mod exchanges;
#[cfg(test)]
mod golden;
mod handlers;
mod keyspace_count;
mod keyspace_size;
mod monitor;
mod peer;
mod peer_requests;
mod preview;
mod records;
mod removal;
mod snapshot;
mod stranded;
mod survival;
mod topology;
mod visible;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use arc_swap::ArcSwap;
use dynamokv_coordinator::Error;
use dynamokv_handoff::repair::{Hints, Repair};
use dynamokv_rpc::{Health, KvFrontEnd, Listener, RunningServer, ServerBuilder};
use dynamokv_security::Guard;
use futures_util::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::base::workers::Worker;
use crate::local::ticks;
use crate::membership::rebalance::StreamInStatus;
use crate::repair::tombstone_gc::TombstoneGc;
use crate::requests::Gate;
use crate::requests::data_path::DataPath;
use crate::services::activity::Activity;
use crate::services::health::{self, HealthChecks, disk_space, file_descriptors};

/// The services of one node.
pub struct Services {
    pub(crate) core: Arc<DataPath>,
    pub(crate) gate: Arc<Gate>,
    pub(crate) hints: Arc<Hints>,
    pub(crate) repair: Arc<Repair>,
    pub(crate) tombstone_gc: TombstoneGc,
    pub(crate) health: HealthChecks,
    pub(crate) activity: Activity,
    pub(crate) cursors: Mutex<cursors::Cursors>,
    /// Held while the restart ticket of another node is read and changed: the number by which that
    /// node proves a clean stop (see `recovery::restart_ticket`).
    pub(crate) tickets: Mutex<()>,
    /// Number of keys whose expired values this node has deleted.
    pub(crate) expired: AtomicU64,
    pub(crate) workers: Arc<Mutex<Vec<Arc<Worker>>>>,
    pub(crate) address: String,
    /// The state of the last transfer of partitions to this node.
    pub(crate) streaming: watch::Receiver<Option<StreamInStatus>>,
    pub(crate) topology: ArcSwap<topology::CachedTopology>,
}

impl Services {
    /// Returns the gRPC service `Kv` of this node.
    pub(crate) fn front_end(self: &Arc<Self>) -> KvFrontEnd {
        let service = Arc::clone(self);
        let topology = move || {
            service
                .current_topology()
                .ok_or_else(|| Error::NotMember.into())
        };
        KvFrontEnd::new(self.gate.clone(), topology)
    }

    /// Serves all services on one listener. The health service reports the node healthy while it
    /// serves reads and writes.
    pub(crate) fn serve(self: Arc<Self>, listener: impl Listener, guard: Guard) -> RunningServer {
        let (builder, readiness) = self.server(guard);
        RunningServer::spawn(builder, listener, readiness)
    }

    /// Returns the server, and the task that keeps its health service current. Not generic over the
    /// listener, so that it is compiled once.
    fn server(self: Arc<Self>, guard: Guard) -> (ServerBuilder, BoxFuture<'static, ()>) {
        let guard = Arc::new(guard.with_tokens(Arc::clone(&self.core.metadata.tokens.valid)));
        let guard = Arc::clone(self.health.guard.get_or_init(|| guard));
        let builder = ServerBuilder::new(self.core.config.server());
        let builder = builder
            .close_after_pauses(Arc::clone(&self.core.pauses))
            .guard(guard)
            .http_address(self.core.config.http_listen.clone())
            .store(self.front_end())
            .peer(Arc::clone(&self));
        let builder = handlers::add_to(builder, Arc::clone(&self));
        let readiness = follow_health(self, builder.health());
        (builder, Box::pin(readiness))
    }
}

/// Runs the checks that last as long as the server does.
async fn follow_health(service: Arc<Services>, health: Health) {
    let checks = &service.health;
    let memory = checks.memory.get();
    let value_bytes_max = checks.config.value_bytes_max;
    tokio::join!(
        follow_readiness(checks, &health),
        health::watch_setup(checks, &service.gate.gateways),
        disk_space::watch(checks),
        OptionFuture::from(memory.map(|memory| memory.watch(&checks.problems, value_bytes_max))),
        file_descriptors::watch(&checks.problems)
    );
}

/// Keeps the gRPC health service in step with the readiness of the node.
async fn follow_readiness(checks: &HealthChecks, health: &Health) {
    let mut changes = checks.cluster.changes();
    loop {
        health.set_ready(health::not_ready(checks).is_empty());
        tokio::select! {
            () = changes.changed() => {}
            () = ticks::sleep(health::CHECK_EVERY) => {}
        }
    }
}
