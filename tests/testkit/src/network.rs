//! The network of this test: pipes if its time is paused, and TCP on loopback otherwise.

use std::io;
use std::net::SocketAddr;

use dynamokv::rpc::{Connector, Listener};
use dynamokv::testing::World;
use dynamokv_client::{Client, ClientConfig, ClientSecurity, Grpc};
use dynamokv_serve::Connection;
use dynamokv_serve::ports::Tcp;
pub use dynamokv_serve::ports::{Port, Ports};
use tokio::net::{TcpListener, TcpStream};
use tonic::transport::{Channel, Endpoint};

use crate::{PipeListener, Pipes, TIMEOUT, port};

/// A connection of either network.
pub type Stream = Box<dyn Connection + Sync>;

/// Returns the pipes of this test, whose time must be paused.
pub fn pipes() -> Pipes {
    let world = World::current().expect("the test has `start_paused = true`");
    world.pipes.clone()
}

/// Opens a connection.
pub async fn dial(address: &str) -> io::Result<Stream> {
    if let Some(world) = World::current() {
        return Ok(Box::new(world.pipes.connect(address).await?));
    }

    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

/// Returns what makes a client or gateway of the product use this network, without TLS.
pub fn security() -> ClientSecurity {
    match World::current() {
        Some(_) => World::client_security(),
        None => ClientSecurity::default(),
    }
}

/// Returns a gRPC channel that connects at its first request.
pub fn channel(address: &str) -> Channel {
    security().channel(&Endpoint::from_shared(format!("http://{address}")).unwrap())
}

/// Returns a transport of the Rust client, for responses of up to 1 MiB.
pub fn grpc() -> Grpc {
    Grpc::new(TIMEOUT, 1 << 20).secured(security())
}

/// Connects the Rust client with its default settings.
pub async fn connect<S: Into<String>>(
    seeds: impl IntoIterator<Item = S>,
) -> dynamokv_client::Result<Client> {
    connect_with(ClientConfig::default(), seeds).await
}

/// Connects the Rust client.
pub async fn connect_with<S: Into<String>>(
    config: ClientConfig,
    seeds: impl IntoIterator<Item = S>,
) -> dynamokv_client::Result<Client> {
    Client::connect_secured(security(), config, seeds).await
}

/// Listens on a free address.
pub async fn listen() -> Port<Incoming> {
    if let Some(world) = World::current() {
        let Port { listener, address } = world.pipes.open(port::ANY).await.unwrap();
        let listener = Incoming::Pipes(listener);
        return Port { listener, address };
    }

    let Port { listener, address } = Tcp.open(port::ANY).await.unwrap();
    let listener = Incoming::Tcp(listener);
    Port { listener, address }
}

/// A listener of either network.
pub enum Incoming {
    /// In paused time.
    Pipes(PipeListener),
    /// In real time.
    Tcp(TcpListener),
}

impl Incoming {
    /// Returns the next connection, and the address of its client: `0.0.0.0:0` for a pipe.
    pub(crate) async fn accept_from(&mut self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Pipes(listener) => {
                let unspecified = SocketAddr::from(([0; 4], 0));
                Ok((Box::new(listener.accept().await?), unspecified))
            }
            Self::Tcp(listener) => {
                let stream = Listener::accept(listener).await?;
                let client = stream.peer_addr()?;
                Ok((Box::new(stream), client))
            }
        }
    }
}

impl Listener for Incoming {
    type Connection = Stream;

    async fn accept(&mut self) -> io::Result<Stream> {
        let (stream, _) = self.accept_from().await?;
        Ok(stream)
    }
}
