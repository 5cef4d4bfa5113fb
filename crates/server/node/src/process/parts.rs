//! `Parts` is a whole node without its listener, its connections and the clocks of the machine, so
//! that a simulator can supply its own. This file also has the order of a start and of a clean
//! stop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{Membership, PauseDetector};
use dynamokv_gossip::GossipHandle;
use dynamokv_handoff::repair::node::save_trees;
use dynamokv_ring::NodeId;
use dynamokv_rpc::Envelope;
use dynamokv_security::Guard;
use dynamokv_storage::ObjectStore;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::base::saved_state;
use crate::base::transport::{DynTransport, Transport};
use crate::base::view::ViewPublisher;
use crate::local::audience::Audience;
use crate::membership::bootstrap::Bootstrap;
use crate::membership::place::Place;
use crate::membership::seeds::Seeds;
use crate::process::assembly::{Loaded, assemble};
use crate::process::service::Service;
use crate::process::startup::{Environment, load_membership, open_store, start_gossip};
use crate::process::tasks::{self, StopReason};
use crate::recovery::quarantine::{self, LastStop};
use crate::recovery::{copied_directory, engine_restart, power_loss, restart_ticket};
use crate::registers::catch_up;
use crate::requests::data_path::DataPath;
use crate::services::grpc::Services;
use crate::services::health;
use crate::{Error, NodeConfig};

/// Longest wait at a stop for operations in progress.
const DRAIN_GRACE: Duration = Duration::from_secs(5);

/// Addresses of the other nodes: from gossip, or those saved before this start.
#[derive(Clone)]
pub struct Addresses {
    gossip: GossipHandle,
    saved: Arc<BTreeMap<NodeId, String>>,
}

impl dynamokv_rpc::AddressBook for Addresses {
    fn address_of(&self, node: NodeId) -> Option<String> {
        self.gossip
            .address_of(node)
            .or_else(|| self.saved.get(&node).cloned())
    }

    fn envelope(&self, to: Option<NodeId>) -> Option<Envelope> {
        self.gossip.envelope(to)
    }

    fn cache_time(&self) -> Duration {
        self.gossip.cache_time()
    }
}

/// The parts of one node, wired together over a transport. A [`Node`](crate::Node) puts them behind
/// a listener, a simulator into a network of its own.
///
/// Dropping them stops all tasks without warning, as a crash would.
pub struct Parts {
    core: Arc<DataPath>,
    service: Arc<Service>,
    tasks: Mutex<JoinSet<()>>,
    stop_reason: StopReason,
}

impl Parts {
    /// Opens the store, creates or joins the cluster, and starts the background tasks. `connect`
    /// makes the transport to the other nodes. Blocks for a few fsyncs. Must be called within a
    /// tokio runtime.
    ///
    /// # Errors
    /// The reason why the node cannot start; nothing runs then.
    pub fn start<T: Transport>(
        config: &NodeConfig,
        around: Environment,
        connect: impl FnOnce(Addresses) -> T,
    ) -> Result<Self, Error> {
        Self::start_held(config, around, connect, |task| task)
    }

