//! Datagrams in memory, with a latency of 1 ms and no loss.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Address of the first node.
pub const SEED: SocketAddr = address(0);

/// A network whose datagrams carry a `P`.
pub struct Network<P>(Arc<Mutex<State<P>>>);

struct State<P> {
    inboxes: BTreeMap<SocketAddr, UnboundedSender<Datagram<P>>>,
    traffic: Traffic,
}

/// What all nodes have sent, with the headers of IPv4 and UDP.
#[derive(Default)]
pub struct Traffic {
    pub bytes: usize,
    pub datagrams: usize,
}

pub struct Datagram<P> {
    pub from: SocketAddr,
    pub payload: P,
    /// Size of the encoded payload.
    pub bytes: usize,
}

pub struct Socket<P> {
    pub name: String,
    pub address: SocketAddr,
    network: Network<P>,
    inbox: tokio::sync::Mutex<UnboundedReceiver<Datagram<P>>>,
}

impl<P> Network<P> {
    pub fn new() -> Self {
        let state = State {
            inboxes: BTreeMap::new(),
            traffic: Traffic::default(),
        };
        Network(Arc::new(state.into()))
    }

    pub fn bind(&self, index: u16) -> Socket<P> {
        let (sender, inbox) = unbounded_channel();
        self.state().inboxes.insert(address(index), sender);
        Socket {
            name: format!("node-{index}"),
            address: address(index),
            network: Network(self.0.clone()),
            inbox: inbox.into(),
        }
    }

    /// Drops all further datagrams from and to a node.
    pub fn disconnect(&self, index: u16) {
        self.state().inboxes.remove(&address(index));
    }

    /// Returns the traffic since the last call.
    pub fn take_traffic(&self) -> Traffic {
        std::mem::take(&mut self.state().traffic)
    }

    fn state(&self) -> MutexGuard<'_, State<P>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<P: Send + 'static> Socket<P> {
    pub fn send_to(&self, to: SocketAddr, bytes: usize, payload: P) {
        let from = self.address;
        let mut state = self.network.state();
        state.traffic.bytes += HEADER_BYTES + bytes;
        state.traffic.datagrams += 1;

        if state.inboxes.contains_key(&from)
            && let Some(inbox) = state.inboxes.get(&to).cloned()
        {
            tokio::spawn(async move {
                tokio::time::sleep(LATENCY).await;
                inbox.send(Datagram {
                    from,
                    payload,
                    bytes,
                })
            });
        }
    }

    /// Returns `None` once the node is disconnected.
    pub async fn receive(&self) -> Option<Datagram<P>> {
        self.inbox.lock().await.recv().await
    }
}

const fn address(index: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7000 + index)
}

const HEADER_BYTES: usize = 28;
const LATENCY: Duration = Duration::from_millis(1);
