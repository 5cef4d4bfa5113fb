//! The gRPC server of a node: its services, health and reflection on one listener.
//!
//! This file has the settings and the builder. `codec` lists the steps that each call passes.

mod admission;
mod authorize;
mod batch;
mod budgeted;
mod call;
mod codec;
mod health;
mod http1;
mod inbound;
mod keys;
mod kv;
mod late;
mod load;
mod local;
mod panics;
mod paths;
mod peer;
mod pipeline;
mod progress_reports;
mod raw;
mod read_only;
mod reflection;
mod replication;
mod routes;
mod running;
mod screened;
mod shape;
mod traced;
mod walk;
mod watches;

use std::future::{Future, pending};
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::PauseDetector;
use dynamokv_security::Guard;
use dynamokv_serve::{Limit, Listener, Server};
use dynamokv_storage::{KEY_BYTES_MAX, RawStore};
use futures_util::future::{BoxFuture, FutureExt, Shared};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;

use self::codec::Grpc;
use self::routes::Routes;
use crate::pb::dynamo_rpc_server::DynamoRpcServer;
use crate::pb::kv_server::KvServer;
use crate::pb::raw_kv_server::RawKvServer;
use crate::{PeerService, Result, pb};

pub use self::health::Health;
pub use self::kv::KvFrontEnd;
pub use self::load::Load;
pub use self::local::{LocalChannel, LocalServer};
pub use self::running::RunningServer;

/// Limits of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerConfig {
    /// Greatest value that a client may write, in bytes. The same as that of the store.
    pub value_bytes_max: usize,
    /// Greatest message between nodes, in bytes. It must exceed the total size of the siblings of a
    /// key, or they cannot be transferred.
    pub peer_message_bytes_max: usize,
    /// Greatest timeout that is taken from the deadline of a call. The same as the greatest timeout
    /// of the coordinator.
    pub timeout_max: Duration,
    /// Client requests in progress; further ones fail with RESOURCE_EXHAUSTED.
    pub client_requests_max: usize,
    /// Requests of other nodes in progress, without gossip; further ones fail with
    /// RESOURCE_EXHAUSTED.
    pub peer_requests_max: usize,
    /// Open connections. For a further one, the connection that was idle for the longest time is
    /// closed; if none is idle, the new one is refused.
    pub connections_max: usize,
    /// Concurrent streams on one connection; further ones wait at the client. All requests of
    /// another node share one connection.
    pub streams_max: u32,
    /// Time in which requests may finish after the server was told to stop; then their connections
    /// are closed.
    pub stop_grace: Duration,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            value_bytes_max: 4 << 20,
            peer_message_bytes_max: 256 << 20,
            timeout_max: Duration::from_secs(60),
            client_requests_max: 4096,
            peer_requests_max: 8192,
            connections_max: 4096,
            streams_max: 4096,
            stop_grace: Duration::from_secs(5),
        }
    }
}

impl ServerConfig {
    /// Returns the greatest message of a client: twice the limit of a value, so that a value that
    /// is too large gets an error with field and limit.
    /// However small that limit is, clients may send many values in one message.
    pub fn client_message_bytes_max(&self) -> usize {
        self.value_bytes_max
            .saturating_add(KEY_BYTES_MAX)
            .saturating_mul(2)
            .max(CLIENT_MESSAGE_BYTES_MIN)
    }
}

const CLIENT_MESSAGE_BYTES_MIN: usize = 8 << 20;

/// Registers the services of a node, then serves them. Health and reflection are always included.
/// Health is NOT_SERVING until [`Health::set_ready`].
pub struct ServerBuilder {
    pub(crate) config: ServerConfig,
    routes: Routes,
    services: Vec<&'static str>,
    load: Load,
    health: Health,
    server: Server,
    http_address: Option<String>,
    front_end: Option<KvFrontEnd>,
}

/// Completes when the connection of a stream is to end. The stream then ends, because it would
/// delay that. Requests that open a stream have it in their extensions.
type Stopping = Shared<BoxFuture<'static, ()>>;

/// Returns a `Stopping` that never completes, for a handler that is called without a server.
fn never() -> Stopping {
    pending().boxed().shared()
}

fn stopping_of<M>(request: &mut tonic::Request<M>) -> Stopping {
    request.extensions_mut().remove().unwrap_or_else(never)
}

impl ServerBuilder {
    /// Creates a server without services.
    pub fn new(config: ServerConfig) -> Self {
        let server = Server::new(config.connections_max);
        let load = Load {
            clients: Limit::new(
                config.client_requests_max,
                "client requests are in progress on this node",
            ),
            peers: Limit::new(
                config.peer_requests_max,
                "peer requests are in progress on this node",
            ),
            connections: server.connections(),
        };
        Self {
            routes: Routes::default(),
            services: Vec::new(),
            load,
            health: Health::default(),
            server,
            http_address: None,
            front_end: None,
            config,
        }
    }

    /// Serves `Store`, `Kv` and `Items`.
    #[must_use]
    pub fn store(mut self, mut front_end: KvFrontEnd) -> Self {
        front_end.timeout_max = self.config.timeout_max;
        self.front_end = Some(front_end.clone());

        let limit = self.config.client_message_bytes_max();
        let store = pb::store_server::StoreServer::new(front_end.clone());
        self.routes
            .add_service(store.max_decoding_message_size(limit))
            .add_service(KvServer::new(front_end.clone()).max_decoding_message_size(limit))
            .add_service(pb::items_server::ItemsServer::new(front_end));
        self.services.extend([
            pb::store_server::SERVICE_NAME,
            pb::kv_server::SERVICE_NAME,
            pb::items_server::SERVICE_NAME,
        ]);
        self
    }

