//! Starts and stops an HTTP server on one port. Each `start_` function adds options to the one
//! before. A *pause* is a time in which the process did not run, so that requests may have become
//! stale.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use dynamokv_api::Store;
use dynamokv_security::Guard;
use dynamokv_serve::ports::{Port, Ports, Tcp};
use dynamokv_serve::{Listener, PauseDetector, Running};
use tokio::net::TcpListener;

use crate::codec::{Front, Http};
use crate::watch::waiters::Waiters;
use crate::{AllowedHosts, Site};

/// A running HTTP server. Dropping it closes all connections.
pub struct Server {
    address: String,
    running: Running,
}

impl Server {
    /// Listens on `address`, `host:port` (port 0 selects a free one), and serves `routes`.
    ///
    /// Idle connections stay open for longer than load balancers keep theirs. If `connections_max`
    /// is reached, the connection that was idle for the longest time is closed for a new one, or
    /// the new one waits if none is idle. A connection is closed if the head of a request takes
    /// more than a minute.
    ///
    /// # Errors
    /// Fails if it cannot listen on the address.
    pub async fn start(address: &str, routes: Router, connections_max: usize) -> io::Result<Self> {
        Self::start_with_pause_detector(address, routes, connections_max, None).await
    }

    /// Like [`start`](Self::start). After a pause of this process, all connections are closed
    /// without reading the data that waited in them.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub async fn start_with_pause_detector(
        address: &str,
        routes: Router,
        connections_max: usize,
        pauses: Option<Arc<PauseDetector>>,
    ) -> io::Result<Self> {
        Self::start_guarded(address, routes, connections_max, pauses, Arc::default()).await
    }

    /// Like [`start_with_pause_detector`](Self::start_with_pause_detector), with TLS and identities
    /// by the rules of `guard`.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub async fn start_guarded(
        address: &str,
        routes: Router,
        connections_max: usize,
        pauses: Option<Arc<PauseDetector>>,
        guard: Arc<Guard>,
    ) -> io::Result<Self> {
        let hosts = AllowedHosts::default();
        Self::start_for_hosts(address, routes, connections_max, pauses, guard, hosts).await
    }

    /// Like [`start_guarded`](Self::start_guarded). Unless `guard` requires identities, requests
    /// for other names than `hosts` are refused.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub async fn start_for_hosts(
        address: &str,
        routes: Router,
        connections_max: usize,
        pauses: Option<Arc<PauseDetector>>,
        guard: Arc<Guard>,
        hosts: AllowedHosts,
    ) -> io::Result<Self> {
        let port = Tcp.open(address).await?;
        Ok(Self::start_on(
            port,
            routes,
            connections_max,
            pauses,
            guard,
            hosts,
            None,
        ))
    }

    /// Like [`start_for_hosts`](Self::start_for_hosts), on a port that is open. Responses name the
    /// cluster of `store`, and requests for another one are refused. With a store, connections stay
    /// open after a pause, so only [`key_routes`](crate::key_routes) may write.
    #[doc(hidden)]
    pub fn start_on(
        port: Port<impl Listener>,
        routes: Router,
        connections_max: usize,
        pauses: Option<Arc<PauseDetector>>,
        guard: Arc<Guard>,
        hosts: AllowedHosts,
        store: Option<Arc<dyn Store>>,
    ) -> Self {
        let server = dynamokv_serve::Server::new(connections_max).close_after_pauses(pauses);
        Self::spawn(
            server.guard(guard),
            port,
            routes,
            Front::Hosts(hosts),
            store,
        )
    }

    /// Serves browsers on a listener. `site` sees each request first, and `guard` those for `routes`.
    /// Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if the listener has no address.
    pub fn start_site(
        listener: TcpListener,
        (site, routes): (Arc<dyn Site>, Router),
        connections_max: usize,
        guard: Arc<Guard>,
    ) -> io::Result<Self> {
        let server = dynamokv_serve::Server::new(connections_max);
        let address = listener.local_addr()?.to_string();
        let port = Port { listener, address };
        let front = Front::Site(site);
        Ok(Self::spawn(server.guard(guard), port, routes, front, None))
    }

    fn spawn(
        server: dynamokv_serve::Server,
        Port { listener, address }: Port<impl Listener>,
        routes: Router,
        front: Front,
        store: Option<Arc<dyn Store>>,
    ) -> Self {
        let waiters = Waiters::new(server.connections().usage().max);
        let http = Http {
            routes,
            front,
            waiters,
            store,
        };

        let running = Running::spawn(|stop| server.serve(listener, http, stop));
        Self { address, running }
    }

    /// The local address.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Refuses new requests, ends watches, and waits up to `grace` for other requests.
    pub async fn stop(mut self, grace: Duration) {
        self.running.stop(grace).await;
    }
}
