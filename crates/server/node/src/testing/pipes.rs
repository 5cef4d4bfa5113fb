//! A network in memory, on which programs can run in paused time.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_rpc::{Connector, Listener};
use dynamokv_serve::ports::{Port, Ports};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;

use crate::Network;

/// The bytes that a pipe holds before its writer waits, about as many as a socket.
const PIPE_BYTES: usize = 1 << 20;
const PIECE_BYTES: usize = 64 << 10;
const FIRST_HOST: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 0);

/// One host's access to a network of pipes. By default, bytes arrive at once.
#[derive(Clone, Default)]
pub struct Pipes {
    directory: Arc<Mutex<Directory>>,
    latency: Duration,
    is_unplugged: watch::Sender<bool>,
}

#[derive(Default)]
struct Directory {
    listeners: BTreeMap<String, Entry>,
    addresses_given: u32,
}

#[derive(Clone)]
struct Entry {
    connections: UnboundedSender<DuplexStream>,
    is_unplugged: watch::Sender<bool>,
}

/// Accepts the connections to one address.
pub struct PipeListener(UnboundedReceiver<DuplexStream>);

impl Pipes {
    pub(super) fn with_latency(latency: Duration) -> Self {
        Self {
            latency,
            ..Self::default()
        }
    }

    /// Returns the access of another host to this network.
    pub(super) fn new_host(&self) -> Self {
        Self {
            is_unplugged: watch::Sender::default(),
            ..self.clone()
        }
    }

    /// Ends the connections of this host and refuses new ones, on a network with a latency.
    pub(super) fn unplug(&self) {
        self.is_unplugged.send_replace(true);
    }

    /// Returns a new address. A test that dials it by TCP in error meets a closed port of loopback.
    pub fn new_address(&self) -> String {
        let mut directory = self.directory.lock();
        directory.addresses_given += 1;
        let host = Ipv4Addr::from_bits(FIRST_HOST.to_bits() + directory.addresses_given);
        format!("{host}:1")
    }

    /// Listens on an address, unless it is in use.
    pub fn bind(&self, address: &str) -> io::Result<PipeListener> {
        if self.listener_at(address).is_some() {
            return Err(ErrorKind::AddrInUse.into());
        }

        let (connections, accepted) = unbounded_channel();
        let entry = Entry {
            connections,
            is_unplugged: self.is_unplugged.clone(),
        };
        let mut directory = self.directory.lock();
        directory.listeners.insert(address.to_owned(), entry);
        Ok(PipeListener(accepted))
    }

    fn listener_at(&self, address: &str) -> Option<Entry> {
        let entry = self.directory.lock().listeners.get(address).cloned();
        entry.filter(|entry| !entry.connections.is_closed() && !*entry.is_unplugged.borrow())
    }

    /// Returns the ends of a new connection: that of this host, and that of the server.
    fn connection_to(&self, server: &Entry) -> (DuplexStream, DuplexStream) {
        if self.latency.is_zero() {
            return duplex(PIPE_BYTES);
        }

        let (near, client_side) = duplex(PIPE_BYTES);
        let (far, server_side) = duplex(PIPE_BYTES);
        let (from_client, to_client) = split(client_side);
        let (from_server, to_server) = split(server_side);
        let requests = carry(from_client, to_server, self.latency);
        let replies = carry(from_server, to_client, self.latency);

        let client_gone = unplugged(self.is_unplugged.clone());
        let server_gone = unplugged(server.is_unplugged.clone());
        let carriers = [tokio::spawn(requests), tokio::spawn(replies)];
        tokio::spawn(async move {
            tokio::select! {
                () = client_gone => {}
                () = server_gone => {}
            }
            carriers.iter().for_each(|carrier| carrier.abort());
        });
        (near, far)
    }
}

async fn unplugged(host: watch::Sender<bool>) {
    // The wait cannot fail while this function holds a sender.
    let _ = host
        .subscribe()
        .wait_for(|is_unplugged| *is_unplugged)
        .await;
}

/// Copies until a side closes.
async fn carry(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    latency: Duration,
) -> io::Result<()> {
    let mut piece = Vec::with_capacity(PIECE_BYTES);
    while from.read_buf(&mut piece).await? > 0 {
        tokio::time::sleep(latency).await;
        to.write_all(&piece).await?;
        piece.clear();
    }
    to.shutdown().await
}

impl Connector for Pipes {
    type Connection = DuplexStream;

    async fn connect(&self, address: &str) -> io::Result<DuplexStream> {
        // A refusal takes time too, or a loop of attempts would stop the paused clock.
        if !self.latency.is_zero() {
            tokio::time::sleep(self.latency).await;
        }

        let server = self
            .listener_at(address)
            .filter(|_| !*self.is_unplugged.borrow());
        let server = server.ok_or(ErrorKind::ConnectionRefused)?;
        let (near, far) = self.connection_to(&server);
        server
            .connections
            .send(far)
            .map_err(|_| ErrorKind::ConnectionRefused)?;
        Ok(near)
    }
}

impl Network for Pipes {
    type Listener = PipeListener;

    async fn listen(&self, address: &str) -> io::Result<PipeListener> {
        self.bind(address)
    }
}

impl Ports for Pipes {
    type Listener = PipeListener;

    async fn open(&self, address: &str) -> io::Result<Port<PipeListener>> {
        let address = if address.ends_with(":0") {
            self.new_address()
        } else {
            address.to_owned()
        };
        let listener = self.bind(&address)?;
        Ok(Port { listener, address })
    }
}

impl Listener for PipeListener {
    type Connection = DuplexStream;

    async fn accept(&mut self) -> io::Result<DuplexStream> {
        Ok(self.0.recv().await.ok_or(ErrorKind::NotConnected)?)
    }
}
