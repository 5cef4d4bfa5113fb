//! Nodes of the test kit, on pipes without a latency, whose calls can have faults.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::{
    Failure, Get, KeyspaceSettings, Operation, Request, Store, Trusted, Values, Write,
};
use dynamokv::coordinator::WriteOptions;
use dynamokv::register::Action;
use dynamokv::ring::NodeId;
use dynamokv::rpc::Connector;
use dynamokv::rpc::pb::{SettingsRequest, SettingsResponse};
use dynamokv::storage::{Engine, Family, FaultEngine, MemoryEngine, ObjectKey};
use dynamokv::{AdminError, EngineKind, Parts};
use dynamokv_testkit::{Pipes, Redis, TestNode, loopback, setting_changes};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::faulty_peers::FaultyPeers;

/// A running node, whose services the tests call directly.
pub(crate) struct Node(pub(crate) TestNode);

impl Deref for Node {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        self.0.parts()
    }
}

pub(crate) const SYNC_EVERY: Duration = Duration::from_millis(1);

/// The settings of a cluster, the faults of its calls, and a record of some calls.
#[derive(Clone, Default)]
pub(crate) struct Network {
    pipes: Pipes,
    pub(crate) has_sites: bool,
    has_majorities: bool,
    has_default_times: bool,
    requires_catch_up: bool,
    partitions: Option<u32>,
    /// Nodes that cannot catch up with registers, because their surveys fail.
    pub(crate) failing_scans: Arc<Mutex<BTreeSet<NodeId>>>,
    /// Calls from the first node to the second get no answer.
    pub(crate) mute_links: Arc<Mutex<BTreeSet<(NodeId, NodeId)>>>,
    /// The round trip of requests between the sites, if it is not [`ROUND_TRIP`].
    pub(crate) round_trip: Arc<Mutex<Option<Duration>>>,
    /// The terms of the last write that a node has forwarded.
    pub(crate) forwarded_write_options: Arc<Mutex<WriteOptions>>,
    /// Nodes that reach only each other.
    pub(crate) apart: Arc<Mutex<BTreeSet<NodeId>>>,
    /// Forwarded commands wait in the queues of their owners until their time is over.
    pub(crate) has_long_queues: Arc<AtomicBool>,
    /// All calls but gossip fail.
    pub(crate) broken: Arc<AtomicBool>,
    /// Hints are not delivered.
    pub(crate) keeps_hints: Arc<AtomicBool>,
    /// Transfers of partitions fail, so that a membership change stays open.
    pub(crate) stalls_transfers: Arc<AtomicBool>,
    /// How long the answers of a node to scans, to prepares and about the catalog take.
    pub(crate) delays: Arc<Mutex<BTreeMap<NodeId, Duration>>>,
    /// How long the answers of a node to reads of a key take.
    pub(crate) read_delays: Arc<Mutex<BTreeMap<NodeId, Duration>>>,
    /// Nodes refuse subscriptions, as those of earlier releases do.
    pub(crate) lacks_subscriptions: Arc<AtomicBool>,
    /// Nodes refuse offers of hashes, as those of earlier releases do.
    pub(crate) lacks_offers: Arc<AtomicBool>,
    /// Nodes refuse to sum elements, as those of earlier releases do.
    pub(crate) lacks_sums: Arc<AtomicBool>,
    /// Nodes that answer everything but transfers and anti-entropy.
    pub(crate) mute_sources: Arc<Mutex<BTreeSet<NodeId>>>,
    /// The bytes of objects and offers that transfers, hints and repairs carry between sites.
    pub(crate) far_bytes: Arc<AtomicUsize>,
    /// The number of reads of a key at other nodes.
    pub(crate) reads: Arc<AtomicUsize>,
    /// The bytes of the answers of other nodes about the ranges that clients read or count.
    pub(crate) range_bytes: Arc<AtomicUsize>,
    /// The number of reads of a register in lists to other nodes.
    pub(crate) listed_reads: Arc<AtomicUsize>,
    /// The bytes of the messages of anti-entropy between sites.
    pub(crate) repair_bytes: Arc<AtomicUsize>,
    /// The number of calls with one prepare or more.
    pub(crate) prepare_calls: Arc<AtomicUsize>,
    /// What owners of registers were asked.
    pub(crate) actions: Arc<Mutex<Vec<Action>>>,
    /// The disks of the nodes, if they have [majorities](Self::with_majorities).
    pub(crate) disks: Arc<Mutex<Vec<FaultEngine>>>,
}

/// The round trip between two sites.
pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(80);

pub(crate) fn site_of(node: NodeId) -> &'static str {
    ["east", "west"][node.0 as usize % 2]
}

impl Network {
    /// Each node is in the zone of its site. Reads and writes of the other site take a round trip.
    pub(crate) fn of_two_sites() -> Self {
        Self {
            has_sites: true,
            ..Self::default()
        }
    }

    /// Replicas compare so many partitions, at the default times.
    pub(crate) fn with_anti_entropy(self, partitions: u32) -> Self {
        Self {
            has_default_times: true,
            partitions: Some(partitions),
            ..self
        }
    }

    /// Connects to the Redis port of a node, which has a site or majorities.
    pub(crate) async fn redis(&self, node: &Node) -> Redis {
        let address = node.0.running().redis_address().unwrap();
        Redis::over(Box::new(self.pipes.connect(address).await.unwrap()))
    }

    /// R and W are majorities, and writes wait for a sync.
    pub(crate) fn with_majorities() -> Self {
        Self {
            has_majorities: true,
            ..Self::default()
        }
    }

