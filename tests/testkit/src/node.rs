//! A node of a test, which keeps its disk and address over restarts.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dynamokv::storage::{Batch, Engine, Family, MemoryEngine, ObjectKey};
use dynamokv::testing::{NodeOnPipes, World};
use dynamokv::{EngineKind, Error, Node, NodeBuilder, NodeConfig, Parts};
use tokio::sync::watch;

use crate::clock::wall_clock;
use crate::port::{self, Port};
use crate::running::RunningNode;
use crate::syncs::Syncs;
use crate::{Client, TIMEOUT, make_patient, patient_clock};

const SYNC_EVERY: Duration = Duration::from_millis(2);

type Starting = Pin<Box<dyn Future<Output = Result<Node, Error>> + Send>>;

/// A node, running or stopped, with its disk.
pub struct TestNode {
    /// The settings of its next start.
    pub config: NodeConfig,
    /// The number of its threads, in real time.
    pub threads: usize,
    /// How far its wall clock is ahead when it starts.
    pub ahead: Duration,
    /// In milliseconds, while the node runs.
    ahead_ms: Arc<AtomicU64>,
    /// `None` if the node opens the engine of its settings.
    disk: Option<Arc<dyn Engine>>,
    own_start: Option<Box<dyn Fn(NodeBuilder) -> Starting + Send + Sync>>,
    sync_every: watch::Sender<Duration>,
    /// Those of the running node. They come first, so that a drop ends them with the node.
    parts: Option<Arc<Parts>>,
    running: Option<Running>,
    /// The ports that it has had, which no other test may get while the node is down.
    ports: Vec<Port>,
}

/// The clock of the test decides how its nodes run.
enum Running {
    PausedTime(NodeOnPipes, Syncs),
    RealTime(RunningNode),
}

/// Returns the default settings for a node on a free port of loopback. The node joins through
/// `seed`, or creates a cluster if there is none.
pub fn loopback(name: &str, seed: Option<&str>) -> NodeConfig {
    let mut config = NodeConfig::default();
    config.name = name.to_owned();
    config.listen = port::ANY.to_owned();
    config.bootstrap = seed.is_none();
    config.seeds = seed.into_iter().map(str::to_owned).collect();
    config
}

/// Returns the settings of a node in memory that gossips fast, and sets up the log.
pub fn config(name: &str) -> NodeConfig {
    let log = tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env());
    // The first test of the process sets it for all.
    let _ = log.with_test_writer().try_init();
    let mut config = loopback(name, None);
    // Each test says which node creates the cluster.
    config.bootstrap = false;
    config.engine = EngineKind::Memory;
    config.gossip_interval_ms = 50;
    config.partitions = 64;
    // Disabled in most tests, so that hints and read repair are tested alone.
    config.exchange_interval_ms = 60_000;

    if World::current().is_none() {
        make_patient(&mut config);
    }
    config
}

/// Makes a node gossip a quarter as often, for a test that waits for seconds. Gossip is most of the
/// CPU time of an idle node. All nodes of a cluster need the same interval.
pub fn gossip_slowly(config: &mut NodeConfig) {
    config.gossip_interval_ms = 200;
}

/// Returns an empty disk in memory.
pub fn memory() -> Arc<dyn Engine> {
    Arc::new(MemoryEngine::new(Family::CLUSTER))
}

impl TestNode {
    /// Returns a stopped node. Without a disk, it opens the engine of its settings.
    pub fn new(config: NodeConfig, disk: Option<Arc<dyn Engine>>) -> Self {
        Self {
            config,
            threads: 1,
            ahead: Duration::ZERO,
            ahead_ms: Arc::default(),
            disk,
            own_start: None,
            sync_every: watch::Sender::new(SYNC_EVERY),
            parts: None,
            running: None,
            ports: Vec::new(),
        }
    }

