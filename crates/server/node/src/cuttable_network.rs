//! Wraps a network so that it can be cut in two, which simulates a network partition. The demo and
//! the playground wrap TCP, and tests wrap pipes.

use std::collections::BTreeSet;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use dynamokv_rpc::Connector;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

use crate::base::transport::Network;

/// The addresses of the nodes that are cut off from the others.
pub type CutOff = Arc<Mutex<BTreeSet<String>>>;

/// The network of one node. Clients do not use it, and so reach both sides.
#[derive(Clone)]
pub struct Plug<N = Tcp> {
    network: N,
    own: String,
    cut_off: CutOff,
}

impl<N> Plug<N> {
    /// Plugs the node with the address `own` into a network. All its nodes share `cut_off`.
    pub fn new(network: N, own: String, cut_off: CutOff) -> Self {
        Self {
            network,
            own,
            cut_off,
        }
    }

    /// Fails unless this node and `other` are on the same side of the cut.
    fn reaches(&self, other: &str) -> io::Result<()> {
        let cut_off = self.cut_off.lock();
        match cut_off.contains(&self.own) == cut_off.contains(other) {
            true => Ok(()),
            false => Err(io::ErrorKind::NetworkUnreachable.into()),
        }
    }
}

impl<N: Network> Network for Plug<N> {
    type Listener = N::Listener;

    async fn listen(&self, address: &str) -> io::Result<N::Listener> {
        self.network.listen(address).await
    }
}

impl<N: Connector> Connector for Plug<N> {
    type Connection = Link<N>;

    async fn connect(&self, address: &str) -> io::Result<Link<N>> {
        self.reaches(address)?;
        let stream = self.network.connect(address).await?;
        let plug = self.clone();
        let to = address.to_owned();
        Ok(Link { stream, plug, to })
    }
}

/// The network of the machine, without TLS.
#[derive(Clone)]
pub struct Tcp;

impl Network for Tcp {
    type Listener = TcpListener;

    async fn listen(&self, address: &str) -> io::Result<TcpListener> {
        TcpListener::bind(address).await
    }
}

impl Connector for Tcp {
    type Connection = TcpStream;

    async fn connect(&self, address: &str) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

/// A connection that fails once it crosses the cut.
pub struct Link<N: Connector> {
    stream: N::Connection,
    plug: Plug<N>,
    to: String,
}

// Only the stream is ever pinned, and each connection is `Unpin`.
impl<N: Connector> Unpin for Link<N> {}

impl<N: Connector> Link<N> {
    fn open(self: Pin<&mut Self>) -> io::Result<Pin<&mut N::Connection>> {
        self.plug.reaches(&self.to)?;
        Ok(Pin::new(&mut self.get_mut().stream))
    }
}

impl<N: Connector> AsyncRead for Link<N> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.open()?.poll_read(context, into)
    }
}

impl<N: Connector> AsyncWrite for Link<N> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.open()?.poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open()?.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open()?.poll_shutdown(context)
    }
}
