//! Starts and stops a gateway: a process that stores no data, and forwards requests to the nodes.

use std::future::Future;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::Store;
use dynamokv_http::Server as HttpServer;
use dynamokv_redis::{FrontEnd, Server as RedisServer};
use dynamokv_rpc::{KvFrontEnd, PauseDetector, RunningServer, ServerBuilder, machine_clock};
use dynamokv_security::{ClientSecurity, Guard, Role, TlsMode};
use dynamokv_serve::Listener;
use dynamokv_serve::ports::{Port, Ports, Tcp};
use dynamokv_serve::system::System;
use dynamokv_settings::{Invalid, Schema};
use tokio::task::JoinHandle;

use crate::GatewayConfig;
use crate::metrics::Scrape;
use crate::upstream::Upstream;

/// Why a gateway does not start. Nothing is running then.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is invalid: correct it.
    #[error("configuration: {0}")]
    Config(#[from] Invalid),
    /// The address cannot be used: choose another one, or stop the process that uses it.
    #[error("cannot listen on {address}: {reason}")]
    Listen {
        /// The address.
        address: String,
        /// The error of the operating system.
        reason: std::io::Error,
    },
}

/// A running gateway. Dropping it closes its connections.
///
/// It has no state, so any number of gateways can run behind a load balancer.
pub struct Gateway {
    http: HttpServer,
    admin: Option<HttpServer>,
    grpc: Option<Grpc>,
    redis: Option<RedisServer>,
    upstream: Upstream,
    /// Connects to the cluster, detects pauses and follows the memory limit; ends with the gateway.
    _background: AbortOnDrop,
}

struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

struct Grpc {
    address: String,
    server: RunningServer,
}

/// Runs a gateway until `stop` completes. Requests in progress then have 5 s to finish.
///
/// # Errors
/// The reason why it does not start.
pub async fn serve(config: GatewayConfig, stop: impl Future<Output = ()>) -> Result<(), Error> {
    let gateway = Gateway::start(config).await?;
    stop.await;
    gateway.stop().await;
    Ok(())
}

impl Gateway {
    /// Starts to listen, and connects to the cluster. Until then, requests get 503 or UNAVAILABLE.
    /// Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The reason why it does not start.
    pub async fn start(config: GatewayConfig) -> Result<Self, Error> {
        let pauses = PauseDetector::default();
        pauses.set_clock(machine_clock());
        Self::start_on(config, &Tcp, None, pauses).await
    }

    /// Starts on the network and the clock of a test. `to_nodes` replaces the configured way to
    /// connect to the nodes.
    #[doc(hidden)]
    pub async fn start_on(
        config: GatewayConfig,
        ports: &impl Ports,
        to_nodes: Option<ClientSecurity>,
        pauses: PauseDetector,
    ) -> Result<Self, Error> {
        Schema::of::<GatewayConfig>().check(&config)?;
        let config = config.with_plain_addresses()?;
        let loaded = config.security().load_as(Role::Gateway);
        let (guard, security) = loaded.map_err(|(key, reason)| Invalid::new(key, reason))?;
        let open_ports = config.open_ports(&guard);
        for (port, address) in &open_ports {
            let help = "remove `tls-clients`, or set `insecure = true` if this is intended";
            tracing::warn!(port, address, help, "port open to everyone");
        }
        // The gateway passes the access tokens of its clients on to the nodes.
        let forwards_plainly = guard.clients != TlsMode::Off && guard.nodes != TlsMode::Required;
        // `leaves_open` holds here for a seed on another machine.
        if forwards_plainly
            && config
                .seeds
                .iter()
                .any(|seed| guard.leaves_open(seed, true))
        {
            let help = "set `tls-nodes` to `required`";
            tracing::warn!(help, "tokens may travel in plain text");
        }

        let guard = Arc::new(guard);
        let pauses = Arc::new(pauses);
        let to_nodes = to_nodes.unwrap_or(security);
        let (upstream, connecting) = Upstream::new(&config, to_nodes, Arc::clone(&pauses));
        let memory = follow_memory_limit(&config);

        let grpc = match &config.grpc_listen {
            Some(address) => {
                let around = (Arc::clone(&pauses), Arc::clone(&guard));
                let port = open(ports, address).await?;
                Some(Grpc::start(port, &config, upstream.clone(), around))
            }
            None => None,
        };
        let redis = match &config.redis_listen {
            Some(address) => {
                let store = Arc::new(upstream.clone());
                let random = RandomState::new().hash_one(0);
                let front_end = FrontEnd::new(store, config.redis()?, random);
                let max = config.connections_max;
                let guard = Arc::clone(&guard);
                let pauses = Some(Arc::clone(&pauses));
                let port = open(ports, address).await?;
                Some(RedisServer::start_on(port, front_end, max, guard, pauses))
            }
            None => None,
        };

        let routes = dynamokv_http::key_routes(Arc::new(upstream.clone()), config.http());
        let scrape = Scrape {
            upstream: upstream.clone(),
            started: tokio::time::Instant::now(),
            pauses: Arc::clone(&pauses),
            guard: Arc::clone(&guard),
            open_ports: open_ports.len(),
            redis_connections: redis.as_ref().map(RedisServer::connections),
        };
        let routes = dynamokv_http::probes(scrape.clone()).fallback_service(routes);
        let hosts = config.hosts()?;
        let serve_http = |port, routes, max, pauses| {
            let guard = Arc::clone(&guard);
            let store: Arc<dyn Store> = Arc::new(upstream.clone());
            HttpServer::start_on(port, routes, max, pauses, guard, hosts.clone(), Some(store))
        };
        let port = open(ports, &config.http_listen).await?;
        let http = serve_http(
            port,
            routes,
            config.connections_max,
            Some(Arc::clone(&pauses)),
        );
        let admin = match &config.admin_listen {
            Some(address) => {
                let routes = dynamokv_http::operators(scrape);
                let port = open(ports, address).await?;
                Some(serve_http(port, routes, ADMIN_CONNECTIONS_MAX, None))
            }
            None => None,
        };

        Ok(Self {
            http,
            admin,
            grpc,
            redis,
            upstream,
            _background: AbortOnDrop(tokio::spawn(async move {
                tokio::join!(connecting, pauses.run(), memory);
            })),
        })
    }