    /// Starts the node as [`start`](Self::start) does, with each background task wrapped by `hold`.
    /// A simulator pauses the process this way.
    ///
    /// # Errors
    /// The same as those of [`start`](Self::start).
    pub fn start_held<T: Transport>(
        config: &NodeConfig,
        around: Environment,
        connect: impl FnOnce(Addresses) -> T,
        hold: impl Fn(BoxFuture<'static, ()>) -> BoxFuture<'static, ()>,
    ) -> Result<Self, Error> {
        let connect = Box::new(|addresses| DynTransport::new(connect(addresses)));
        Self::start_erased(config, around, connect, &hold)
    }

    pub(super) fn start_erased(
        config: &NodeConfig,
        around: Environment,
        connect: Box<dyn FnOnce(Addresses) -> DynTransport + '_>,
        hold: &dyn Fn(BoxFuture<'static, ()>) -> BoxFuture<'static, ()>,
    ) -> Result<Self, Error> {
        let stop_reason = StopReason::new();
        let (services, tasks) = start(config, around, connect, hold, &stop_reason)?;

        Ok(Self {
            core: Arc::clone(&services.core),
            service: Arc::new(Service { services }),
            tasks: Mutex::new(tasks),
            stop_reason,
        })
    }

    /// The id of the node.
    pub fn id(&self) -> NodeId {
        self.core.me
    }

    /// The services for clients, other nodes and operators.
    pub fn service(&self) -> Arc<Service> {
        Arc::clone(&self.service)
    }

    pub(crate) fn services(&self) -> Arc<Services> {
        Arc::clone(&self.service.services)
    }

    /// The versioned object store.
    pub fn store(&self) -> &Arc<ObjectStore> {
        &self.core.store
    }

    /// The membership as gossip knows it.
    pub fn gossip(&self) -> &GossipHandle {
        self.core.cluster.gossip()
    }

    pub(crate) fn node_names(&self) -> tokio::sync::watch::Receiver<dynamokv_api::NodeNames> {
        self.core.cluster.node_names()
    }

    /// The current view of the cluster.
    pub fn view(&self) -> Arc<dynamokv_coordinator::View> {
        self.core.cluster.view()
    }

    /// Returns whether the circuit breaker for a peer is open.
    #[doc(hidden)]
    pub fn avoids(&self, peer: NodeId) -> bool {
        self.core.cluster.is_avoided(peer)
    }

    /// The rules of this node's ports.
    pub(crate) fn guard(&self) -> Arc<Guard> {
        self.service
            .services
            .health
            .guard
            .get()
            .cloned()
            .unwrap_or_default()
    }

    /// Detects pauses of this process. No operation continues that began before a pause.
    pub fn pauses(&self) -> &Arc<PauseDetector> {
        &self.core.pauses
    }

    /// Returns whether the node serves reads and writes: it is a member, and the other members have
    /// accepted its start.
    pub fn is_ready(&self) -> bool {
        health::not_ready(&self.service.services.health).is_empty()
    }

    /// Returns whether the node has the problem `id-in-use`, as after a move to another address.
    #[doc(hidden)]
    pub fn has_id_in_use(&self) -> bool {
        self.service.services.health.quarantine.is_conflict()
    }

    /// Returns whether the probe `/rolloutz` succeeds: the node is ready, a full member and refilled,
    /// and no former self of it is in the ring.
    pub fn next_may_go(&self) -> bool {
        health::rollout::next_may_go(&self.service.services.health, Audience::Host).is_ok()
    }

    /// Number of operations that this node coordinates now, including those that were answered and
    /// continue in the background.
    pub fn operations(&self) -> usize {
        self.core.coordinator.drain().len()
    }

    /// Number of hints held for other nodes: objects by target, and ranges held as a whole.
    /// O(hints).
    ///
    /// # Errors
    /// The failure of the store.
    pub fn hints(&self) -> Result<u64, Error> {
        let hints = &self.service.services.hints;
        let mut sum = 0;
        for target in hints.targets() {
            let held = hints.held(target)?;
            sum += held.hints + held.slices as u64;
        }
        Ok(sum)
    }

    /// Number of partitions whose linearizable keys this node must catch up with before it votes.
    /// O(partitions).
    pub fn partitions_without_vote(&self) -> usize {
        catch_up::behind(&self.core.registers, &self.view()).len()
    }

    /// The digest of this node's copy of the catalog, if its votes count there and no admin command
    /// is open. Members with equal copies have the same one.
    pub fn settled_catalog(&self) -> Option<u64> {
        self.core.metadata.catalog.settled()
    }

    /// Number of background tasks that run, without those of single operations and exchanges.
    pub fn tasks(&self) -> usize {
        self.tasks.lock().len()
    }

    /// Completes when the node must stop, as [`Node::ended`](crate::Node::ended) does.
    pub async fn ended(&self) -> Arc<Error> {
        let go_on = |failure: &_| engine_restart::keeps_running_despite(&self.core, failure);
        tokio::select! {
            biased;
            reason = self.stop_reason.wait() => reason,
            failure = engine_restart::failure_to_restart_for(self.core.store.engine().as_ref(), go_on) => failure,
        }
    }

    /// Completes when a worker stops the node. The future does not keep the node.
    pub(super) fn stopped(&self) -> impl Future<Output = Arc<Error>> + use<> {
        let reason = self.stop_reason.clone();
        async move { reason.wait().await }
    }

    /// Waits for a stable membership, as
    /// [`Node::wait_until_stable`](crate::Node::wait_until_stable) does.
    pub async fn wait_until_stable(&self, within: Duration) -> bool {
        let mut changes = self.core.cluster.changes();
        let settled = async {
            loop {
                let view = self.core.cluster.view();
                if view.current.contains(view.me) && view.next.is_none() {
                    return;
                }
                changes.changed().await;
            }
        };
        tokio::time::timeout(within, settled).await.is_ok()
    }

    /// First half of a clean stop: tells the other nodes. Requests in progress continue.
    pub async fn announce_stop(&self) {
        self.gossip().stop().await;
    }

    /// Second half of a clean stop, after the last request: waits for answered operations to end,
    /// syncs, and marks the stop as clean.
    ///
    /// # Errors
    /// The failure of the store. The stop then counts as unclean, and the next start numbers its
    /// writes by fresh epochs.
    pub async fn close(&self) -> Result<(), Error> {
        // Acknowledged writes may still send copies to the last replicas. Each replica gets its
        // copy, or a hint is stored for it.
        let drain = self.core.coordinator.drain();
        let drained = tokio::time::timeout(DRAIN_GRACE, drain.ended_before(u64::MAX)).await;
        if drained.is_err() {
            tracing::warn!(
                operations = drain.len(),
                "stopped with operations in progress"
            );
        }

        self.stop_reason.set(Error::Stopped);
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
        // Their exchanges and transfers are cancelled, but may still be reading the store.
        if tokio::time::timeout(DRAIN_GRACE, self.core.blocking.ended())
            .await
            .is_err()
        {
            tracing::warn!("stopped with disk reads in progress");
        }

        // With this ticket, the next start proves that no other process has used the directory.
        let ticket = restart_ticket::leave(&self.core).await;
        let store = &self.core.store;
        let trees = self.service.services.repair.trees();
        Ok(store.close_with(|batch| {
            save_trees(trees, store, batch);
            restart_ticket::stage(batch, ticket);
        })?)
    }
}

/// Starts a node, and returns its services and background tasks. Not generic, so that the node is
/// compiled once.
fn start(
    config: &NodeConfig,
    around: Environment,
    connect: Box<dyn FnOnce(Addresses) -> DynTransport + '_>,
    hold: &dyn Fn(BoxFuture<'static, ()>) -> BoxFuture<'static, ()>,
    stop_reason: &StopReason,
) -> Result<(Arc<Services>, JoinSet<()>), Error> {
    config.validate()?;

    // Load what the previous start has saved.
    let (store, observers) = open_store(config, &around)?;
    // Find out whether the disk may lack writes or votes: after a power loss, or because the
    // directory is a copy. `moved` is `Some` for a copy from after a clean stop.
    power_loss::check(&store, config.durability)?;
    let moved = match around.directory_identity {
        Some(identity) => copied_directory::check(&store, identity)?,
        None => None,
    };
    let me = NodeId(store.options().node);
    let seeds = Arc::new(Seeds::new(around.resolver.clone()));
    let address = &around.address;
    let bootstrap = Bootstrap::new(config, me, address, Arc::clone(&seeds), around.random_seed)?;
    let saved = load_membership(&store, me, &bootstrap)?;
    let liveness = saved_state::load_liveness(&store)?;
    let ticket = restart_ticket::load(&store)?;
    // The *place* is the weight and zone that this node requests.
    let place = Place::at_start(config, &store, &saved)?;

    // Build the view of the cluster from that.
    let gossip = start_gossip(
        config,
        &store,
        &saved,
        place.requested.clone(),
        liveness.map_or(0, |record| record.heartbeats),
        &around.address,
        around.random_seed,
    )?;
    let partitions = saved
        .ring_state
        .as_ref()
        .map_or(0, |ring_state| ring_state.partitions);
    let cluster = Arc::new(ViewPublisher::new(
        me,
        config.quorums(),
        gossip.clone(),
        saved.mark,
        saved.nodes.keys().copied().collect(),
        saved_state::load_refill(&store, partitions)?,
    )?);

    // Wire the parts together.
    let transport = Arc::new(connect(Addresses {
        gossip: gossip.clone(),
        saved: Arc::new(saved.addresses()),
    }));
    let (streaming, progress) = watch::channel(None);
    let loaded = Loaded {
        store,
        observers,
        cluster,
        bootstrap,
        seeds,
        saved: &saved,
        liveness,
    };
    let service = Arc::new(assemble(config, loaded, around, transport, progress)?);
    // In *quarantine*, a member serves no requests until the others have checked that its disk is
    // not outdated.
    quarantine::begin(&service.health.quarantine)?;
    engine_restart::report_loss(&service.core);
    place.report(&service.core.problems);

    // From here on the node talks to others.
    let events = gossip.events();
    let running = tasks::spawn(
        hold,
        &service,
        saved,
        LastStop { ticket, moved },
        streaming,
        events,
        stop_reason,
    );
    Ok((service, running))
}
