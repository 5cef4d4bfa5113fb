//! A transport without sockets, on which a cluster runs in virtual time.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use dynamokv_compose::Transport;
use dynamokv_rpc::{AddressBook, Connector, Listener, Peers, PeersConfig};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// The listeners, by address. Each gets a new one.
#[derive(Clone, Default)]
pub(crate) struct Pipes(Arc<Mutex<BTreeMap<String, UnboundedSender<DuplexStream>>>>);

pub(crate) struct PipeListener(UnboundedReceiver<DuplexStream>);

impl Transport for Pipes {
    type Listener = PipeListener;

    async fn listen(&self, _: &str) -> io::Result<(PipeListener, String)> {
        let (sender, receiver) = unbounded_channel();
        let mut listeners = self.0.lock().unwrap();
        let address = format!("pipe:{}", listeners.len() + 1);
        listeners.insert(address.clone(), sender);
        Ok((PipeListener(receiver), address))
    }

    fn peers(&self, book: Arc<dyn AddressBook>) -> Peers {
        Peers::over(book, PeersConfig::default(), self.clone())
    }
}

impl Connector for Pipes {
    type Connection = DuplexStream;

    async fn connect(&self, address: &str) -> io::Result<DuplexStream> {
        let (near, far) = duplex(64 << 10);
        match self.0.lock().unwrap()[address].send(far) {
            Ok(()) => Ok(near),
            Err(_) => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }
}

impl Listener for PipeListener {
    type Connection = DuplexStream;

    async fn accept(&mut self) -> io::Result<DuplexStream> {
        Ok(self.0.recv().await.ok_or(io::ErrorKind::NotConnected)?)
    }
}
