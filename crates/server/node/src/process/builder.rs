//! Configures a node in Rust, and starts it.
//!
//! The program that embeds a node is its *host*, and each running instance of that program is a
//! *copy*.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dynamokv_api::KeyspaceSettings;
use dynamokv_coordinator::WallClock;
use dynamokv_rpc::Peers;
use dynamokv_security::Secret;
use dynamokv_serve::ports::{Ports, Tcp};
use dynamokv_storage::{Engine, SyncMode};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::embedded::LocalPort;
use super::listeners::StandBy;
use super::node::Launch;
use crate::base::transport::{DynTransport, Transport};
use crate::local::audience::Audience;
use crate::local::seed::random_seed;
use crate::membership::seeds::Resolver;
use crate::{EngineKind, Error, Network, Node, NodeConfig};

/// Configures and starts a [`Node`].
pub struct NodeBuilder {
    pub(super) config: NodeConfig,
    /// The keyspaces to create.
    pub(super) keyspaces: Vec<(String, KeyspaceSettings)>,
    /// The engine that the caller has brought.
    pub(super) engine: Option<Arc<dyn Engine>>,
    /// The engine that the previous start in this process has left open.
    pub(super) open_engine: Option<Arc<dyn Engine>>,
    pub(super) sync_mode: SyncMode,
    pub(super) random_seed: u64,
    pub(super) wall_clock: WallClock,
    pub(super) pause_clock: Option<PauseClock>,
    pub(super) resolver: Option<Resolver>,
    /// Answers the health probes with "not ready" while the store opens or is rebuilt.
    pub(super) stand_by: Arc<StandBy>,
    pub(super) transport: Box<dyn FnOnce(Peers) -> DynTransport + Send + Sync>,
}

type PauseClock = Arc<dyn Fn() -> Instant + Send + Sync>;

impl Node {
    /// Returns a builder for a node of the cluster with this name. Without further settings, it is
    /// a cluster of one, on a free port of loopback, with its data in the directory
    /// `dynamokv-data`.
    ///
    /// Its log advises methods of [`Node`], where that of a server advises commands.
    pub fn embedded(cluster: impl Into<String>) -> NodeBuilder {
        let mut config = NodeConfig {
            cluster: cluster.into(),
            listen: String::new(),
            ..NodeConfig::default()
        };
        config.derived.audience = Audience::Host;
        NodeBuilder::new(config)
    }

    /// Returns a builder for a node with this configuration.
    pub fn builder(config: NodeConfig) -> NodeBuilder {
        NodeBuilder::new(config)
    }
}

/// The settings that most hosts need. [`configure`](Self::configure) reaches all others.
impl NodeBuilder {
    /// Finds the other copies by one name, as `host:port`, which resolves to all that run. That must
    /// include those that are not ready yet. By default, the node then listens on that port of all
    /// IPv4 interfaces, which needs a [`secret`](Self::secret).
    #[must_use]
    pub fn discover(self, name: impl Into<String>) -> Self {
        self.seeds([name])
    }

    /// Finds the other copies at these addresses, each as `host:port`.
    #[must_use]
    pub fn seeds(mut self, seeds: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.config.seeds = seeds.into_iter().map(Into::into).collect();
        self
    }

    /// Creates the cluster together with the other copies, once so many run and none of the seeds
    /// knows a cluster. Start fewer than twice this number at first. Without this, a node with seeds
    /// only joins. See [`NodeConfig::expect`].
    #[must_use]
    pub fn expect(mut self, copies: usize) -> Self {
        self.config.expect = copies;
        self
    }

    /// Adds a secret that all copies share. It turns on TLS between them. Of several, the first
    /// signs and all are trusted.
    #[must_use]
    pub fn secret(mut self, secret: impl Into<Secret>) -> Self {
        self.config.secret.push(secret.into());
        self
    }

    /// Listens for the other copies on this address, as `host:port`.
    #[must_use]
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.config.listen = address.into();
        self
    }

    /// Tells the other copies to call this address, as `host:port`. See [`NodeConfig::advertise`].
    #[must_use]
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.config.advertise = Some(address.into());
        self
    }

    /// Names this copy in logs and problems, in place of its id.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.config.name = name.into();
        self
    }

    /// Keeps the data in memory only.
    #[must_use]
    pub fn in_memory(mut self) -> Self {
        self.config.engine = EngineKind::Memory;
        self
    }

    /// Keeps the data in this directory, with RocksDB if it is built in, and otherwise in a log.
    #[must_use]
    pub fn in_directory(mut self, directory: impl Into<PathBuf>) -> Self {
        self.config.engine = EngineKind::Auto;
        self.config.data_dir = directory.into();
        self
    }

    /// Removes a member that has been silent for so long, rounded up to seconds, if that is safe.
    /// This node rejoins by itself if it is removed. See [`NodeConfig::remove_after_s`].
    #[must_use]
    pub fn remove_after(mut self, silence: Duration) -> Self {
        let seconds = silence.as_nanos().div_ceil(1_000_000_000);
        self.config.remove_after_s = Some(u64::try_from(seconds).unwrap_or(u64::MAX));
        self
    }

    /// Lets [`remove_after`](Self::remove_after) give up a majority, for copies
    /// [in memory](Self::in_memory). Linearizable keys can then lose writes, and a lock can have two
    /// holders. See [`NodeConfig::remove_without_majority`].
    #[must_use]
    pub fn remove_without_majority(mut self) -> Self {
        self.config.remove_without_majority = true;
        self
    }

    /// Creates this keyspace once the node is a member, unless it exists.
    /// [`Node::wait_until_next_may_go`] waits for that, and fails if it has other settings.
    #[must_use]
    pub fn keyspace(mut self, name: impl Into<String>, settings: KeyspaceSettings) -> Self {
        self.keyspaces.push((name.into(), settings));
        self
    }

    /// Changes any settings.
    #[must_use]
    pub fn configure(mut self, change: impl FnOnce(&mut NodeConfig)) -> Self {
        change(&mut self.config);
        self
    }
}

