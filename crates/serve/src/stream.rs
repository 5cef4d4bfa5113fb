//! The byte stream of an accepted connection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::{ConnectionSlot, Freshness};

/// A connection that fails instead of returning data which may have waited in it while this process
/// was paused: the sender may have timed out and sent the request to another node. See
/// [`PauseDetector`](crate::PauseDetector).
///
/// The check follows each read, before the data is used, so it holds wherever the process was
/// paused and whichever timers have run. A read without data needs no check.
pub struct FreshStream<S> {
    stream: S,
    accepted: Freshness,
    slot: Option<Arc<ConnectionSlot>>,
}

impl<S> FreshStream<S> {
    /// Wraps a connection that was accepted at `accepted`.
    pub fn new(stream: S, accepted: Freshness) -> Self {
        Self {
            stream,
            accepted,
            slot: None,
        }
    }

    /// Records the traffic in `slot`.
    pub(crate) fn in_slot(self, slot: Arc<ConnectionSlot>) -> Self {
        let slot = Some(slot);
        Self { slot, ..self }
    }

    fn record(&self, bytes: usize) -> usize {
        if let Some(slot) = &self.slot {
            slot.record_traffic(bytes);
        }
        bytes
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FreshStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        if self.record(buffer.filled().len() - before) > 0 && !self.accepted.is_fresh() {
            buffer.set_filled(before);
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FreshStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        written.map_ok(|bytes| self.record(bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        written.map_ok(|bytes| self.record(bytes))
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
