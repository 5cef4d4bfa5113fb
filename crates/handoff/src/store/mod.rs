#![cfg_attr(feature = "serde", doc = include_str!("README.md"))]
#![cfg_attr(
    not(feature = "serde"),
    doc = "A whole replicated store over any transport."
)]

mod cluster_rings;
mod config;
mod duties;
mod error;
#[cfg(feature = "serde")]
mod merging;
#[cfg(feature = "serde")]
mod over_bytes;
mod ring_state;
mod routing;
mod saved;
mod values;

use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use dynamokv_coordinator::{Coordinator, Membership, Replica, ReplicaTransport, View};
use dynamokv_gossip::{
    ChangeConfig, ChangeDriver, Founding, Gossip, GossipHandle, GossipTransport, LocalNode,
    RingState, SavedRing,
};
use dynamokv_ring::{Member, NodeId};
use dynamokv_storage::{Engine, ObjectStore, StoreOptions};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use self::duties::Duties;
use self::routing::majority;
use crate::HintBounds;
use crate::repair::{self, Hints, Repair, Trees};

pub use self::cluster_rings::ClusterRings;
pub use self::config::Config;
pub use self::error::Error;
#[cfg(feature = "serde")]
pub use self::over_bytes::{ByteTransport, OverBytes, Responder};
pub use self::ring_state::{decode_ring_state, encode_ring_state};
pub use self::routing::Routing;
pub use self::values::Versions;
pub use dynamokv_coordinator::replication::Merge;
pub use dynamokv_gossip::{Departure, MemberState};

const GOSSIP_INTERVAL: Duration = Duration::from_millis(200);

/// All calls of a store to other nodes. `Peers` of `dynamokv-rpc` makes them by gRPC, and
/// `OverBytes` by any transport that carries bytes.
pub trait Transport: ReplicaTransport + repair::Transport + GossipTransport {}

impl<T: ReplicaTransport + repair::Transport + GossipTransport> Transport for T {}

/// One running node. Dropping it stops it as a crash would, which loses no acknowledged write. Its
/// engine stays open until its tasks have ended, and your server has dropped its parts.
pub struct Store<T> {
    coordinator: Coordinator<Routing, T, Hints>,
    gossip: GossipHandle,
    changes: Arc<ChangeDriver<Duties>>,
    _tasks: JoinSet<()>,
}

impl<T: Transport> Store<T> {
    /// Starts a node on the current tokio runtime. On an empty engine it is a new node, which joins
    /// the cluster. Otherwise it continues where it stopped, also in the middle of a change.
    ///
    /// Open the engine with `Family::CLUSTER`. `connect` makes the transport from the gossip, which
    /// knows the addresses of the nodes. Your program must then answer the other nodes.
    ///
    /// # Errors
    /// A setting is invalid, or the engine fails or has the data of a cluster with another name.
    pub fn start(
        config: Config,
        engine: Arc<dyn Engine>,
        connect: impl FnOnce(GossipHandle) -> T,
    ) -> Result<Self, Error> {
        let trees = Trees::default();
        let objects = open(engine, trees.clone())?;
        let hints = Arc::new(Hints::open(objects.clone(), HintBounds::default())?);
        let saved = saved::load(&objects)?;
        check(&config, saved.as_ref())?;

        // Build each part on those before it.
        // The saved members serve as seeds too, since the configured ones may have left.
        let members = saved.iter().flat_map(|ring| ring.addresses.values());
        let seeds = config.seeds.iter().chain(members).cloned().collect();
        let gossip = new_gossip(&config, &objects, seeds)?;
        let routing = Arc::new(Routing::new(gossip.clone())?);
        let transport = Arc::new(connect(gossip.clone()));

        let replica = Arc::new(Replica::new(objects.clone(), routing.clone(), hints));
        let clock = Arc::new(now_ms);
        let requests = dynamokv_coordinator::Config::default();
        let coordinator =
            Coordinator::new(requests, routing.clone(), transport.clone(), replica, clock);
        let repair = Repair::new(
            Default::default(),
            coordinator.clone(),
            trees,
            routing.clone(),
        )?;

        let duties = Duties {
            objects,
            routing: routing.clone(),
            drain: coordinator.drain(),
            repair: repair.clone(),
        };
        let changes = change_config(config);
        let changes = Arc::new(ChangeDriver::resume(
            gossip.clone(),
            duties,
            changes,
            saved,
        )?);

        let mut tasks = JoinSet::new();
        tasks.spawn(dynamokv_gossip::run(gossip.clone(), transport));
        tasks.spawn(routing.follow_liveness());
        tasks.spawn(take_part(changes.clone(), repair));
        Ok(Self {
            coordinator,
            gossip,
            changes,
            _tasks: tasks,
        })
    }

    /// Completes when this node is a member, and enough members are live for a quorum.
    ///
    /// # Errors
    /// [`Error::Waiting`] after `limit`, with what the node waits for; or [`Error::Departed`].
    pub async fn ready(&self, limit: Duration) -> Result<(), Error> {
        let is_ready = |view: &View| {
            let live = view.live.iter().filter(|id| view.current.contains(**id));
            let quorum = majority(view.current.replication_factor());
            view.current.contains(view.me) && live.count() >= quorum.get()
        };

        tokio::select! {
            biased;
            departure = self.departed() => Err(Error::Departed(departure)),
            ready = timeout(limit, self.coordinator.membership().until(is_ready)) => {
                ready.map_err(|_| self.waiting())
            }
        }
    }

