//! The network between nodes: a proxy in front of each node, which can cut its connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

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
    gates: JoinSet<()>,
}

impl Network {
    pub fn new() -> Self {
        Self {
            cut: watch::Sender::new(None),
            processes: Arc::default(),
            gates: JoinSet::new(),
        }
    }

    /// Starts the proxy in front of a node that listens on `address`. Returns the address at which
    /// others reach it.
    pub async fn open_gate(&mut self, node: usize, address: String) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let advertised = listener.local_addr().unwrap().to_string();
        let cut = self.cut.subscribe();
        let processes = Arc::clone(&self.processes);
        self.gates.spawn(async move {
            let mut guests = JoinSet::new();
            loop {
                let Ok((stream, peer)) = listener.accept().await else {
                    continue;
                };
                let address = address.clone();
                let cut = cut.clone();
                let processes = Arc::clone(&processes);
                // A separate task, since it takes a while to find the owner of a connection.
                guests.spawn(async move {
                    // The connection is not from a node, or is closed already.
                    let Some(origin) = origin(peer, &processes).await else {
                        return;
                    };
                    let ends = (origin, node);
                    let_through(stream, address, Link { ends, cut }).await;
                });
                while guests.try_join_next().is_some() {}
            }
        });
        advertised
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

async fn origin(peer: SocketAddr, processes: &Mutex<BTreeMap<usize, u32>>) -> Option<usize> {
    let processes = processes.lock().clone();
    let opener = tokio::task::spawn_blocking(move || opener_of(peer, processes));
    opener.await.unwrap()
}

/// A connection between two nodes.
#[derive(Clone)]
struct Link {
    ends: (usize, usize),
    cut: watch::Receiver<Option<Cut>>,
}

impl Link {
    /// Returns how the link is cut now, if it is.
    fn manner(&mut self) -> Option<Manner> {
        let cut = self.cut.borrow_and_update();
        let (from, to) = self.ends;
        let cut = cut.as_ref()?;
        let apart = cut.island.contains(&from) != cut.island.contains(&to);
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

    /// Completes when the link is reset.
    async fn broken(&mut self) {
        while self.manner() != Some(Manner::Reset) {
            if self.cut.changed().await.is_err() {
                return;
            }
        }
    }
}

async fn let_through(guest: TcpStream, address: String, mut link: Link) {
    if !link.whole().await {
        return;
    }
    let Ok(host) = TcpStream::connect(&address).await else {
        return;
    };
    for stream in [&guest, &host] {
        // Without this option the connection is slower, but works.
        let _ = stream.set_nodelay(true);
    }
    let (guest_reads, guest_writes) = guest.into_split();
    let (host_reads, host_writes) = host.into_split();
    let mut breaks = link.clone();
    tokio::select! {
        () = breaks.broken() => {}
        _ = async {
            tokio::join!(
                pump(guest_reads, host_writes, link.clone()),
                pump(host_reads, guest_writes, link.clone()),
            )
        } => {}
    }
}

/// Copies bytes in one direction until an end closes.
async fn pump(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut link: Link) {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let read = from.read(&mut buffer).await.unwrap_or(0);
        if !link.whole().await || read == 0 || to.write_all(&buffer[..read]).await.is_err() {
            // The end of the stream informs the other side.
            let _ = to.shutdown().await;
            return;
        }
    }
}

const BUFFER_BYTES: usize = 64 << 10;
