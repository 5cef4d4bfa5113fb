//! The front end, and a port that serves it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use dynamokv_api::{Slots, Store};
use dynamokv_security::Guard;
use dynamokv_serve::{Codec, Connection, PauseDetector, Running, Session};
use tokio::net::TcpListener;

use crate::client::Client;
use crate::link::Link;
use crate::scripts::Scripts;
use crate::{Config, pipeline};

/// Serves Redis clients from a store.
pub struct FrontEnd {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) config: Config,
    pub(crate) slots: Slots,
    pub(crate) scripts: Scripts,
    connections: AtomicI64,
}

impl FrontEnd {
    /// Creates a front end. Its idempotency keys follow `random`, which must differ for each
    /// process and start.
    pub fn new(store: Arc<dyn Store>, config: Config, random: u64) -> Self {
        Self {
            store,
            scripts: Scripts::new(config.runs_scripts),
            config,
            slots: Slots::new(random),
            connections: AtomicI64::new(0),
        }
    }
}

impl Codec for FrontEnd {
    async fn serve(&self, stream: impl Connection, session: Session) -> io::Result<()> {
        let id = self.connections.fetch_add(1, Relaxed) + 1;
        pipeline::serve(Client::new(self, &session, id), Link::new(stream)).await
    }
}

/// A port for Redis clients. Dropping it closes all connections.
pub struct Server {
    address: String,
    running: Running,
}

impl Server {
    /// Listens on `address`, `host:port`; port 0 selects a free one. `guard` has the rules for TLS
    /// and identities. After a pause of this process that `pauses` detects, all connections are
    /// closed unread.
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
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?.to_string();
        let server = dynamokv_serve::Server::new(connections_max).guard(guard);
        let server = server.close_after_pauses(pauses);
        let running = Running::spawn(|stop| server.serve(listener, front_end, stop));
        Ok(Self { address, running })
    }

    /// The local address.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Takes no further commands, and waits up to `grace` for those that have arrived.
    pub async fn stop(mut self, grace: Duration) {
        self.running.stop(grace).await;
    }
}
