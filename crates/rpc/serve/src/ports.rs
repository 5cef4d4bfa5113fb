//! The trait by which a process opens its ports: on TCP, or on the virtual network of a test.

use std::io;

use tokio::net::TcpListener;

use crate::Listener;

/// Opens ports.
pub trait Ports: Send + Sync {
    /// Accepts the connections to a port.
    type Listener: Listener;

    /// Listens on `address`, `host:port`; port 0 selects a free one.
    fn open(&self, address: &str) -> impl Future<Output = io::Result<Port<Self::Listener>>> + Send;
}

/// An open port.
pub struct Port<L> {
    /// Accepts its connections.
    pub listener: L,
    /// Its local address, `host:port`.
    pub address: String,
}

/// The ports of the operating system.
pub struct Tcp;

impl Ports for Tcp {
    type Listener = TcpListener;

    async fn open(&self, address: &str) -> io::Result<Port<TcpListener>> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?.to_string();
        Ok(Port { listener, address })
    }
}
