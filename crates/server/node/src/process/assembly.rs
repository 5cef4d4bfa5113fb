//! Builds the parts of a node in the order of their dependencies, and hands each one the parts that
//! it uses.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{Coordinator, PauseDetector, Replica};
use dynamokv_handoff::repair::{Hints, Repair};
use dynamokv_ring::NodeId;
use dynamokv_storage::ObjectStore;
use tokio::sync::watch;

use crate::base::Base;
use crate::base::keyspaces::Keyspaces;
use crate::base::saved_state::{LivenessRecord, SavedMembership};
use crate::base::transport::DynTransport;
use crate::base::view::ViewPublisher;
use crate::cluster::settings::Metadata;
use crate::local::blocking::{Blocking, worker_threads};
use crate::local::clock::Clock;
use crate::local::prefetch::Prefetcher;
use crate::local::problems::Problems;
use crate::membership::auto_removal::AutoRemoval;
use crate::membership::bootstrap::Bootstrap;
use crate::membership::rebalance::StreamInStatus;
use crate::membership::seeds::Seeds;
use crate::recovery::quarantine::Quarantine;
use crate::registers::Registers;
use crate::repair::host::RepairHost;
use crate::repair::observers::Observers;
use crate::repair::tombstone_gc::TombstoneGc;
use crate::requests::Gate;
use crate::requests::data_path::DataPath;
use crate::services::grpc::Services;
use crate::services::grpc::cursors::Cursors;
use crate::services::health::HealthChecks;
use crate::{Environment, Error, NodeConfig};

/// What a node has loaded from its disk, or derived from that.
pub(super) struct Loaded<'a> {
    pub(super) store: Arc<ObjectStore>,
    pub(super) observers: Observers,
    pub(super) cluster: Arc<ViewPublisher>,
    pub(super) bootstrap: Bootstrap,
    pub(super) seeds: Arc<Seeds>,
    pub(super) saved: &'a SavedMembership,
    pub(super) liveness: Option<LivenessRecord>,
}

/// Builds all parts, and returns the services that hold them. It starts no background worker.
pub(super) fn assemble(
    config: &NodeConfig,
    loaded: Loaded<'_>,
    around: Environment,
    transport: Arc<DynTransport>,
    streaming: watch::Receiver<Option<StreamInStatus>>,
) -> Result<Services, Error> {
    let Loaded {
        store,
        observers,
        cluster,
        bootstrap,
        seeds,
        saved,
        liveness,
    } = loaded;
    let Observers {
        keyspaces,
        trees,
        quotas,
        due_queue,
        subscribers,
    } = observers;
    // From now on, a thread hands its other tasks away before the engine makes it wait for the
    // disk.
    crate::local::blocking::hook_storage();

    // This node as a replica, and as the coordinator of requests.
    let clock = Clock::new(config, around.wall_clock, cluster.gossip().clone());
    let of_hints = clock.clone();
    let hints = Hints::open(Arc::clone(&store), config.hint_bounds())?;
    let hints = Arc::new(hints.with_clock(move || of_hints.confirmed_ms()));
    let replica = Arc::new(Replica::new(
        Arc::clone(&store),
        Arc::clone(&cluster),
        Arc::clone(&hints),
    ));
    let settings = dynamokv_coordinator::Config {
        timeout: Duration::from_millis(config.timeout_ms),
        slow_after: Duration::from_millis(config.slow_ms),
        in_flight_max: NonZeroUsize::new(config.in_flight_max).unwrap_or(NonZeroUsize::MIN),
        idempotency_window: config.idempotency_window(),
        idempotency_records_max: config.idempotency_records_max(),
        ..dynamokv_coordinator::Config::default()
    };
    let pauses = Arc::new(PauseDetector::default());
    let coordinator = Coordinator::with_pause_detector(
        settings,
        Arc::clone(&cluster),
        Arc::clone(&transport),
        Arc::clone(&replica),
        clock.hand(|time| time.now_ms),
        Some(Arc::clone(&pauses)),
    );
    // `hand` makes a clock that shows one part of the time estimate. A TTL counts from the upper
    // bound, so that no value expires early.
    coordinator.set_ttl_clock(clock.hand(|time| time.latest_ms));
    coordinator.set_zone_quorums(Arc::<Keyspaces>::clone(&keyspaces));

    // What the higher parts share.
    let problems = Problems::new(config.gossip_interval()).with_names(cluster.node_names());
    let problems = problems.addressed_to(config.audience());
    let blocking = Blocking::new(store.options().sync_mode);
    let read_threads = config.read_threads(worker_threads());
    let base = Arc::new(Base {
        me: NodeId(store.options().node),
        config: config.clone(),
        prefetcher: Prefetcher::new(Arc::clone(&store), blocking.clone(), read_threads),
        blocking,
        store,
        cluster,
        keyspaces,
        clock,
        transport,
        coordinator: coordinator.clone(),
        subscribers,
        problems: Arc::new(problems),
        slow_operation: tokio::sync::Mutex::default(),
    });
    let metadata = Arc::new(Metadata::open(&base, quotas)?);
    // From here on, `base()` and its like return a clone of the `Arc`.
    let base = || Arc::clone(&base);
    let metadata = || Arc::clone(&metadata);
    let registers = Arc::new(Registers::open(base(), metadata(), Arc::clone(&pauses))?);
    let hints = || Arc::clone(&hints);
    let registers = || Arc::clone(&registers);

    // Repair.
    let workers = Arc::default();
    let host = Arc::new(RepairHost {
        base: base(),
        workers: Arc::clone(&workers),
    });
    let repair = Repair::new(config.repair(), coordinator, trees, host)?;
    let tombstone_gc = TombstoneGc {
        base: base(),
        hints: hints(),
        pauses: Arc::clone(&pauses),
        due_queue,
        delays: Arc::default(),
    };

    // Recovery and health.
    let quarantine = Quarantine::new(base(), metadata(), registers(), saved, liveness);
    let refusals = Arc::default();
    let health = HealthChecks {
        base: base(),
        bootstrap: Arc::new(bootstrap),
        seeds,
        auto_removal: AutoRemoval::new(config, saved.member),
        quarantine: Arc::new(quarantine),
        metadata: metadata(),
        registers: registers(),
        hints: hints(),
        delays: Arc::clone(&tombstone_gc.delays),
        guard: Default::default(),
        memory: Default::default(),
        refusals: Arc::clone(&refusals),
        probe: Default::default(),
        growth: Default::default(),
        has_lost_keys: Default::default(),
        has_counted: Default::default(),
    };

    // The path of requests, and the services above it.
    let core = Arc::new(DataPath {
        base: base(),
        metadata: metadata(),
        registers: registers(),
        replica,
        pauses,
        self_test: Default::default(),
        type_samples: Default::default(),
        key_locks: Default::default(),
        open_batches: Default::default(),
        key_sums: Default::default(),
    });
    Ok(Services {
        gate: Arc::new(Gate::new(Arc::clone(&core), refusals)),
        cursors: Cursors::new(core.me, core.store.generation()).into(),
        core,
        hints: hints(),
        repair,
        tombstone_gc,
        health,
        activity: Default::default(),
        tickets: Default::default(),
        expired: 0.into(),
        workers,
        address: around.address,
        streaming,
        topology: Default::default(),
    })
}
