//! Opens and closes the ports beside that of gRPC: HTTP, Redis and the console. Each has a Cargo
//! feature, so that a program that embeds the node compiles only those that it opens. The settings
//! refuse a port whose feature is missing.

#[cfg(feature = "console")]
mod console;
#[cfg(feature = "http")]
mod http;
#[cfg(feature = "redis")]
mod redis;
mod stand_by;

use std::net::SocketAddr;
use std::time::Duration;

use dynamokv_serve::Limit;
use dynamokv_serve::ports::Ports;
use futures_util::future::BoxFuture;

pub(super) use self::stand_by::StandBy;
use super::running::Running;
use crate::services::http_addresses;
use crate::services::scrape::Scrape;
use crate::{Error, NodeConfig};

/// Longest wait at a stop for HTTP requests and Redis commands in progress.
const GRACE: Duration = Duration::from_secs(5);

/// The open ports of a node. Dropping them closes their connections.
#[derive(Default)]
pub(super) struct Listeners {
    http: Option<Listening>,
    admin: Option<Listening>,
    console: Option<Listening>,
    redis: Option<Listening>,
    redis_connections: Option<Limit>,
}

impl Listeners {
    /// Closes the ports of clients, after their requests in progress.
    pub(super) async fn stop_for_clients(&mut self) {
        let ports = [self.console.take(), self.http.take(), self.redis.take()];
        for port in ports.into_iter().flatten() {
            (port.stop)(GRACE).await;
        }
    }

    /// Closes the port for operators' tools.
    pub(super) async fn stop_for_operators(&mut self) {
        if let Some(port) = self.admin.take() {
            (port.stop)(Duration::ZERO).await;
        }
    }
}

/// A server of any protocol.
struct Listening {
    address: String,
    /// Owns the server, and stops it with a grace time.
    stop: Box<dyn FnOnce(Duration) -> BoxFuture<'static, ()> + Send + Sync>,
}

impl Running {
    /// Sets each port to the address that it has, so that a later start keeps a port that the system
    /// has chosen.
    pub(super) fn pin_ports(&self, config: &mut NodeConfig) {
        let address = |port: &Option<Listening>| Some(port.as_ref()?.address.clone());

        // A name in `listen` also goes into the certificate, and so must stay.
        if config.listen.ends_with(":0") {
            config.listen.clone_from(&self.bound);
        }
        config.admin_listen = address(&self.listeners.admin);
        config.http_listen = address(&self.listeners.http);
        config.console_listen = address(&self.listeners.console);
        config.redis_listen = address(&self.listeners.redis);
    }

    /// Returns what the metrics and the health probes read.
    pub(super) fn scrape(&self) -> Scrape {
        Scrape {
            service: self.parts.services(),
            load: self.server.load(),
            redis_connections: self.listeners.redis_connections.clone(),
            health: self.server.health(),
        }
    }

    /// Opens the configured ports for Redis and HTTP.
    #[cfg_attr(
        not(any(feature = "http", feature = "redis")),
        expect(unused_variables)
    )]
    pub(super) async fn open_ports(
        &mut self,
        config: &NodeConfig,
        ports: &impl Ports,
    ) -> Result<(), Error> {
        let guard = self.parts.guard();

        // First, since the metrics count its connections.
        #[cfg(feature = "redis")]
        self.serve_redis(config, ports, &guard).await?;
        #[cfg(feature = "http")]
        self.serve_http(config, ports, &guard).await?;
        Ok(())
    }

    /// Tells the other members where this node serves HTTP, or that it does not.
    pub(super) fn announce_http(&self) -> Result<(), Error> {
        let port = self.listeners.http.as_ref();
        let reached = port.map(|port| self.as_reached(&port.address));
        http_addresses::announce(&self.parts.services().core, reached.as_deref())
    }

    /// Returns the address of a port as other machines reach it.
    fn as_reached(&self, port: &str) -> String {
        match (port.parse::<SocketAddr>(), self.address.rsplit_once(':')) {
            (Ok(local), Some((host, _))) if local.ip().is_unspecified() => {
                format!("{host}:{}", local.port())
            }
            _ => port.to_owned(),
        }
    }
}
