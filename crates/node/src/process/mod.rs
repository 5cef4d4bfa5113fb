//! Starts and stops a node.
//!
//! [`Node`] listens and connects over TCP. [`parts`] holds everything else; [`startup`] opens the store, loads
//! the state that was saved before and starts gossip, and [`assembly`] hands each part what it
//! uses. [`serve`] runs a node until a signal stops it, and [`standalone`] a raw store without a
//! cluster. [`tasks`] lists the background workers, and [`listeners`] opens the further ports.
//! [`embedded`] has what a program does with its own node.

mod assembly;
mod embedded;
mod listeners;
pub(crate) mod parts;
pub(crate) mod serve;
pub(crate) mod service;
pub(crate) mod standalone;
pub(crate) mod startup;
pub(crate) mod stop_signal;
mod tasks;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dynamokv_coordinator::WallClock;
use dynamokv_ring::NodeId;
use dynamokv_rpc::{Listener, Peers, RunningServer, machine_clock};
use dynamokv_security::{Guard, TlsMode};
use dynamokv_serve::ports::{Port, Ports, Tcp};
use dynamokv_storage::{Engine, SyncMode};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::base::transport::{DynTransport, Transport};
use crate::local::config::FORMER_SELF;
use crate::local::engine;
use crate::local::memory::MemoryLimit;
use crate::local::open_files::OpenFiles;
use crate::local::seed::random_seed;
use crate::membership::first_seed;
use crate::process::embedded::LocalPort;
use crate::process::listeners::{Listeners, StandBy};
use crate::process::parts::{Addresses, Parts};
use crate::process::startup::Surroundings;
use crate::recovery::copied_folder;
use crate::{EngineKind, Error, Network, NodeConfig};

/// Configures and starts a [`Node`].
pub struct NodeBuilder {
    config: NodeConfig,
    engine: Option<Arc<dyn Engine>>,
    sync_mode: SyncMode,
    random_seed: u64,
    wall_clock: WallClock,
    pause_clock: Option<PauseClock>,
    stand_by: Arc<StandBy>,
    transport: Box<dyn FnOnce(Peers) -> DynTransport + Send + Sync>,
}

type PauseClock = Arc<dyn Fn() -> Instant + Send + Sync>;
type NextBuilder = Box<dyn Fn() -> NodeBuilder + Send + Sync>;