impl NodeBuilder {
    /// Creates a builder for a node with this configuration.
    pub fn new(config: NodeConfig) -> Self {
        Self {
            config,
            keyspaces: Vec::new(),
            engine: None,
            open_engine: None,
            sync_mode: SyncMode::Thread,
            random_seed: random_seed(),
            wall_clock: Arc::new(wall_clock_ms),
            pause_clock: None,
            resolver: None,
            stand_by: Arc::default(),
            transport: Box::new(DynTransport::new),
        }
    }

    /// Stores the data in `engine` instead of the configured one. A memory engine that the caller
    /// keeps acts as a disk that outlives the node.
    #[must_use]
    pub fn engine(mut self, engine: Arc<dyn Engine>) -> Self {
        self.engine = Some(engine);
        self
    }

    /// Sets what runs the fsyncs; a thread of the node by default.
    #[must_use]
    pub fn sync_mode(mut self, mode: SyncMode) -> Self {
        self.sync_mode = mode;
        self
    }

    /// Sets the seed of all randomness; drawn from the operating system by default. It must differ
    /// from start to start.
    #[must_use]
    pub fn random_seed(mut self, seed: u64) -> Self {
        self.random_seed = seed;
        self
    }

    /// Sets the clock for the time of day; that of the machine by default.
    #[must_use]
    pub fn wall_clock(mut self, clock: WallClock) -> Self {
        self.wall_clock = clock;
        self
    }

    /// Sets the clock by which the node detects its pauses. For tests on a busy machine.
    #[doc(hidden)]
    #[must_use]
    pub fn pause_clock(mut self, clock: PauseClock) -> Self {
        self.pause_clock = Some(clock);
        self
    }

    /// Resolves names in place of the system. For tests.
    #[doc(hidden)]
    #[must_use]
    pub fn resolver(mut self, resolver: Resolver) -> Self {
        self.resolver = Some(resolver);
        self
    }

    /// Puts a transport between the node and its peers. For tests that delay or fail single calls.
    #[doc(hidden)]
    #[must_use]
    pub fn wrap_peers<T: Transport>(
        mut self,
        wrap: impl FnOnce(Peers) -> T + Send + Sync + 'static,
    ) -> Self {
        self.transport = Box::new(|peers| DynTransport::new(wrap(peers)));
        self
    }

    /// Opens the store, and begins to create or join the cluster.
    /// [`Node::wait_until_next_may_go`] waits for the end of that.
    ///
    /// # Errors
    /// The reason why the node cannot start; nothing runs then.
    pub fn start(self) -> BoxFuture<'static, Result<Node, Error>> {
        self.start_with(LocalPort::new())
    }

    /// Starts the node over TCP, for the clients of `local`.
    pub(super) fn start_with(
        self,
        local: Arc<LocalPort>,
    ) -> BoxFuture<'static, Result<Node, Error>> {
        let can_recover = self.engine.is_none();
        let launch = Arc::new(|builder: Self| builder.launch_on_tcp().boxed());
        Node::start(self, launch, local, can_recover)
    }

    /// Starts the node over a network of the caller, as [`start`](Self::start) does over TCP. The
    /// configuration must name the port. No HTTP port is opened, and that for Redis is one of TCP.
    ///
    /// # Errors
    /// The same as those of [`start`](Self::start).
    pub async fn start_over(mut self, network: impl Network) -> Result<Node, Error> {
        self.config.refuse_open_redis_port()?;
        self.config.http_listen = None;
        self.config.admin_listen = None;
        Node::start(self, launch_over(network, Tcp), LocalPort::new(), false).await
    }

    /// Starts the node on the virtual network of a test, with all ports but that of the console.
    #[doc(hidden)]
    pub async fn start_on(self, network: impl Network + Ports) -> Result<Node, Error> {
        let launch = launch_over(network.clone(), network);
        Node::start(self, launch, LocalPort::new(), false).await
    }

    /// Fills in what [`Node::embedded`] leaves to the seeds.
    pub(super) fn complete_embedded(&mut self) {
        let config = &mut self.config;
        if config.audience() != Audience::Host {
            return;
        }

        // Without seeds, the node creates a cluster of one.
        if config.seeds.is_empty() && !config.founds() {
            config.expect = 1;
        }
        if config.listen.is_empty() {
            let seed = config
                .seeds
                .first()
                .and_then(|seed| dynamokv_rpc::host_port(seed).ok());
            config.listen = match seed.as_ref().and_then(|seed| seed.rsplit_once(':')) {
                Some((_, port)) => format!("0.0.0.0:{port}"),
                None => "127.0.0.1:0".to_owned(),
            };
        }
    }

    /// Returns the builder of a later start, with the same settings and a new random seed.
    pub(super) fn again(&self) -> Self {
        Self {
            keyspaces: self.keyspaces.clone(),
            engine: self.engine.clone(),
            sync_mode: self.sync_mode,
            wall_clock: Arc::clone(&self.wall_clock),
            pause_clock: self.pause_clock.clone(),
            resolver: self.resolver.clone(),
            stand_by: Arc::clone(&self.stand_by),
            ..Self::new(self.config.clone())
        }
    }
}

fn launch_over(network: impl Network, ports: impl Ports + 'static) -> Launch {
    let ports = Arc::new(ports);
    Arc::new(move |builder| {
        let network = network.clone();
        let ports = Arc::clone(&ports);
        async move { builder.launch_over(network, &*ports).await }.boxed()
    })
}

fn wall_clock_ms() -> u64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
