//! The node of a small Dynamo. Seven modules use the crate of their name, and [`Node::start`] joins
//! them. `docs/guides/embedding.md` shows how to copy and run it, and lists its limits.
//!
//! To follow a request, read `vclock.rs`, `coordinator.rs`, `ring.rs` and `storage.rs`. To follow a
//! join or a failure, read `gossip.rs`, `members.rs` and `handoff.rs`. An empty engine gets a new
//! node id, so that its writes cannot be mistaken for those of a lost disk.
//!
//! To do without gRPC, replace `Peers` in `rpc.rs` with a type that implements `ReplicaTransport`,
//! `RepairTransport` and `GossipTransport`. On the receiving side, pass each request to
//! `ReplicaService`.

mod coordinator; // Reads and writes by quorums.
mod gossip; // Finds the other nodes, and agrees with them on who is a member.
mod handoff; // Moves data to its owners, and keeps their copies equal.
mod members; // Lets an operator list the nodes, and remove dead ones.
mod ring; // Says which nodes own a key.
mod rpc; // Connects the nodes.
mod storage; // Keeps what must survive a restart.
mod vclock; // Keeps concurrent writes apart.

use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dynamokv_coordinator::{Membership, View};
use dynamokv_gossip::GossipHandle;
use dynamokv_handoff::repair::{self, Hints, Repair, Trees};
use dynamokv_handoff::{HintBounds, HintLog};
use dynamokv_rpc::{Peers, RunningServer};
use dynamokv_storage::{Engine, ObjectStore};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::coordinator::Coordinator;
use crate::handoff::RepairHost;
use crate::ring::Routing;
use crate::storage::Saved;

pub use crate::members::Member;
pub use crate::rpc::{Tcp, Transport};
pub use crate::vclock::Versions;

/// Nodes refuse peers with another cluster name.
const CLUSTER: &str = "compose";
/// Q: the number of partitions, which is fixed when the cluster is created.
const PARTITIONS: u32 = 64;
/// N: the number of copies of a key.
const REPLICAS: usize = 3;
/// R and W: a majority of the copies.
const QUORUM: NonZeroUsize = NonZeroUsize::new(REPLICAS / 2 + 1).unwrap();
/// Interval of gossip and of the workers.
const TICK: Duration = Duration::from_millis(200);
/// Interval at which a node that is not ready says why.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

const REMOVED: &str = "the cluster has gone on without this node; start it on an empty disk";

/// A result with the error of any of the crates.
pub type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// Where a node listens, and how it finds its cluster.
pub struct Settings {
    /// The `host:port` to listen at, which the other nodes must be able to reach.
    pub listen: String,
    /// Addresses of nodes, which may include `listen`. To join, one that answers is enough.
    pub seeds: Vec<String>,
    /// Whether this node creates the cluster, once all seeds have answered that they know none.
    /// Only one node may.
    pub bootstrap: bool,
}

/// A running node. Dropping it stops it as a crash would, which loses no acknowledged write.
/// Its folder stays locked until its tasks have ended.
pub struct Node {
    parts: Arc<Parts>,
    address: String,
    started: Instant,
    _running: JoinSet<()>,
}

/// What the requests and the workers of a node share.
struct Parts {
    store: Arc<ObjectStore>,
    hints: Arc<Hints>,
    gossip: GossipHandle,
    routing: Arc<Routing>,
    peers: Arc<Peers>,
    coordinator: Coordinator,
    repair: Arc<Repair>,
    is_removed: watch::Sender<bool>,
}

impl Node {
    /// Starts a node. On an empty engine it is a new node, which joins the cluster. Otherwise it
    /// continues where it stopped, also in the middle of a change of the members.
    pub async fn start(
        mut settings: Settings,
        engine: Arc<dyn Engine>,
        transport: &impl Transport,
    ) -> Result<Self> {
        let (listener, address) = transport.listen(&settings.listen).await?;

        // Gossip knows only the resolved address, and would wait for this node's name to answer.
        settings.seeds.retain(|seed| *seed != settings.listen);

        // Load what the disk has.
        let trees = Trees::default();
        let store = storage::open(engine, trees.clone())?;
        let hints = Arc::new(Hints::open(store.clone(), HintBounds::default())?);
        let saved = Saved::load(&store)?;

        // Build each part on those before it.
        let gossip = gossip::new(&store, &address, &settings.seeds)?;
        let routing = Arc::new(Routing::new(gossip.clone())?);
        let peers = Arc::new(transport.peers(Arc::new(gossip.clone())));
        let coordinator = coordinator::new(&store, &hints, &routing, &peers);
        let host = Arc::new(RepairHost {
            routing: routing.clone(),
            gossip: gossip.clone(),
        });
        let repair = Repair::new(repair::Config::default(), coordinator.clone(), trees, host)?;
        let parts = Arc::new(Parts {
            store,
            hints,
            gossip,
            routing,
            peers,
            coordinator,
            repair,
            is_removed: watch::Sender::new(false),
        });

        // Take this node's place in the cluster before any peer is answered.
        if let Some(saved) = &saved {
            gossip::resume(&parts, saved).await?;
        }

        let server = rpc::serve(&parts, listener);
        let mut running = JoinSet::new();
        running.spawn(run(parts.clone(), server, settings, saved));
        Ok(Self {
            parts,
            address,
            started: now(),
            _running: running,
        })
    }

    /// Completes when this node is a member, and enough members are live for a quorum. Fails if
    /// the node was removed.
    pub async fn ready(&self) -> Result<()> {
        let is_ready = |view: &View| {
            let live = view.live.iter().filter(|id| view.current.contains(**id));
            view.current.contains(view.me) && live.count() >= QUORUM.get()
        };

        loop {
            tokio::select! {
                biased;
                () = self.removed() => return Err(REMOVED.into()),
                () = self.parts.routing.until(is_ready) => return Ok(()),
                () = sleep(REPORT_INTERVAL) => eprintln!("not ready: {}", self.obstacle()),
            }
        }
    }

    /// The address at which the other nodes reach this one.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The cluster as this node sees it: its own id, the rings, and the live nodes.
    pub fn view(&self) -> Arc<View> {
        self.parts.routing.view()
    }

    /// The copies on this node.
    pub fn store(&self) -> &ObjectStore {
        &self.parts.store
    }

    /// The hints that this node holds for others.
    pub fn hints(&self) -> &HintLog {
        &self.parts.hints
    }
}

/// Keeps the server and the workers running until this node is removed.
async fn run(parts: Arc<Parts>, _server: RunningServer, settings: Settings, saved: Option<Saved>) {
    let mut workers = JoinSet::new();
    workers.spawn(gossip::exchange(parts.clone()));
    workers.spawn(ring::follow_liveness(parts.routing.clone()));
    workers.spawn(parts.repair.clone().run());

    gossip::follow_changes(&parts, &settings, saved).await;
}

/// Reads tokio's clock, which a test can pause. The state machines read none themselves.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Returns a number that differs between calls and processes, and is not 0.
fn random() -> u64 {
    RandomState::new().hash_one(()).max(1)
}
