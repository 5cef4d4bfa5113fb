//! A network in memory.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use dynamokv_node::Network;
use dynamokv_rpc::{Connector, Listener};
use parking_lot::Mutex;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// More than a batch sends over one connection, so that no write waits.
const PIPE_BYTES: usize = 1 << 20;

/// The listeners by their addresses.
#[derive(Clone, Default)]
pub(super) struct Pipes(Arc<Mutex<BTreeMap<String, UnboundedSender<DuplexStream>>>>);

/// The connections to one address.
pub(super) struct Incoming(UnboundedReceiver<DuplexStream>);

impl Connector for Pipes {
    type Connection = DuplexStream;

    async fn connect(&self, address: &str) -> io::Result<DuplexStream> {
        let (near, far) = duplex(PIPE_BYTES);
        let listener = self.0.lock().get(address).cloned();
        let sent = listener.and_then(|listener| listener.send(far).ok());
        sent.ok_or(io::ErrorKind::ConnectionRefused)?;
        Ok(near)
    }
}

impl Network for Pipes {
    type Listener = Incoming;

    async fn listen(&self, address: &str) -> io::Result<Incoming> {
        let (sender, receiver) = unbounded_channel();
        self.0.lock().insert(address.to_owned(), sender);
        Ok(Incoming(receiver))
    }
}

impl Listener for Incoming {
    type Connection = DuplexStream;

    async fn accept(&mut self) -> io::Result<DuplexStream> {
        Ok(self.0.recv().await.ok_or(io::ErrorKind::NotConnected)?)
    }
}
