//! A node from one start to its stop: its parts, behind their ports.

use std::sync::Arc;

use dynamokv_rpc::{Listener, RunningServer};
use dynamokv_security::Guard;

use super::embedded::LocalPort;
use super::listeners::Listeners;
use super::parts::Parts;
use crate::{Error, NodeConfig};

/// Dropping it closes the ports without warning.
pub(super) struct Running {
    pub(super) parts: Arc<Parts>,
    /// The address at which other nodes reach this one.
    pub(super) address: String,
    /// The address of the listener for gRPC.
    pub(super) bound: String,
    pub(super) server: RunningServer,
    pub(super) listeners: Listeners,
}

impl Running {
    pub(super) fn serve(
        parts: Parts,
        config: &NodeConfig,
        address: String,
        bound: String,
        listener: impl Listener,
        guard: Guard,
    ) -> Self {
        let server = parts.services().serve(listener, guard);
        let engine = parts.store().engine().name();
        tracing::info!(node = %parts.id(), %address, cluster = %config.cluster, engine, "listening");
        Self {
            parts: Arc::new(parts),
            address,
            bound,
            server,
            listeners: Listeners::default(),
        }
    }

    /// Begins to answer the program's own calls.
    pub(super) fn serve_local(&self, local: &LocalPort) {
        let services = self.parts.services();
        let config = services.core.config.server();
        let pauses = Arc::clone(self.parts.pauses());
        let server = &local.server;
        server.open(services.gate.clone(), &config, self.server.load(), pauses);
    }

    /// See [`Node::shutdown`](crate::Node::shutdown).
    pub(super) async fn stop(mut self, local: &LocalPort) -> Result<(), Error> {
        self.parts.announce_stop().await;
        self.listeners.stop_for_clients().await;
        tokio::join!(local.server.close(), self.server.stop());
        let closed = self.parts.close().await;

        // The port must be free for the next start.
        self.listeners.stop_for_operators().await;
        closed?;
        tracing::info!(node = %self.parts.id(), "stopped");
        Ok(())
    }
}
