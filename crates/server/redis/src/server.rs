//! The entry of this crate. A `FrontEnd` speaks the Redis protocol for a store, and holds what its
//! connections share. A `Server` serves one on a TCP port.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use dynamokv_api::{Slots, Store};
use dynamokv_security::Guard;
use dynamokv_serve::ports::{Port, Ports, Tcp};
use dynamokv_serve::time_slices::TimeSlices;
use dynamokv_serve::{Codec, Connection, Limit, Listener, PauseDetector, Running, Session};
use tokio::time::Instant;

use crate::client::Client;
use crate::connections::Connections;
use crate::crdt::Cursors;
use crate::keyless::Reports;
use crate::link::Link;
use crate::ping::Passes;
use crate::scripts::Scripts;
use crate::{Config, pipeline};

/// Serves Redis clients from a store.
pub struct FrontEnd {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) config: Config,
    /// The source of the idempotency keys of writes.
    pub(crate) slots: Slots,
    /// The requests of all pipelines in progress, without the first of each.
    pub(crate) overlapping: Limit,
    pub(crate) scripts: Scripts,
    /// Shares the CPU time of the serving threads among the keyspaces.
    pub(crate) slices: TimeSlices,
    pub(crate) connections: Connections,
    /// `None` behind a server of the caller.
    pub(crate) connection_limit: Option<Limit>,
    /// The refused commands that were reported to a node lately.
    pub(crate) reports: Reports,
    /// Whether a new connection assumes that the keyspace `redis` keeps no siblings, and so need
    /// not ask a node. A [`Server`] assumes that only once a node has said so. Without one it is
    /// assumed from the start, since the caller's own store may not answer such queries.
    pub(crate) presumes_programs: AtomicBool,
    pub(crate) cursors: Cursors,
    /// When each keyspace has last passed the check of `PING`.
    pub(crate) passes: Passes,
    pub(crate) started: Instant,
}

impl FrontEnd {
    /// Creates a front end. Its idempotency keys follow `random`, which must differ for each
    /// process and start.
    pub fn new(store: Arc<dyn Store>, config: Config, random: u64) -> Self {
        Self {
            store,
            scripts: Scripts::default(),
            slices: TimeSlices::default(),
            overlapping: Limit::new(config.in_flight_max / 4, "requests overlap"),
            config,
            slots: Slots::new(random),
            connections: Connections::default(),
            connection_limit: None,
            reports: Reports::default(),
            presumes_programs: true.into(),
            cursors: Cursors::default(),
            passes: Passes::default(),
            started: Instant::now(),
        }
    }
}

impl Codec for FrontEnd {
    const TOO_MANY_CONNECTIONS: &'static [u8] = b"-ERR max number of clients reached\r\n";
    const OUTLASTS_PAUSES: bool = true;

    async fn serve(&self, stream: impl Connection, session: Session) -> io::Result<()> {
        let link = Link::new(stream, session.slot().account());
        pipeline::serve(Client::new(self, &session), link).await
    }
}

/// A port for Redis clients. Dropping it closes all connections.
pub struct Server {
    address: String,
    connections: Limit,
    running: Running,
}

impl Server {
    /// Listens on `address`, `host:port`; port 0 selects a free one. `guard` has the rules for TLS
    /// and identities. After a pause of this process that `pauses` detects, the writes that
    /// were sent before its end are refused.
    ///
    /// # Errors
    /// Fails if it cannot listen on the address.
    pub async fn start(
        address: &str,
        front_end: FrontEnd,
        connections_max: usize,
        guard: Arc<Guard>,
        pauses: Option<Arc<PauseDetector>>,
    ) -> io::Result<Self> {
        let port = Tcp.open(address).await?;
        Ok(Self::start_on(
            port,
            front_end,
            connections_max,
            guard,
            pauses,
        ))
    }

    /// Like [`start`](Self::start), on a port that is open.
    #[doc(hidden)]
    pub fn start_on(
        Port { listener, address }: Port<impl Listener>,
        mut front_end: FrontEnd,
        connections_max: usize,
        guard: Arc<Guard>,
        pauses: Option<Arc<PauseDetector>>,
    ) -> Self {
        let server = dynamokv_serve::Server::new(connections_max).guard(guard);
        let server = server.close_after_pauses(pauses);
        let connections = server.connections();
        front_end.connection_limit = Some(connections.clone());
        front_end.presumes_programs = false.into();

        let running = Running::spawn(|stop| server.serve(listener, front_end, stop));
        Self {
            address,
            connections,
            running,
        }
    }

    /// The local address.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The limit of open connections, to read its use.
    pub fn connections(&self) -> Limit {
        self.connections.clone()
    }

    /// Takes no further commands, and waits up to `grace` for those that have arrived.
    pub async fn stop(mut self, grace: Duration) {
        self.running.stop(grace).await;
    }
}
