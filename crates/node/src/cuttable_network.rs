//! TCP on loopback, which can be cut in two. The demo and the playground show partitions with it.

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
pub struct Plug {
    /// The address of this node.
    pub own: String,
    /// The cut, which all nodes of the cluster share.
    pub cut_off: CutOff,
}

impl Plug {
    fn reaches(&self, other: &str) -> io::Result<()> {
        let cut_off = self.cut_off.lock();
        match cut_off.contains(&self.own) == cut_off.contains(other) {
            true => Ok(()),
            false => Err(io::ErrorKind::NetworkUnreachable.into()),
        }
    }
}

impl Network for Plug {
    type Listener = TcpListener;

    async fn listen(&self, address: &str) -> io::Result<TcpListener> {
        TcpListener::bind(address).await
    }
}

impl Connector for Plug {
    type Connection = Link;

    async fn connect(&self, address: &str) -> io::Result<Link> {
        self.reaches(address)?;
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let plug = self.clone();
        let to = address.to_owned();
        Ok(Link { stream, plug, to })
    }
}

/// A connection that fails once it crosses the cut.
pub struct Link {
    stream: TcpStream,
    plug: Plug,
    to: String,
}

impl Link {
    fn open(self: Pin<&mut Self>) -> io::Result<Pin<&mut TcpStream>> {
        self.plug.reaches(&self.to)?;
        Ok(Pin::new(&mut self.get_mut().stream))
    }
}

impl AsyncRead for Link {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.open()?.poll_read(context, into)
    }
}

impl AsyncWrite for Link {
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