    /// The address of the HTTP port.
    pub fn http_address(&self) -> &str {
        self.http.address()
    }

    /// The address of the admin port, if there is one.
    pub fn admin_address(&self) -> Option<&str> {
        self.admin.as_ref().map(HttpServer::address)
    }

    /// The address of the gRPC port, if there is one.
    pub fn grpc_address(&self) -> Option<&str> {
        self.grpc.as_ref().map(|grpc| grpc.address.as_str())
    }

    /// The address of the port for Redis clients, if there is one.
    pub fn redis_address(&self) -> Option<&str> {
        self.redis.as_ref().map(RedisServer::address)
    }

    /// Returns whether it has connected to the cluster.
    pub fn is_connected(&self) -> bool {
        self.upstream.is_connected()
    }

    /// Refuses new requests, and waits up to 5 s for those in progress.
    pub async fn stop(mut self) {
        let stop_grpc = async {
            if let Some(grpc) = &mut self.grpc {
                grpc.server.stop().await;
            }
        };
        let stop_redis = async {
            if let Some(redis) = self.redis {
                redis.stop(GRACE).await;
            }
        };
        tokio::join!(self.http.stop(GRACE), stop_grpc, stop_redis);
    }
}

impl Grpc {
    fn start(
        Port { listener, address }: Port<impl Listener>,
        config: &GatewayConfig,
        upstream: Upstream,
        (pauses, guard): (Arc<PauseDetector>, Arc<Guard>),
    ) -> Self {
        let builder = ServerBuilder::new(config.grpc())
            .close_after_pauses(pauses)
            .http_address(Some(config.http_listen.clone()))
            .guard(Arc::clone(&guard));
        let store = Arc::new(upstream.clone());
        let known = upstream.clone();
        let builder = builder.store(KvFrontEnd::new(store, move || known.topology()));
        let health = builder.health();
        let server = RunningServer::spawn(builder, listener, async move {
            upstream.connected().await;
            loop {
                // Clients refuse a certificate that has expired, or is not meant for a server.
                let has_certificate = !guard.has_expired() && !guard.lacks_server_auth();
                health.set_ready(has_certificate && upstream.check_ready().await.is_ok());
                tokio::time::sleep(CHECK_EVERY).await;
            }
        });
        Self { address, server }
    }
}

/// Fits the budget of requests and replies into the memory limit, now and while the future runs.
fn follow_memory_limit(config: &GatewayConfig) -> impl Future<Output = ()> + use<> {
    let system = System::new(None);
    let bounds = dynamokv_redis::reply_bounds(config.value_bytes_max);
    system.fit_budget(bounds);

    async move {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            system.fit_budget(bounds);
        }
    }
}

async fn open<P: Ports>(ports: &P, address: &str) -> Result<Port<P::Listener>, Error> {
    ports.open(address).await.map_err(|reason| Error::Listen {
        address: address.to_owned(),
        reason,
    })
}

/// Only monitoring tools connect to the admin port.
const ADMIN_CONNECTIONS_MAX: usize = 64;
const CHECK_EVERY: Duration = Duration::from_secs(1);
const GRACE: Duration = Duration::from_secs(5);
