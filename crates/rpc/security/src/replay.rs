//! A stream that gives back a first byte that was read ahead. A server reads that byte to tell TLS
//! from plain text, and a client to learn that the server has accepted its certificate.
//!
//! On a port without a certificate, it instead looks at the first byte as it passes, and warns if
//! the client speaks TLS.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::Caller;

/// Returns `first` before the data of the stream.
pub(crate) struct Replay<S> {
    pub(crate) first: Option<u8>,
    pub(crate) stream: S,
    /// The caller of a server without TLS, until it has sent something.
    pub(crate) silent: Option<Caller>,
}

/// The type of the first record of a TLS connection. No HTTP request begins with it.
pub(crate) const TLS_HANDSHAKE: u8 = 22;

impl<S: AsyncRead + Unpin> AsyncRead for Replay<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() > 0
            && let Some(first) = self.first.take()
        {
            buffer.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        // Log a TLS handshake on a plain port. The protocol above would only report malformed data.
        if let Some(first) = buffer.filled().get(before)
            && let Some(caller) = self.silent.take()
            && *first == TLS_HANDSHAKE
        {
            let address = caller.address().map(|address| address.to_string());
            let address = address.unwrap_or_default();
            let help = "set `tls-cert`";
            tracing::warn!(
                address,
                help,
                "client uses TLS, and this port has no certificate"
            );
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Replay<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