    /// As [`Self::with_majorities`], and only proven voters count.
    pub(crate) fn with_required_catch_up() -> Self {
        Self {
            requires_catch_up: true,
            ..Self::with_majorities()
        }
    }

    /// Tombstones, hints and anti-entropy have the times of the default settings.
    pub(crate) fn with_default_times() -> Self {
        Self {
            has_default_times: true,
            ..Self::default()
        }
    }
}

/// Starts node `id`. The first one creates a cluster with this number of replicas, the others
/// join it.
pub(crate) async fn start(id: u64, replicas: usize, network: &Network) -> Node {
    let mut config = loopback("", (id > 1).then_some("node:1"));
    config.listen = format!("node:{id}");
    config.id = Some(NodeId(id).to_string());
    config.engine = EngineKind::Memory;
    if network.has_sites {
        config.zone = site_of(NodeId(id)).to_owned();
    }
    if network.has_sites || network.has_majorities {
        config.redis_listen = Some(format!("127.0.0.1:{}", 6_379 + id));
    }
    config.partitions = network.partitions.unwrap_or(8);
    config.replicas = replicas;
    config.require_catch_up = network.requires_catch_up;
    let engine: Arc<dyn Engine> = if network.has_majorities {
        config.partitions = 64;
        let disk = FaultEngine::new(Family::CLUSTER);
        network.disks.lock().push(disk.clone());
        Arc::new(disk)
    } else {
        config.read_quorum = 1;
        config.write_quorum = 1;
        Arc::new(MemoryEngine::new(Family::CLUSTER))
    };
    if !network.has_default_times {
        // Tombstones can be deleted within the test.
        config.tombstone_grace_s = 12;
        config.hint_age_max_s = 6;
        config.tombstone_interval_ms = 500;
        // The test checks whether hints arrive before the owners compare their replicas.
        config.exchange_interval_ms = 60_000;
    }

    let network = network.clone();
    let mut node = TestNode::new(config, Some(engine)).started_by(move |node| {
        let pipes = network.pipes.clone();
        let network = network.clone();
        let faulty = move |peers| FaultyPeers {
            peers,
            sender: NodeId(id),
            network,
        };
        node.random_seed(id).wrap_peers(faulty).start_on(pipes)
    });
    node.sync_every(SYNC_EVERY);
    node.restart().await.unwrap();
    Node(node)
}

pub(crate) async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let held = timeout(Duration::from_secs(120), async {
        let began = Instant::now();
        while !holds().await {
            sleep(Duration::from_millis(100).max(began.elapsed() / 16)).await;
        }
    });
    held.await.unwrap();
}

/// Starts the members of a cluster with this number of replicas.
pub(crate) async fn members<const COUNT: usize>(
    replicas: usize,
    network: &Network,
) -> [Node; COUNT] {
    let mut nodes = Vec::new();
    for id in 1..=COUNT as u64 {
        nodes.push(start(id, replicas, network).await);
    }
    until(async || nodes.iter().all(|node| node.0.sees_members(COUNT))).await;
    nodes.try_into().ok().unwrap()
}

/// As [`members`], in a cluster that still serves any name, as after an upgrade.
pub(crate) async fn upgraded_members<const COUNT: usize>(
    replicas: usize,
    network: &Network,
) -> [Node; COUNT] {
    let mut nodes: [Node; COUNT] = members(replicas, network).await;
    dynamokv_testkit::from_earlier_release(nodes.iter_mut().map(|node| &mut node.0)).await;
    until(async || nodes.iter().all(|node| node.0.sees_members(COUNT))).await;
    nodes
}

/// Returns a request for a key or an item.
pub(crate) fn request_for(key: &ObjectKey, operation: impl Into<Operation>) -> Request {
    let mut request = Request::new(key.keyspace().as_str(), key.key().clone(), operation);
    request.sort = key.sort().cloned();
    request
}

/// Reads through a node.
pub(crate) async fn get(through: &Node, key: &ObjectKey) -> Result<Values, Failure> {
    let request = request_for(key, Get::default());
    through.service().send(&Trusted, request).await
}

/// Writes a value through a node, and replaces none.
pub(crate) async fn put(through: &Node, key: &ObjectKey, value: &str) -> Values {
    let request = request_for(key, Write::put(value.to_owned()));
    through.service().send(&Trusted, request).await.unwrap()
}

/// Deletes the values that the context covers.
pub(crate) async fn delete(through: &Node, key: &ObjectKey, context: Bytes) {
    let mut delete = Write::default();
    delete.context = context;
    let request = request_for(key, delete);
    let _: Values = through.service().send(&Trusted, request).await.unwrap();
}

/// Gives an order for a keyspace.
pub(crate) async fn order(
    through: &Node,
    name: &str,
    value: &str,
) -> Result<SettingsResponse, AdminError> {
    let request = setting_changes(&[(&KeyspaceSettings::name_of(name), Some(value))]);
    through.service().change_settings(request).await
}

/// Returns the settings that a node has of a keyspace.
pub(crate) async fn keyspace(node: &Node, name: &str) -> Option<String> {
    let all = node
        .service()
        .settings(SettingsRequest::default())
        .await
        .unwrap()
        .settings;
    let found = all
        .into_iter()
        .find(|setting| setting.name == KeyspaceSettings::name_of(name));
    found.map(|setting| setting.value)
}

/// Gives a keyspace its settings on all nodes.
pub(crate) async fn set_keyspace(nodes: &[Node], name: &str, value: &str) {
    order(&nodes[0], name, value).await.unwrap();
    for node in nodes {
        assert_eq!(keyspace(node, name).await.unwrap(), value);
    }
}
