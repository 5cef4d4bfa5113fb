//! `dynamokv-rpc`: one port carries copies, hints, partitions, hashes and gossip, by gRPC.

use std::io;
use std::sync::Arc;

use dynamokv_rpc::{
    AddressBook, Listener, Peers, PeersConfig, ReplicaService, RunningServer, ServerBuilder,
    ServerConfig,
};
use tokio::net::TcpListener;

use crate::Parts;

/// The connections between nodes.
pub trait Transport {
    /// Accepts the connections of other nodes.
    type Listener: Listener;

    /// Listens at `host:port`. Also returns the real address, since port 0 means any port.
    fn listen(&self, at: &str)
    -> impl Future<Output = io::Result<(Self::Listener, String)>> + Send;

    /// Returns the client for the nodes in `book`.
    fn peers(&self, book: Arc<dyn AddressBook>) -> Peers;
}

/// Plain TCP: any program that reaches the port can act as a node.
pub struct Tcp;

impl Transport for Tcp {
    type Listener = TcpListener;

    async fn listen(&self, at: &str) -> io::Result<(TcpListener, String)> {
        let listener = TcpListener::bind(at).await?;
        let address = listener.local_addr()?;
        if address.ip().is_unspecified() {
            let reason = format!("other nodes cannot reach {at}; listen at one interface");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        Ok((listener, address.to_string()))
    }

    fn peers(&self, book: Arc<dyn AddressBook>) -> Peers {
        Peers::new(book, PeersConfig::default())
    }
}

/// Answers the other nodes until the server is dropped.
pub(crate) fn serve(parts: &Parts, listener: impl Listener) -> RunningServer {
    let service = ReplicaService::new(parts.coordinator.clone())
        .with_gossip(parts.gossip.clone())
        .with_repair(parts.repair.clone());
    let server = ServerBuilder::new(ServerConfig::default()).peer(Arc::new(service));
    let health = server.health();
    RunningServer::spawn(server, listener, async move { health.set_ready(true) })
}