impl NodeBuilder {
    /// Creates a builder for a node with this configuration.
    pub fn new(config: NodeConfig) -> Self {
        Self {
            config,
            engine: None,
            sync_mode: SyncMode::Thread,
            random_seed: random_seed(),
            wall_clock: Arc::new(wall_clock_ms),
            pause_clock: None,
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

    /// Opens the store, creates or joins the cluster, and serves requests.
    ///
    /// # Errors
    /// The reason why the node cannot start; nothing runs then.
    pub fn start(self) -> BoxFuture<'static, Result<Node, Error>> {
        // Boxed here: every program that calls an `async fn` compiles its body again, and this one
        // is a whole node.
        in_own_task(self.start_on_tcp()).boxed()
    }

    /// Returns what makes the builder of a later start; `None` if the node cannot open its engine
    /// again.
    fn again(&self) -> Option<NextBuilder> {
        let config = self.engine.is_none().then(|| self.config.clone())?;
        let sync_mode = self.sync_mode;
        let wall_clock = Arc::clone(&self.wall_clock);
        let pause_clock = self.pause_clock.clone();
        let stand_by = Arc::clone(&self.stand_by);

        Some(Box::new(move || Self {
            sync_mode,
            wall_clock: Arc::clone(&wall_clock),
            pause_clock: pause_clock.clone(),
            stand_by: Arc::clone(&stand_by),
            ..Self::new(config.clone())
        }))
    }

    async fn start_on_tcp(mut self) -> Result<Node, Error> {
        let builder = self.again();
        self.config = self.config.with_plain_addresses()?;
        let limit_mib = self.config.memory_limit_mib;
        self.config.fit_memory();

        // Wrong settings must stop the node before it migrates its data.
        self.config.validate()?;
        let (guard, security) = self.config.load_security()?;
        let stand_by = Arc::clone(&self.stand_by);
        stand_by.begin(&self.config, guard.clone()).await?;

        let opening = self.engine_opener();
        let opened = tokio::task::spawn_blocking(opening).await;
        let part = "opening of the store";
        let engine = opened.map_err(|_| Error::PartEnded { part })??;
        let memory = MemoryLimit::new(limit_mib, Arc::clone(&engine));
        self.config.connections_max = OpenFiles::share(&self.config).connections;

        let port = open(&Tcp, &self.config.listen).await?;
        let address = advertised(&self.config, &port.address);
        first_seed::respell(&mut self.config, &address, &port.address).await;

        // Callers would wait in the backlog of an open port while the node loads its state. A
        // closed one sends them elsewhere at once. Nobody knows a port that the system has just
        // chosen.
        let chosen = self.config.listen.ends_with(":0").then_some(port.listener);

        let peers = self.config.peers();
        let connect = |book| Peers::secured(Arc::new(book), peers, security.clone());
        let config = self.config.clone();
        self.pause_clock.get_or_insert_with(machine_clock);
        let parts = self.start_parts(engine, memory, &address, connect)?;

        let listener = match chosen {
            Some(listener) => listener,
            None => open(&Tcp, &port.address).await?.listener,
        };
        let mut node = Node::serve(parts, &config, address, listener, guard);
        node.builder = builder;

        stand_by.end().await;
        node.open_ports(&config, &Tcp).await?;
        node.announce_http()?;
        #[cfg(feature = "console")]
        node.serve_console(&config, security).await?;
        Ok(node)
    }

    /// Starts the node over a network of the caller, as [`start`](Self::start) does over TCP. The
    /// configuration must name the port. No HTTP port is opened, and that for Redis is one of TCP.
    ///
    /// # Errors
    /// The same as those of [`start`](Self::start).
    pub async fn start_over(self, network: impl Network) -> Result<Node, Error> {
        in_own_task(async {
            let mut config = self.config.clone();
            config.refuse_open_redis_port()?;
            config.http_listen = None;
            config.admin_listen = None;

            let mut node = self.serve_over(network).await?;
            node.open_ports(&config, &Tcp).await?;
            Ok(node)
        })
        .await
    }

    /// Starts the node on the virtual network of a test, with all ports but that of the console.
    #[doc(hidden)]
    pub async fn start_on(self, network: impl Network + Ports) -> Result<Node, Error> {
        let config = self.config.clone();
        let mut node = self.serve_over(network.clone()).await?;
        node.open_ports(&config, &network).await?;
        Ok(node)
    }

    async fn serve_over(mut self, network: impl Network) -> Result<Node, Error> {
        self.config.validate()?;
        let engine = self.engine_opener()()?;

        // That network has no TLS, and other machines do not reach it.
        self.config.secret.clear();
        self.config.secret_file = None;
        self.config.insecure = true;
        let address = self.config.listen.clone();
        let listening = network.listen(&address).await;
        let listener = listening.map_err(|reason| Error::listen(&address, reason))?;

        let mode = if network.identifies_callers() {
            TlsMode::Required
        } else {
            TlsMode::Off
        };
        let guard = Guard {
            nodes: mode,
            clients: mode,
            ..Guard::default()
        };
        let peers = self.config.peers();
        let connect = |book| Peers::over(Arc::new(book), peers, network);
        let config = self.config.clone();
        let address = advertised(&config, &address);
        let parts = self.start_parts(engine, None, &address, connect)?;
        Ok(Node::serve(parts, &config, address, listener, guard))
    }

    /// Returns what opens the engine, which may block for long.
    fn engine_opener(&self) -> impl FnOnce() -> Result<Arc<dyn Engine>, Error> + use<> {
        let brought = self.engine.clone();
        let config = self.config.clone();
        move || brought.map_or_else(|| engine::open(&config), Ok)
    }

    fn start_parts(
        self,
        engine: Arc<dyn Engine>,
        memory: Option<Arc<MemoryLimit>>,
        address: &str,
        connect: impl FnOnce(Addresses) -> Peers,
    ) -> Result<Parts, Error> {
        let mut config = self.config;
        let brought = self.engine.is_some();
        if config.engine == EngineKind::Memory && !brought {
            config.replace.get_or_insert_with(|| FORMER_SELF.to_owned());
        }

        let has_folder = !brought && config.engine != EngineKind::Memory;
        let identity = has_folder.then(|| copied_folder::identity_of(&config.data_dir));
        let around = Surroundings {
            engine,
            folder_identity: identity.transpose()?,
            sync_mode: self.sync_mode,
            random_seed: self.random_seed,
            wall_clock: self.wall_clock,
            address: address.to_owned(),
        };
        let connect = Box::new(|addresses| (self.transport)(connect(addresses)));
        let started = Parts::start_erased(&config, around, connect, &|task| task);
        let parts = started.map_err(|error| {
            if brought {
                error
            } else {
                error.in_folder(&config.data_dir)
            }
        })?;

        if let Some(clock) = self.pause_clock {
            parts.pauses().set_clock(clock);
        }
        if let Some(memory) = memory {
            memory.fit_budget(config.value_bytes_max);
            parts.store().limit_memory(memory.clone());
            parts.services().health.memory.get_or_init(|| memory);
        }
        Ok(parts)
    }
}

/// Returns the address at which other nodes reach the listener that is `bound` to this one.
fn advertised(config: &NodeConfig, bound: &str) -> String {
    let given = config.advertise.clone();
    given.unwrap_or_else(|| reachable(bound.to_owned(), gethostname::gethostname()))
}

/// Returns the address to advertise if none is configured. Other nodes cannot reach `0.0.0.0`, but
/// they can mostly reach a container by its host name.
fn reachable(local: String, host: OsString) -> String {
    match (local.parse::<SocketAddr>(), host.into_string()) {
        (Ok(address), Ok(host)) if address.ip().is_unspecified() => {
            format!("{host}:{}", address.port())
        }
        _ => local,
    }
}

/// A running node. Dropping it stops it without warning, as a crash would; see [`shutdown`](Self::shutdown).
///
/// ```no_run
/// use dynamokv::{Node, NodeConfig};
///
/// #[tokio::main]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let config = NodeConfig::from_toml("bootstrap = true\ndata-dir = \"data/n1\"")?;
///     let node = Node::builder(config).start().await?;
///     node.client().put("milk", "2 l").await?;
///     node.shutdown().await?;
///     Ok(())
/// }
/// ```
pub struct Node {
    parts: Parts,
    address: String,
    server: RunningServer,
    local: Arc<LocalPort>,
    builder: Option<NextBuilder>,
    listeners: Listeners,
}

impl Node {
    fn serve(
        parts: Parts,
        config: &NodeConfig,
        address: String,
        listener: impl Listener,
        guard: Guard,
    ) -> Self {
        let server = parts.services().serve(listener, guard);
        let engine = parts.store().engine().name();
        tracing::info!(node = %parts.id(), %address, cluster = %config.cluster, engine, "listening");
        let node = Self {
            parts,
            address,
            server,
            local: LocalPort::new(),
            builder: None,
            listeners: Listeners::default(),
        };
        node.serve_local();
        node
    }

