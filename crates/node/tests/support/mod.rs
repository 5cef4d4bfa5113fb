//! Real nodes in this process, and a simple client for them. Each node has its own runtime, so that
//! a kill leaves none of its tasks running.
#![allow(dead_code, unreachable_pub)] // Shared by tests, each of which is a crate of its own.
#![allow(clippy::unwrap_used, clippy::expect_used)]

pub mod http;
pub mod process;
pub mod seeded_rng;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use dynamokv::gossip::KeyspaceSettings;
use dynamokv::rpc::pb::admin_client::AdminClient;
use dynamokv::rpc::pb::kv_client::KvClient;
use dynamokv::rpc::pb::{
    ChangeSettingsRequest, DeleteRequest, DeleteResponse, GetRequest, GetResponse, HintsRequest,
    KeyLocator, LeaveRequest, Member, MembersRequest, PutRequest, PutResponse, QuorumMode,
    RangeRequest, RangeResponse, ReadLocalRequest, ReadLocalResponse, RemoveRequest, RingRequest,
    RingResponse, SettingChange, SettingsRequest, StatusRequest, StatusResponse,
};
use dynamokv::storage::{Batch, Engine, Family, MemoryEngine, ObjectKey};
use dynamokv::{EngineKind, Node, NodeConfig};
use tokio::runtime::Runtime;
use tonic::Status;
use tonic::transport::Channel;

/// Long enough for a busy machine. Every wait ends as soon as its condition holds.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// A node, running or stopped, with its disk.
pub struct TestNode {
    pub config: NodeConfig,
    /// How far its wall clock is ahead when it starts.
    pub ahead: Duration,
    /// In milliseconds, while the node runs.
    ahead_ms: Arc<AtomicU64>,
    disk: Arc<dyn Engine>,
    running: Option<(Runtime, Node)>,
}

pub fn config(name: &str) -> NodeConfig {
    let log = tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env());
    // The first test of the process sets it for all.
    let _ = log.with_test_writer().try_init();
    let mut config = NodeConfig::default();
    config.name = name.to_owned();
    config.listen = "127.0.0.1:0".to_owned();
    config.engine = EngineKind::Memory;
    config.gossip_interval_ms = 50;
    config.partitions = 64;
    // Disabled in most tests, so that hints and read repair are tested alone.
    config.exchange_interval_ms = 60_000;
    config
}

pub fn memory() -> Arc<dyn Engine> {
    Arc::new(MemoryEngine::new(Family::CLUSTER))
}

