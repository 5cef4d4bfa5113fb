//! A proxy on the network of the test, which delays, holds, watches or cuts connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::network::{Port, Stream, dial, listen};

const PIECE_BYTES_MAX: usize = 64 << 10;

/// The way that bytes take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the side that has connected.
    ToServer,
    /// Back to it.
    ToClient,
}

/// What a test does to the connections of a [`Proxy`]; `()` lets everything pass.
///
/// Each connection gets a clone, and after [`admit`](Self::admit) each direction a clone of that.
pub trait Line: Clone + Send + 'static {
    /// Returns whether a new connection is carried to the server.
    fn admit(
        &mut self,
        _client: SocketAddr,
        _proxy: SocketAddr,
    ) -> impl Future<Output = bool> + Send {
        async { true }
    }

    /// Waits until the bytes that have arrived may be read. `false` ends this direction.
    fn before_read(&mut self, _direction: Direction) -> impl Future<Output = bool> + Send {
        async { true }
    }

    /// Waits until a piece that was read may be passed on.
    fn before_write(
        &mut self,
        _direction: Direction,
        _piece: &[u8],
    ) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Completes when the connection is to be closed, even an idle one.
    fn broken(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

impl Line for () {}

/// A line that can be held, and that counts its connections. Clones share their state.
#[derive(Clone, Default)]
pub struct Valve {
    held: watch::Sender<Vec<Direction>>,
    connections: Arc<AtomicUsize>,
}

impl Valve {
    /// Lets the bytes of these directions wait.
    pub fn hold(&self, directions: &[Direction]) {
        self.held.send_replace(directions.to_vec());
    }

    /// Lets all bytes pass. Those that have waited arrive together, as after an outage.
    pub fn release(&self) {
        self.hold(&[]);
    }

    /// Returns the number of connections so far.
    pub fn connections(&self) -> usize {
        self.connections.load(Relaxed)
    }
}

impl Line for Valve {
    async fn admit(&mut self, _: SocketAddr, _: SocketAddr) -> bool {
        self.connections.fetch_add(1, Relaxed);
        true
    }

    async fn before_read(&mut self, direction: Direction) -> bool {
        let mut held = self.held.subscribe();
        let released = held.wait_for(|held| !held.contains(&direction));
        released.await.is_ok()
    }
}

/// Returns an address that leads to `to` with this round trip. A new connection costs one round
/// trip, as with TCP.
pub async fn far_link(to: &str, round_trip: Duration) -> String {
    let mut proxy = Proxy::to(to);
    proxy.round_trip = round_trip;
    proxy.start(()).await
}

/// A proxy that has not started yet.
#[derive(Clone)]
pub struct Proxy {
    server: String,
    round_trip: Duration,
    is_single_use: bool,
}

impl Proxy {
    /// Creates a proxy in front of this address.
    pub fn to(server: &str) -> Self {
        Self {
            server: server.to_owned(),
            round_trip: Duration::ZERO,
            is_single_use: false,
        }
    }

    /// Closes the port after the first connection, so that further ones are refused.
    pub fn for_one_connection(mut self) -> Self {
        self.is_single_use = true;
        self
    }

    /// Carries connections over `line` for as long as the runtime runs. Returns its own address.
    pub async fn start(self, line: impl Line) -> String {
        let Port {
            mut listener,
            address,
        } = listen().await;
        let own = address.parse().unwrap();

        tokio::spawn(async move {
            loop {
                // A client may be gone before it is accepted.
                let Ok((client, from)) = listener.accept_from().await else {
                    continue;
                };
                tokio::spawn(self.clone().connect(client, from, own, line.clone()));
                if self.is_single_use {
                    return;
                }
            }
        });
        address
    }

    async fn connect(self, client: Stream, from: SocketAddr, own: SocketAddr, mut line: impl Line) {
        if !line.admit(from, own).await {
            return;
        }

        sleep(self.round_trip).await;
        let Ok(server) = dial(&self.server).await else {
            return;
        };

        let (requests, to_client) = split(client, Direction::ToServer, line.clone());
        let (replies, to_server) = split(server, Direction::ToClient, line.clone());
        let requests = requests.carry(to_server, self.round_trip / 2);
        let replies = replies.carry(to_client, self.round_trip / 2);
        tokio::select! {
            () = line.broken() => {}
            _ = async { tokio::join!(requests, replies) } => {}
        }
    }
}

fn split<L>(stream: Stream, direction: Direction, line: L) -> (Flow<L>, WriteHalf<Stream>) {
    let (from, back) = tokio::io::split(stream);
    let flow = Flow {
        from,
        direction,
        line,
    };
    (flow, back)
}

/// The bytes that one side of a connection sends.
struct Flow<L> {
    from: ReadHalf<Stream>,
    direction: Direction,
    line: L,
}

impl<L: Line> Flow<L> {
    /// Copies until a side closes, and then tells the receiver of the end.
    async fn carry(self, mut to: WriteHalf<Stream>, delay: Duration) {
        self.copy(&mut to, delay).await;

        // Fails only if the receiver is gone.
        let _ = to.shutdown().await;
    }

    async fn copy(mut self, to: &mut WriteHalf<Stream>, delay: Duration) {
        if delay.is_zero() {
            while let Some(piece) = self.next_piece().await
                && to.write_all(&piece).await.is_ok()
            {}
            return;
        }

        // Many pieces are under way at once, so that the delay does not limit the throughput.
        let (sender, mut under_way) = mpsc::unbounded_channel();
        let send = async move {
            while let Some(piece) = self.next_piece().await
                && sender.send((Instant::now() + delay, piece)).is_ok()
            {}
        };
        let deliver = async move {
            while let Some((due, piece)) = under_way.recv().await {
                sleep_until(due).await;
                if to.write_all(&piece).await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(send, deliver);
    }

    async fn next_piece(&mut self) -> Option<Vec<u8>> {
        let mut piece = Vec::with_capacity(PIECE_BYTES_MAX);
        let has_ended = !matches!(self.from.read_buf(&mut piece).await, Ok(1..));
        if !self.line.before_read(self.direction).await || has_ended {
            return None;
        }

        // Bytes that have arrived while the line was held travel with the first ones.
        if piece.len() < PIECE_BYTES_MAX {
            tokio::select! {
                biased;
                _ = self.from.read_buf(&mut piece) => {}
                () = async {} => {}
            }
        }

        self.line.before_write(self.direction, &piece).await;
        Some(piece)
    }
}
