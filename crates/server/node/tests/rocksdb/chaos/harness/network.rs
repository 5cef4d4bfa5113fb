//! The network between nodes: a proxy in front of each node, which can cut its connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use dynamokv_testkit::proxy::{Direction, Line, Proxy};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::connection_owner::opener_of;

/// What happens to traffic between two sides of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Manner {
    /// Packets are dropped. When the partition heals, the data arrives, as TCP would retransmit it.
    Silence,
    /// Connections are reset, and new ones fail.
    Reset,
}

/// The nodes that are cut off, and how.
#[derive(Debug, Clone)]
struct Cut {
    island: BTreeSet<usize>,
    manner: Manner,
}

/// A TCP network of nodes that can be partitioned. Clients connect to the nodes directly.
pub struct Network {
    cut: watch::Sender<Option<Cut>>,
    processes: Arc<Mutex<BTreeMap<usize, u32>>>,
}

impl Network {
    pub fn new() -> Self {
        Self {
            cut: watch::Sender::new(None),
            processes: Arc::default(),
        }
    }

    /// Starts the proxy in front of a node that listens on `address`. Returns the address at which
    /// others reach it.
    pub async fn open_gate(&self, node: usize, address: &str) -> String {
        let link = Link {
            from: None,
            to: node,
            cut: self.cut.subscribe(),
            processes: Arc::clone(&self.processes),
        };
        Proxy::to(address).start(link).await
    }

    /// Records the process id under which a node now runs.
    pub fn runs_as(&self, node: usize, pid: u32) {
        self.processes.lock().insert(node, pid);
    }

    pub fn cut(&self, island: BTreeSet<usize>, manner: Manner) {
        self.cut.send_replace(Some(Cut { island, manner }));
    }

    pub fn heal(&self) {
        self.cut.send_replace(None);
    }
}

/// A connection between two nodes.
#[derive(Clone)]
struct Link {
    /// The node that has connected, once it is known.
    from: Option<usize>,
    to: usize,
    processes: Arc<Mutex<BTreeMap<usize, u32>>>,
    cut: watch::Receiver<Option<Cut>>,
}

impl Link {
    /// Returns how the link is cut now, if it is.
    fn manner(&mut self) -> Option<Manner> {
        let cut = self.cut.borrow_and_update();
        let cut = cut.as_ref()?;
        let apart = cut.island.contains(&self.from?) != cut.island.contains(&self.to);
        apart.then_some(cut.manner)
    }

    /// Waits until the link is intact. Returns `false` if it was reset.
    async fn whole(&mut self) -> bool {
        loop {
            match self.manner() {
                None => return true,
                Some(Manner::Reset) => return false,
                Some(Manner::Silence) => {}
            }
            if self.cut.changed().await.is_err() {
                return false;
            }
        }
    }
}

impl Line for Link {
    async fn admit(&mut self, client: SocketAddr, proxy: SocketAddr) -> bool {
        let processes = self.processes.lock().clone();
        let opener = tokio::task::spawn_blocking(move || opener_of(client, proxy, processes));
        self.from = opener.await.unwrap();

        // Without an opener, the connection is not from a node, or is closed already.
        self.from.is_some() && self.whole().await
    }

    async fn before_read(&mut self, _: Direction) -> bool {
        self.whole().await
    }

    async fn broken(&mut self) {
        while self.manner() != Some(Manner::Reset) {
            if self.cut.changed().await.is_err() {
                return;
            }
        }
    }
}
