//! The trait by which a protocol, such as gRPC, HTTP or that of Redis, plugs into a `Server`.
//!
//! A *pause* is a time in which the process did not run. A write that may have waited through one
//! is *late*, and must not begin; see `freshness`.

use std::io;

use dynamokv_security::Protocol;

use crate::{Connection, Session};

/// A protocol: it reads the requests of one connection, and writes their responses.
pub trait Codec: Send + Sync + 'static {
    /// The protocol that the TLS handshake offers. A client that asks for none is always accepted,
    /// so the default also suits a protocol that is not HTTP.
    const ALPN: Protocol = Protocol::Http1;

    /// Whether a new connection waits if the limit is reached and none is idle. By default it is
    /// closed, so that its client can turn to another server.
    const WAITS_FOR_SLOT: bool = false;

    /// The bytes that are sent to a connection before it is closed at that limit; none by default.
    const TOO_MANY_CONNECTIONS: &'static [u8] = b"";

    /// Whether connections stay open after a pause of the process. The codec must then refuse late
    /// writes itself, by [`Session::accepted`].
    const OUTLASTS_PAUSES: bool = false;

    /// Returns whether the codec checks each write by [`Session::arrival`]. The server then keeps
    /// reading from its connections after a pause of up to 30 s.
    #[doc(hidden)]
    fn refuses_late_writes(&self) -> bool {
        false
    }

    /// Serves a connection until it ends. `stream` is decrypted. The server drops the future to
    /// close the connection: for a new one, after a pause, or at the end of the grace time.
    ///
    /// # Errors
    /// The reason why the connection broke, for the debug log.
    fn serve(
        &self,
        stream: impl Connection,
        session: Session,
    ) -> impl Future<Output = io::Result<()>> + Send;
}