    /// Returns a builder for a node with this configuration.
    pub fn builder(config: NodeConfig) -> NodeBuilder {
        NodeBuilder::new(config)
    }

    /// The id of the node.
    pub fn id(&self) -> NodeId {
        self.parts.id()
    }

    /// The name of the storage engine.
    pub(crate) fn engine(&self) -> &'static str {
        self.parts.store().engine().name()
    }

    /// The address at which other nodes reach this one, `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The node without its listeners.
    pub fn parts(&self) -> &Parts {
        &self.parts
    }

    /// Completes when the node must stop: it has left as requested ([`Error::Left`]), was removed,
    /// or cannot continue. The caller then calls [`shutdown`](Self::shutdown). After
    /// [`Error::Storage`] the node can be started again once its engine is dropped, as
    /// [`recover`](Self::recover) does.
    pub async fn ended(&self) -> Arc<Error> {
        self.parts.ended().await
    }

    /// Waits until the node is a member of the ring and no membership change is open, for at most
    /// `within`. Returns whether that is so.
    pub async fn wait_until_stable(&self, within: Duration) -> bool {
        self.parts.wait_until_stable(within).await
    }

    /// Stops cleanly: informs the other nodes, finishes requests in progress, syncs, and marks the
    /// stop as clean. The node stays a member, unless it has [left](Self::leave) before.
    ///
    /// # Errors
    /// The failure of the store. The stop then counts as unclean, and the next start numbers its
    /// writes by fresh epochs.
    pub fn shutdown(self) -> BoxFuture<'static, Result<(), Error>> {
        in_own_task(self.stop()).boxed()
    }

    async fn stop(mut self) -> Result<(), Error> {
        self.parts.announce_stop().await;
        self.listeners.stop_for_clients().await;
        tokio::join!(self.local.server.close(), self.server.stop());
        let id = self.id();
        let closed = self.parts.close().await;

        // The port must be free for the next start.
        self.listeners.stop_for_operators().await;
        closed?;
        tracing::info!(node = %id, "stopped");
        Ok(())
    }
}

/// Runs work of the node in a task of its own, which ends if the future is dropped. The work may have
/// to block its thread, and tokio forbids that in a `LocalSet` of the caller.
async fn in_own_task<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    let mut task = JoinSet::new();
    task.spawn(work);
    match task.join_next().await {
        Some(Ok(output)) => output,
        Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime shuts down, and drops the caller too.
        _ => std::future::pending().await,
    }
}

/// Listens on `address`.
async fn open<P: Ports>(ports: &P, address: &str) -> Result<Port<P::Listener>, Error> {
    let opened = ports.open(address).await;
    opened.map_err(|reason| Error::listen(address, reason))
}

fn wall_clock_ms() -> u64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::reachable;

    #[test]
    fn an_unspecified_address_is_advertised_by_host_name() {
        let of = |local: &str| reachable(local.to_owned(), "box".into());
        assert_eq!(of("0.0.0.0:7070"), "box:7070");
        assert_eq!(of("[::]:7070"), "box:7070");
        assert_eq!(of("127.0.0.1:7070"), "127.0.0.1:7070");
        assert_eq!(of("inside:7070"), "inside:7070");
    }
}