    /// Leaves the last step of each start to the caller, which brings a network of its own.
    #[must_use]
    pub fn started_by<F>(mut self, start: impl Fn(NodeBuilder) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Node, Error>> + Send + 'static,
    {
        self.own_start = Some(Box::new(move |builder| Box::pin(start(builder))));
        self
    }

    /// Starts a node on an empty disk.
    pub async fn start(config: NodeConfig) -> Self {
        Self::try_start(config, memory())
            .await
            .expect("the node starts")
    }

    /// Starts a node on this disk, or returns why it does not start.
    pub async fn try_start(config: NodeConfig, disk: Arc<dyn Engine>) -> Result<Self, Error> {
        let mut node = Self::new(config, Some(disk));
        node.restart().await?;
        Ok(node)
    }

    /// Starts the stopped node, or returns why it does not start.
    pub async fn restart(&mut self) -> Result<(), Error> {
        assert!(self.running.is_none());
        if self.config.listen == port::ANY {
            let port = Port::reserve();
            self.config.listen.clone_from(&port.address);
            self.ports.push(port);
        }

        self.adjust_clock(self.ahead);
        let now_ms = wall_clock();
        let ahead_ms = Arc::clone(&self.ahead_ms);
        let clock = move || now_ms() + ahead_ms.load(Ordering::Relaxed);
        let mut builder = Node::builder(self.config.clone()).wall_clock(Arc::new(clock));
        if let Some(disk) = &self.disk {
            builder = builder.engine(Arc::clone(disk));
        }

        self.running = Some(match World::current() {
            Some(world) => self.start_paused(builder, &world).await?,
            None => Running::RealTime(self.start_on_threads(builder).await?),
        });
        self.parts = Some(self.running().parts());
        self.config.listen = self.address().to_owned();
        Ok(())
    }

    async fn start_paused(&self, node: NodeBuilder, world: &World) -> Result<Running, Error> {
        let start = |node: NodeBuilder, pipes| match &self.own_start {
            Some(start) => start(node),
            None => Box::pin(node.start_on(pipes)),
        };
        let node = NodeOnPipes::start(world, node, start).await?;

        let syncs = Syncs::start(&node, self.sync_every.subscribe());
        Ok(Running::PausedTime(node, syncs))
    }

    async fn start_on_threads(&self, node: NodeBuilder) -> Result<RunningNode, Error> {
        let node = node.pause_clock(patient_clock());
        let starting = match &self.own_start {
            Some(start) => start(node),
            None => node.start(),
        };
        RunningNode::start(starting, self.threads).await
    }

    /// Sets the time between two syncs in paused time, from the next sync on.
    pub fn sync_every(&self, time: Duration) {
        self.sync_every.send_replace(time);
    }

    /// Sets the clock of the running node.
    pub fn adjust_clock(&self, ahead: Duration) {
        let ahead_ms = u64::try_from(ahead.as_millis()).unwrap();
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    /// The running node.
    pub fn running(&self) -> &Node {
        match self.running.as_ref().expect("running") {
            Running::PausedTime(node, _) => node,
            Running::RealTime(node) => node,
        }
    }

    /// The parts of the running node, as it was started.
    pub fn parts(&self) -> &Parts {
        self.parts.as_ref().expect("running")
    }

    /// Returns whether the running node sees so many members, and no open change.
    pub fn sees_members(&self, count: usize) -> bool {
        let view = self.running().parts().view();
        view.current.members().len() == count && view.next.is_none()
    }

    /// Returns whether the node was started, and not stopped or killed since.
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Waits until the node must stop. Returns the reason.
    pub async fn ended(&self) -> Arc<Error> {
        let ended = tokio::time::timeout(TIMEOUT, self.running().ended()).await;
        ended.expect("the node ends")
    }

    /// The id of the running node, as replies have it.
    pub fn id(&self) -> String {
        self.running().id().to_string()
    }

    /// The address of the running node.
    pub fn address(&self) -> &str {
        self.running().address()
    }

    /// Stops the node without warning, as `kill -9` does.
    pub async fn kill(&mut self) {
        self.parts = None;
        match self.running.take().expect("running") {
            Running::PausedTime(node, syncs) => {
                drop(syncs);
                node.kill().await;
            }
            Running::RealTime(node) => node.kill().await,
        }
    }

    /// Stops the node cleanly.
    pub async fn stop(&mut self) {
        self.parts = None;
        match self.running.take().expect("running") {
            Running::PausedTime(node, _syncs) => node.stop().await.unwrap(),
            Running::RealTime(node) => node.stop().await.unwrap(),
        }
    }

    /// Returns a client with a new connection to the running node.
    pub fn client(&self) -> Client {
        Client::new(self.address())
    }

    /// Replaces the disk of the stopped node.
    pub fn replace_disk(&mut self, disk: Arc<dyn Engine>) {
        assert!(self.running.is_none());
        self.disk = Some(disk);
    }

    /// The disk of the stopped node.
    pub fn disk(&self) -> Arc<dyn Engine> {
        assert!(self.running.is_none());
        Arc::clone(self.engine())
    }

    /// Returns the data format of the node's disk.
    pub fn data_format(&self) -> u64 {
        // The entry begins with a checksum of four bytes.
        let entry = self.engine().get(&Family::META, b"store/format").unwrap();
        u64::from_be_bytes(entry.unwrap()[4..].try_into().unwrap())
    }

    fn engine(&self) -> &Arc<dyn Engine> {
        self.disk.as_ref().expect("the node was given a disk")
    }

    /// Returns the record of the key on the node's disk.
    pub fn record(&self, key: &str) -> Option<Bytes> {
        self.record_of(&ObjectKey::new("default", key.to_owned()).unwrap())
    }

    /// Returns the record of the object on the node's disk.
    pub fn record_of(&self, key: &ObjectKey) -> Option<Bytes> {
        self.engine().get(&Family::OBJECTS, &key.encode()).unwrap()
    }

    /// Changes records on the disk of the stopped node.
    pub fn tamper(&self, change: impl FnOnce(&mut Batch)) {
        assert!(self.running.is_none());
        let mut batch = Batch::new();
        change(&mut batch);
        self.engine().write(batch).unwrap();
        self.engine().sync().unwrap();
    }
}

/// Returns whether the node is being refilled, and so does not count in all reads.
pub async fn is_recovering(node: &TestNode) -> bool {
    let warnings = node.client().status().await.warnings;
    warnings.iter().any(|text| text.contains("not refilled"))
}
