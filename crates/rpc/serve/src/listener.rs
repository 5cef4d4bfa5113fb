//! The traits by which a server accepts connections, and their implementation for TCP. A simulated
//! network implements them too.

use std::io;
use std::time::Duration;

use dynamokv_security::Caller;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tracing::debug;

const KEEPALIVE_AFTER: Duration = Duration::from_secs(300);

/// A byte stream to the other side.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<C: AsyncRead + AsyncWrite + Send + Unpin + 'static> Connection for C {}

/// Accepts the connections of a server.
pub trait Listener: Send + 'static {
    /// The type of an accepted connection.
    type Connection: Connection;

    /// Waits for the next connection. After an error the server pauses, then calls it again.
    fn accept(&mut self) -> impl Future<Output = io::Result<Self::Connection>> + Send;

    /// The client of a connection: its address, and its identity if the transport is secure by
    /// itself.
    fn caller(_connection: &Self::Connection) -> Caller {
        Caller::default()
    }
}

impl Listener for TcpListener {
    type Connection = TcpStream;

    async fn accept(&mut self) -> io::Result<TcpStream> {
        let (stream, _) = TcpListener::accept(self).await?;
        if let Err(error) = stream.set_nodelay(true) {
            debug!(%error, "setting TCP_NODELAY failed");
        }
        // Without keepalive, the connection of a machine that has vanished would stay for ever.
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_AFTER);
        if let Err(error) = SockRef::from(&stream).set_tcp_keepalive(&keepalive) {
            debug!(%error, "setting TCP keepalive failed");
        }
        Ok(stream)
    }

    fn caller(connection: &TcpStream) -> Caller {
        Caller::at(connection.peer_addr().ok())
    }
}