    /// Takes this node out of the cluster. Completes when the members have all its data, so that
    /// you can stop it and delete its engine.
    ///
    /// # Errors
    /// [`Error::Change`] if fewer members than a quorum would stay. After [`Error::Waiting`] the
    /// leave goes on, also after a restart. [`Error::Departed`] if the node was removed meanwhile.
    pub async fn leave(&self, limit: Duration) -> Result<(), Error> {
        self.changes.leave().await?;
        match timeout(limit, self.departed()).await {
            Ok(Departure::Left) => Ok(()),
            Ok(departure) => Err(Error::Departed(departure)),
            Err(_) => Err(self.waiting()),
        }
    }

    fn waiting(&self) -> Error {
        let obstacle = self.changes.obstacle();
        Error::Waiting(match self.coordinator.membership().trouble() {
            Some(trouble) => format!("{obstacle}. {trouble}"),
            None => obstacle,
        })
    }

    /// Declares another node dead, which cannot be undone. It leaves [`members`](Self::members)
    /// when its keys have new copies. The call waits for up to 10 s until the node counts as down,
    /// and until this one has run for 10 s.
    ///
    /// # Errors
    /// [`Error::Change`] if the node is live or unknown, or too few members would remain: more than
    /// half must, or the half with the lowest id.
    pub async fn remove(&self, id: NodeId) -> Result<(), Error> {
        Ok(self.changes.remove(id).await?)
    }

    /// Lists the members, and the nodes that ask to join.
    pub fn members(&self) -> Vec<MemberState> {
        self.changes.members()
    }

    /// Completes when this node has left or was removed. It serves nothing from then on, so end it.
    pub async fn departed(&self) -> Departure {
        self.changes.departed().await
    }

    /// The cluster as this node sees it: its own id, the rings, and the live nodes.
    pub fn view(&self) -> Arc<View> {
        self.coordinator.membership().view()
    }

    /// The coordinator, for requests with options of your own. Its replica has this node's copies
    /// and hints.
    pub fn coordinator(&self) -> &Coordinator<Routing, T, Hints> {
        &self.coordinator
    }

    /// The gossip, which also spreads key-values of your own.
    pub fn gossip(&self) -> &GossipHandle {
        &self.gossip
    }

    /// The repair, which answers that of other nodes.
    pub fn repair(&self) -> &Arc<Repair> {
        &self.changes.host().repair
    }
}

/// Repairs and follows changes, until this node is out of the cluster.
async fn take_part(changes: Arc<ChangeDriver<Duties>>, repair: Arc<Repair>) {
    tokio::select! {
        biased;
        _ = changes.run() => {}
        () = repair.run() => {}
    }

    // The program's server may go on while this node's copies grow stale, so all requests are
    // refused from now on.
    if let Err(error) = changes.host().routing.route_by(None, None) {
        tracing::error!(%error, "a node outside its cluster still answers");
    }
}

/// Opens the store, which tells `trees` of each write.
fn open(engine: Arc<dyn Engine>, trees: Trees) -> Result<Arc<ObjectStore>, Error> {
    // The id belongs to the data. So an emptied disk is a new node, which neither answers for the
    // lost keys nor gives a new write the version of an old one.
    let id = ObjectStore::owner(engine.as_ref())?.unwrap_or_else(random);
    let objects = ObjectStore::open_observed(engine, StoreOptions::new(id, random()), trees)?;

    // *Marks* let a write replace one that it has not seen. With them, a forwarded write can be
    // retried at a second owner and still be one value.
    objects.begin_marks()?;
    Ok(objects)
}

fn new_gossip(
    config: &Config,
    objects: &ObjectStore,
    seeds: Vec<String>,
) -> Result<GossipHandle, Error> {
    // The store counts its openings, by which the others tell this start from earlier ones.
    let id = NodeId(objects.options().node);
    let local = LocalNode::new(id, objects.generation(), &config.address);

    let settings = dynamokv_gossip::Config::new(&config.cluster).with_interval(GOSSIP_INTERVAL);
    let gossip = Gossip::new(settings, local, seeds, random(), Instant::now().into_std())?;
    Ok(GossipHandle::new(gossip))
}

/// Refuses wrong settings now, and not when the seeds have answered.
fn check(config: &Config, saved: Option<&SavedRing>) -> Result<(), Error> {
    // The ring state is built only to validate the name and the numbers.
    let anybody = Member::new(NodeId(1));
    RingState::bootstrap(
        1,
        &config.cluster,
        config.partitions,
        config.replicas,
        anybody,
    )?;

    let may_found = config.bootstrap && config.replaces.is_none();
    let has_other_seed = config.seeds.iter().any(|seed| *seed != config.address);
    match saved.map(|ring| &ring.ring_state.cluster_name) {
        Some(name) if *name != config.cluster => Err(Error::OtherCluster(name.clone())),
        // With one copy of each key, a single node is a whole cluster.
        None if may_found && !has_other_seed && config.replicas > 1 => Err(Error::NoOtherSeed),
        _ => Ok(()),
    }
}

fn change_config(config: Config) -> ChangeConfig {
    let founding = Founding {
        cluster_id: random(),
        partitions: config.partitions,
        replicas: config.replicas,
    };
    ChangeConfig {
        seeds: config.seeds,
        founding: config.bootstrap.then_some(founding),
        replaces: config.replaces,
    }
}

// This module is the edge of a program, so it reads the clock and the randomness that the parts
// take.

#[allow(clippy::disallowed_methods)]
fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

/// Returns a number that differs between calls and processes, and is not 0.
#[allow(clippy::disallowed_methods, clippy::disallowed_types)]
fn random() -> u64 {
    std::hash::RandomState::new().hash_one(()).max(1)
}
