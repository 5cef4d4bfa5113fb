//! Opens the two HTTP ports: `http-listen` for the keys of clients, and `admin-listen` for
//! operators' tools, such as health probes and Prometheus.

use std::fmt;
use std::sync::Arc;

use dynamokv_api::Store;
use dynamokv_http::{AdminTarget, Limits, Page, Router, Server};
use dynamokv_security::Guard;
use dynamokv_serve::ports::Ports;
use futures_util::FutureExt;

use super::Listening;
use crate::process::open;
use crate::process::running::Running;
use crate::{Error, NodeConfig};

/// Greatest number of connections to the port for operators' tools.
const ADMIN_CONNECTIONS_MAX: usize = 64;

impl Running {
    pub(super) async fn serve_http(
        &mut self,
        config: &NodeConfig,
        ports: &impl Ports,
        guard: &Arc<Guard>,
    ) -> Result<(), Error> {
        let serve = |port, routes, max, pauses| -> Result<Listening, Error> {
            let guard = Arc::clone(guard);
            let hosts = config.hosts()?;
            let store: Arc<dyn Store> = self.parts.service();
            let server = Server::start_on(port, routes, max, pauses, guard, hosts, Some(store));
            tracing::info!(address = server.address(), "listening for HTTP");
            Ok(server.into())
        };

        if let Some(address) = &config.http_listen {
            let routes = dynamokv_http::probes(self.scrape()).merge(self.key_routes(config));
            let pauses = Some(Arc::clone(self.parts.pauses()));
            let port = open(ports, address).await?;
            self.listeners.http = Some(serve(port, routes, config.connections_max, pauses)?);
        }

        if let Some(address) = &config.admin_listen {
            let routes = dynamokv_http::operators(self.scrape());
            let port = open(ports, address).await?;
            self.listeners.admin = Some(serve(port, routes, ADMIN_CONNECTIONS_MAX, None)?);
        }
        Ok(())
    }

    pub(super) fn key_routes(&self, config: &NodeConfig) -> Router {
        let limits = Limits {
            value_bytes_max: config.value_bytes_max,
            requests_max: config.in_flight_max,
        };
        dynamokv_http::key_routes(self.parts.service(), limits)
    }
}

impl From<Server> for Listening {
    fn from(server: Server) -> Self {
        Self {
            address: server.address().to_owned(),
            stop: Box::new(|grace| server.stop(grace).boxed()),
        }
    }
}

/// Answers the probes of a process that has no node yet.
pub(super) async fn serve_not_ready(address: &str, guard: Guard) -> Result<Listening, Error> {
    let routes = dynamokv_http::probes(NoNode);
    let started = Server::start_guarded(address, routes, ADMIN_CONNECTIONS_MAX, None, guard.into());
    let server = started.await;
    Ok(server
        .map_err(|reason| Error::listen(address, reason))?
        .into())
}

#[derive(Clone)]
struct NoNode;

impl AdminTarget for NoNode {
    async fn ready(&self) -> Result<(), String> {
        Err("the store is not open yet".to_owned())
    }

    fn metrics(&self, _: &mut Page<'_>) -> fmt::Result {
        Ok(())
    }
}