impl TestNode {
    pub async fn start(config: NodeConfig) -> Self {
        Self::try_start(config, memory())
            .await
            .expect("the node starts")
    }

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
        };
        node.restart().await?;
        Ok(node)
    }

    pub async fn restart(&mut self) -> Result<(), dynamokv::Error> {
        assert!(self.running.is_none());
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        self.adjust_clock(self.ahead);
        let ahead_ms = Arc::clone(&self.ahead_ms);
        let clock = move || now_ms() + ahead_ms.load(Ordering::Relaxed);
        let builder = Node::builder(self.config.clone())
            .engine(Arc::clone(&self.disk))
            .wall_clock(Arc::new(clock));
        let started = runtime.spawn(builder.start()).await.unwrap();
        match started {
            Ok(node) => {
                self.config.listen = node.address().to_owned();
                self.running = Some((runtime, node));
                Ok(())
            }
            Err(error) => {
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    /// Sets the clock of the running node.
    pub fn adjust_clock(&self, ahead: Duration) {
        let ahead_ms = u64::try_from(ahead.as_millis()).unwrap();
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    pub fn running(&self) -> &Node {
        &self.running.as_ref().expect("running").1
    }

    /// Waits until the node must stop. Returns the reason.
    pub async fn ended(&self) -> Arc<dynamokv::Error> {
        let ended = tokio::time::timeout(PATIENCE, self.running().ended()).await;
        ended.expect("the node ends")
    }

    pub fn id(&self) -> String {
        self.running().id().to_string()
    }

    pub fn address(&self) -> &str {
        self.running().address()
    }

    /// Stops the node without warning, as `kill -9` does.
    pub async fn kill(&mut self) {
        let (runtime, node) = self.running.take().expect("running");
        drop(node);
        tokio::task::spawn_blocking(move || runtime.shutdown_timeout(PATIENCE))
            .await
            .unwrap();
    }

    /// Stops the node cleanly.
    pub async fn stop(&mut self) {
        let (runtime, node) = self.running.take().expect("running");
        runtime.spawn(node.shutdown()).await.unwrap().unwrap();
        tokio::task::spawn_blocking(move || runtime.shutdown_timeout(PATIENCE))
            .await
            .unwrap();
    }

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

impl Drop for TestNode {
    fn drop(&mut self) {
        if let Some((runtime, node)) = self.running.take() {
            drop(node);
            runtime.shutdown_background();
        }
    }
}

/// Starts a cluster of `size` members.
pub async fn cluster(size: usize) -> Vec<TestNode> {
    cluster_with(size, |_, _| memory()).await
}

/// Starts a cluster whose members, from 1 on, get further settings and a disk.
pub async fn cluster_with(
    size: usize,
    set: impl Fn(usize, &mut NodeConfig) -> Arc<dyn Engine>,
) -> Vec<TestNode> {
    let mut nodes = Vec::<TestNode>::new();
    for number in 1..=size {
        let mut config = config(&format!("n{number}"));
        config.bootstrap = number == 1;
        let first = nodes.first().map(|first| first.address().to_owned());
        config.seeds = first.into_iter().collect();
        let disk = set(number, &mut config);
        nodes.push(TestNode::try_start(config, disk).await.unwrap());
    }
    settle(&nodes, size).await;
    nodes
}

/// Adds nodes until there are `size`, and waits until all are members and no change is open.
pub async fn grow(nodes: &mut Vec<TestNode>, size: usize) {
    let seed = nodes[0].address().to_owned();
    while nodes.len() < size {
        let mut config = config(&format!("n{}", nodes.len() + 1));
        config.seeds = vec![seed.clone()];
        nodes.push(TestNode::start(config).await);
    }
    settle(nodes, size).await;
}

/// Starts a cluster that deletes tombstones after two seconds.
pub async fn forgetful(size: usize) -> Vec<TestNode> {
    let forgets = |config: &mut NodeConfig| {
        config.hint_age_max_s = 1;
        config.tombstone_grace_s = 2;
        config.tombstone_interval_ms = 50;
        config.exchange_interval_ms = 50;
    };
    let mut nodes = cluster(size).await;
    for node in &mut nodes {
        forgets(&mut node.config);
        node.stop().await;
        node.restart().await.unwrap();
    }
    nodes
}

pub async fn settle(nodes: &[TestNode], size: usize) {
    for node in nodes.iter().filter(|node| node.running.is_some()) {
        eventually(
            &format!(
                "{} sees {size} members and no open change",
                node.config.name
            ),
            async || {
                let ring = node.client().ring(None).await;
                ring.shares.len() == size && ring.open.is_none()
            },
        )
        .await;
    }
}

/// Gives a keyspace settings as soon as their features are on, and waits until all nodes have them.
pub async fn set_keyspace(nodes: &[TestNode], name: &str, value: &str) {
    let client = nodes[0].client();
    eventually("the features are on", async || {
        client.order_keyspace(name, Some(value)).await.is_ok()
    })
    .await;
    for node in nodes {
        node.client().await_keyspace(name, Some(value)).await;
    }
}

/// Returns whether the node is being refilled, and so does not count in all reads.
pub async fn is_recovering(node: &TestNode) -> bool {
    let warnings = node.client().status().await.warnings;
    warnings.iter().any(|text| text.contains("not refilled"))
}

/// Milliseconds since the Unix epoch.
pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    u64::try_from(since.as_millis()).unwrap()
}

/// Waits until the condition holds.
pub async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition().await {
        assert!(Instant::now() < deadline, "not in {PATIENCE:?}: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Checks that each key reads as `v`, with an answer of all three replicas.
pub async fn on_all_replicas(client: &Client, keys: usize) {
    read_as(client, keys, "v").await;
}

/// Checks that each key reads as `value`, with an answer of all three replicas.
pub async fn read_as(client: &Client, keys: usize, value: &str) {
    for n in 0..keys {
        let key = format!("key-{n}");
        let read = client.read(&key, 3, QuorumMode::Sloppy).await;
        assert_eq!(read.unwrap(), [value], "{key}");
    }
}

/// Returns the values of a reply as sorted texts.
pub fn bodies(values: &[dynamokv::rpc::pb::Value]) -> Vec<String> {
    let mut bodies: Vec<String> = values
        .iter()
        .map(|value| String::from_utf8_lossy(&value.value).into_owned())
        .collect();
    bodies.sort();
    bodies
}

#[derive(Clone)]
pub struct Client {
    kv: KvClient<Channel>,
    admin: AdminClient<Channel>,
}

impl Client {
    pub fn new(address: &str) -> Self {
        let channel = Channel::from_shared(format!("http://{address}"))
            .unwrap()
            .connect_lazy();
        Self::over(channel)
    }

    pub fn over(channel: Channel) -> Self {
        Self {
            kv: KvClient::new(channel.clone()),
            admin: AdminClient::new(channel),
        }
    }

    pub async fn put(&self, key: &str, value: &str, context: &[u8]) -> Result<PutResponse, Status> {
        let request = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            context: context.to_vec().into(),
            ..PutRequest::default()
        };
        self.put_request(request).await
    }

    pub async fn put_request(&self, request: PutRequest) -> Result<PutResponse, Status> {
        Ok(self.kv.clone().put(request).await?.into_inner())
    }

    pub async fn delete(&self, key: &str, context: &[u8]) -> Result<DeleteResponse, Status> {
        let request = DeleteRequest {
            key: key.to_owned().into(),
            context: context.to_vec().into(),
            ..DeleteRequest::default()
        };
        self.delete_request(request).await
    }

    pub async fn delete_request(&self, request: DeleteRequest) -> Result<DeleteResponse, Status> {
        Ok(self.kv.clone().delete(request).await?.into_inner())
    }

    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        Ok(self.kv.clone().range(request).await?.into_inner())
    }

    pub async fn get(&self, key: &str) -> Result<GetResponse, Status> {
        self.get_request(GetRequest {
            key: key.to_owned().into(),
            ..GetRequest::default()
        })
        .await
    }

    pub async fn get_request(&self, request: GetRequest) -> Result<GetResponse, Status> {
        Ok(self.kv.clone().get(request).await?.into_inner())
    }

    /// Returns the values that `r` nodes, or replicas, agree on.
    pub async fn read(&self, key: &str, r: u32, mode: QuorumMode) -> Result<Vec<String>, Status> {
        let request = GetRequest {
            key: key.to_owned().into(),
            r: Some(r),
            mode: mode.into(),
            timeout_ms: Some(2_000),
            ..GetRequest::default()
        };
        Ok(bodies(&self.get_request(request).await?.values))
    }

    pub async fn values(&self, key: &str) -> Vec<String> {
        bodies(&self.get(key).await.unwrap().values)
    }

    /// Returns the node's own copy of the key.
    pub async fn own(&self, key: &str) -> ReadLocalResponse {
        let request = ReadLocalRequest {
            key: key.to_owned().into(),
            ..ReadLocalRequest::default()
        };
        self.admin
            .clone()
            .read_local(request)
            .await
            .unwrap()
            .into_inner()
    }

    pub async fn ring(&self, locate: Option<&str>) -> RingResponse {
        let locate = locate.map(|key| KeyLocator {
            key: key.to_owned().into(),
            ..KeyLocator::default()
        });
        self.admin
            .clone()
            .ring(RingRequest { locate })
            .await
            .unwrap()
            .into_inner()
    }

    /// Returns the ids of the key's replicas.
    pub async fn owners(&self, key: &str) -> Vec<String> {
        self.ring(Some(key)).await.location.unwrap().owners
    }

    /// Returns the number of hints that the node holds: objects, and whole ranges.
    pub async fn hints(&self) -> u64 {
        let hints = self
            .admin
            .clone()
            .hints(HintsRequest {})
            .await
            .unwrap()
            .into_inner();
        let held = hints.targets.iter();
        held.map(|target| target.count + u64::from(target.dirty_ranges))
            .sum()
    }

    /// Writes `v` to the keys `key-0`, `key-1`, ...
    pub async fn fill(&self, keys: usize) {
        for n in 0..keys {
            self.put(&format!("key-{n}"), "v", b"").await.unwrap();
        }
    }

    pub async fn status(&self) -> StatusResponse {
        let status = self.admin().status(StatusRequest {}).await;
        status.unwrap().into_inner()
    }

    pub async fn members(&self) -> Vec<Member> {
        let members = self.admin().members(MembersRequest {}).await;
        members.unwrap().into_inner().members
    }

    /// Orders the settings of a keyspace, or removes them.
    pub async fn order_keyspace(&self, name: &str, value: Option<&str>) -> Result<(), Status> {
        let changes = vec![SettingChange {
            name: KeyspaceSettings::name_of(name),
            value: value.map(str::to_owned),
        }];
        let request = ChangeSettingsRequest { changes };
        self.admin().change_settings(request).await.map(drop)
    }

    /// Waits until the node has these settings of a keyspace.
    pub async fn await_keyspace(&self, name: &str, expected: Option<&str>) {
        let name = KeyspaceSettings::name_of(name);
        eventually(&format!("{name} is {expected:?}"), async || {
            let all = self.admin().settings(SettingsRequest {}).await;
            let all = all.unwrap().into_inner().settings;
            let found = all.iter().find(|setting| setting.name == name);
            found.map(|setting| setting.value.as_str()) == expected
        })
        .await;
    }

    pub async fn leave(&self) {
        self.admin().leave(LeaveRequest {}).await.unwrap();
    }

    /// Removes a dead member.
    pub async fn remove(&self, node: &str) {
        let request = RemoveRequest {
            node: node.to_owned(),
            ..RemoveRequest::default()
        };
        self.admin().remove(request).await.unwrap();
    }

    pub fn admin(&self) -> AdminClient<Channel> {
        self.admin.clone()
    }
}