    /// Serves `RawKV`, which exposes a local store without replication or versions.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use dynamokv_rpc::{ServerBuilder, ServerConfig, pb};
    /// use dynamokv_rpc::storage::{Family, MemoryEngine, RawOptions, RawStore};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let engine = Arc::new(MemoryEngine::new([Family::DEFAULT]));
    /// let store = Arc::new(RawStore::open(engine, RawOptions::default())?);
    ///
    /// let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    /// let address = listener.local_addr()?;
    /// let server = ServerBuilder::new(ServerConfig::default()).raw(store);
    /// server.health().set_ready(true);
    /// let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    /// let serving = tokio::spawn(server.serve(listener, async { stopped.await.unwrap_or(()) }));
    ///
    /// let mut client = pb::raw_kv_client::RawKvClient::connect(format!("http://{address}")).await?;
    /// let (family, key) = (String::new(), "milk".into());
    /// client.raw_put(pb::RawPutRequest { family, key, value: "1 l".into() }).await?;
    /// let (family, key) = (String::new(), "milk".into());
    /// let got = client.raw_get(pb::RawGetRequest { family, key }).await?.into_inner();
    /// assert_eq!(got.value, "1 l");
    ///
    /// let _ = stop.send(());
    /// drop(client);
    /// serving.await??;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn raw(mut self, store: Arc<RawStore>) -> Self {
        let server = RawKvServer::new(raw::Handler::new(store))
            .max_decoding_message_size(self.config.client_message_bytes_max());
        self.routes.add_service(server);
        self.services.push(pb::raw_kv_server::SERVICE_NAME);
        self
    }

    /// Serves `DynamoRPC` and `Peer`.
    #[must_use]
    pub fn peer(mut self, service: Arc<impl PeerService>) -> Self {
        let handler = Arc::new(peer::Handler::new(service, self.load.peers.clone()));
        let limit = self.config.peer_message_bytes_max;
        let calls = pb::peer_server::PeerServer::from_arc(Arc::clone(&handler));
        self.routes
            .add_service(calls.max_decoding_message_size(limit))
            .add_service(DynamoRpcServer::from_arc(handler).max_decoding_message_size(limit));
        self.services.extend([
            pb::dynamo_rpc_server::SERVICE_NAME,
            pb::peer_server::SERVICE_NAME,
        ]);
        self
    }

    /// Serves a gRPC service of your own, such as a server that tonic has generated.
    ///
    /// The limits of requests do not apply to it. If the [guard](Self::guard) requires identities,
    /// so does the service; each request has the caller's
    /// [`Access`](dynamokv_security::Access) in its extensions.
    #[must_use]
    pub fn add_service<S>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = !, Future: Send + 'static>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
    {
        self.routes.add_service(service);
        self.services.push(S::NAME);
        self
    }

    /// Refuses the calls that have waited during a pause of this process, except for reads. After a
    /// pause of more than 30 s, connections are closed unread. The detector must
    /// [run](PauseDetector::run).
    #[must_use]
    pub fn close_after_pauses(self, pauses: Arc<PauseDetector>) -> Self {
        let server = self.server.close_after_pauses(Some(pauses));
        Self { server, ..self }
    }

    /// Uses TLS and checks callers by these rules. By default everything is allowed.
    #[must_use]
    pub fn guard(self, guard: Arc<Guard>) -> Self {
        let server = self.server.guard(guard);
        Self { server, ..self }
    }

    /// Sets the address at which this process serves keys by HTTP, if it does. The answer to a
    /// request in HTTP/1 names it.
    #[must_use]
    pub fn http_address(self, http_address: Option<String>) -> Self {
        Self {
            http_address,
            ..self
        }
    }

    /// Sets and reads the health of the server.
    pub fn health(&self) -> Health {
        self.health.clone()
    }

    /// Returns the load of the server and its limits.
    pub fn load(&self) -> Load {
        self.load.clone()
    }

    /// Serves until `shutdown` completes. Then health becomes NOT_SERVING, the listener is closed,
    /// and requests in progress have [`ServerConfig::stop_grace`] to finish.
    ///
    /// Dropping the future closes every connection at once, as a crash would.
    ///
    /// # Errors
    /// [`Error::Serve`](crate::Error::Serve) if the descriptors are invalid.
    pub async fn serve(
        self,
        listener: impl Listener,
        shutdown: impl Future<Output = ()> + Send,
    ) -> Result<()> {
        let grace = self.config.stop_grace;
        self.serve_until(listener, shutdown.map(|()| grace)).await
    }

    /// Like [`serve`](Self::serve), with the grace time that `stop` returns.
    async fn serve_until(
        mut self,
        listener: impl Listener,
        stop: impl Future<Output = Duration>,
    ) -> Result<()> {
        reflection::add_to(&mut self.routes)?;
        let (mut health, health_service) = self.health.service(self.services);
        // Before the first connection, so that no service is reported as serving too early.
        health.report().await;
        self.routes.add_service(health_service);

        let streams_max = self.config.streams_max;
        let grpc = Grpc::new(
            self.routes,
            self.front_end,
            self.load,
            streams_max,
            self.http_address.as_deref(),
        );
        let stop = stop.inspect(|_| self.health.stop());
        tokio::select! {
            biased;
            () = self.server.serve(listener, grpc, stop) => {}
            () = health.follow() => {}
        }
        Ok(())
    }
}

impl std::fmt::Debug for ServerBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServerBuilder")
            .field("config", &self.config)
            .field("services", &self.services)
            .finish_non_exhaustive()
    }
}
