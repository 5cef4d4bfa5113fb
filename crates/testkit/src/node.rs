//! A node of a test, which keeps its disk and address over restarts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dynamokv::gossip::ClusterSettings;
use dynamokv::storage::{Batch, Engine, Family, MemoryEngine, ObjectKey, ObjectStore};
use dynamokv::{EngineKind, Node, NodeConfig};

use crate::on_pipes::NodeOnPipes;
use crate::port::{self, Port};
use crate::world::{World, wall_clock};
use crate::{Client, PATIENCE, RunningNode, loopback, make_patient, patient_clock};

/// A node, running or stopped, with its disk.
pub struct TestNode {
    /// The settings of its next start.
    pub config: NodeConfig,
    /// How far its wall clock is ahead when it starts.
    pub ahead: Duration,
    /// In milliseconds, while the node runs.
    ahead_ms: Arc<AtomicU64>,
    disk: Arc<dyn Engine>,
    running: Option<Running>,
    /// The ports that it has had, which no other test may get while the node is down.
    ports: Vec<Port>,
}

/// The clock of the test decides how its nodes run.
enum Running {
    PausedTime(NodeOnPipes),
    RealTime(RunningNode),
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

/// Returns an empty disk in memory.
pub fn memory() -> Arc<dyn Engine> {
    Arc::new(MemoryEngine::new(Family::CLUSTER))
}

/// Makes an empty disk one whose node creates a cluster as an earlier release did: without the catalog.
pub fn upgraded(disk: Arc<dyn Engine>) -> Arc<dyn Engine> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(
        &mut batch,
        "cluster/settings",
        ClusterSettings::default().to_string(),
    );
    disk.write(batch).unwrap();
    disk
}

impl TestNode {
    /// Starts a node on an empty disk.
    pub async fn start(config: NodeConfig) -> Self {
        Self::try_start(config, memory())
            .await
            .expect("the node starts")
    }

    /// Starts a node on this disk, or returns why it does not start.
    pub async fn try_start(
        config: NodeConfig,
        disk: Arc<dyn Engine>,
    ) -> Result<Self, dynamokv::Error> {
        let mut node = Self {
            config,
            ahead: Duration::ZERO,
            ahead_ms: Arc::default(),
            disk,
            running: None,
            ports: Vec::new(),
        };
        node.restart().await?;
        Ok(node)
    }

    /// Starts the stopped node again, or returns why it does not start.
    pub async fn restart(&mut self) -> Result<(), dynamokv::Error> {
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
        let builder = Node::builder(self.config.clone())
            .engine(Arc::clone(&self.disk))
            .wall_clock(Arc::new(clock));

        self.running = Some(match World::current() {
            Some(world) => Running::PausedTime(NodeOnPipes::start(builder, &world).await?),
            None => {
                let builder = builder.pause_clock(patient_clock());
                Running::RealTime(RunningNode::start(builder, 1).await?)
            }
        });
        self.config.listen = self.address().to_owned();
        Ok(())
    }

    /// Sets the clock of the running node.
    pub fn adjust_clock(&self, ahead: Duration) {
        let ahead_ms = u64::try_from(ahead.as_millis()).unwrap();
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    /// The running node.
    pub fn running(&self) -> &Node {
        match self.running.as_ref().expect("running") {
            Running::PausedTime(node) => node,
            Running::RealTime(node) => node,
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Waits until the node must stop. Returns the reason.
    pub async fn ended(&self) -> Arc<dynamokv::Error> {
        let ended = tokio::time::timeout(PATIENCE, self.running().ended()).await;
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
        match self.running.take().expect("running") {
            Running::PausedTime(node) => node.kill().await,
            Running::RealTime(node) => node.kill().await,
        }
    }

    /// Stops the node cleanly.
    pub async fn stop(&mut self) {
        match self.running.take().expect("running") {
            Running::PausedTime(node) => node.stop().await.unwrap(),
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
        self.disk = disk;
    }

    /// The disk of the stopped node.
    pub fn disk(&self) -> Arc<dyn Engine> {
        assert!(self.running.is_none());
        Arc::clone(&self.disk)
    }

    /// Returns the record of the key on the node's disk.
    pub fn record(&self, key: &str) -> Option<Bytes> {
        self.record_of(&ObjectKey::new("default", key.to_owned()).unwrap())
    }

    /// Returns the record of the object on the node's disk.
    pub fn record_of(&self, key: &ObjectKey) -> Option<Bytes> {
        self.disk.get(&Family::OBJECTS, &key.encode()).unwrap()
    }

    /// Changes records on the disk of the stopped node.
    pub fn tamper(&self, change: impl FnOnce(&mut Batch)) {
        assert!(self.running.is_none());
        let mut batch = Batch::new();
        change(&mut batch);
        self.disk.write(batch).unwrap();
        self.disk.sync().unwrap();
    }
}

/// Returns whether the node is being refilled, and so does not count in all reads.
pub async fn is_recovering(node: &TestNode) -> bool {
    let warnings = node.client().status().await.warnings;
    warnings.iter().any(|text| text.contains("not refilled"))
}
