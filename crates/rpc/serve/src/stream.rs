//! Wraps the byte stream of an accepted connection. The wrapper withholds data that waited through
//! a pause of the process, records the traffic in the connection's slot (see `slots`), and makes a
//! large transfer yield to other tasks.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop::{has_budget_remaining, poll_proceed};

use crate::backlog::Drained;
use crate::{ConnectionSlot, Freshness};

/// Bytes that count as one unit of tokio's cooperative budget. A task yields after 128 units, and
/// tokio itself takes only one for a read or write of any size. So a fast client of large values
/// would keep a thread for as long as its transfer takes.
const BYTES_PER_UNIT: usize = 8 << 10;
const WRITE_BYTES_MAX: usize = 128 * BYTES_PER_UNIT;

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
    /// Set if the connection has a [backlog](crate::backlog), and so outlasts a short pause. The
    /// flag says that the last read found nothing, so that all data from before has been read.
    drained: Option<Drained>,
}

impl<S> FreshStream<S> {
    /// Wraps a connection that was accepted at `accepted`.
    pub fn new(stream: S, accepted: Freshness) -> Self {
        Self {
            stream,
            accepted,
            slot: None,
            drained: None,
        }
    }

    /// Records the traffic in `slot`.
    pub(crate) fn in_slot(self, slot: Arc<ConnectionSlot>) -> Self {
        let slot = Some(slot);
        Self { slot, ..self }
    }

    /// With `drained`, reads fail only after a pause of more than 30 s, and each notes there
    /// whether it found the connection empty.
    pub(crate) fn reporting(self, drained: Option<Drained>) -> Self {
        Self { drained, ..self }
    }

    fn may_use_data(&self) -> bool {
        match self.drained {
            Some(_) => self.accepted.is_recent(),
            None => self.accepted.is_fresh(),
        }
    }

    /// Counts traffic in the slot, and against tokio's cooperative budget of the task.
    fn record(&self, bytes: usize, context: &mut Context<'_>) -> usize {
        if let Some(slot) = &self.slot {
            slot.record_traffic(bytes);
        }
        for _ in 0..bytes / BYTES_PER_UNIT {
            match poll_proceed(context) {
                Poll::Ready(unit) => unit.made_progress(),
                Poll::Pending => break,
            }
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
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if let Some(drained) = &self.drained {
            // A task that has used up its budget reads nothing, whatever waits.
            drained.store(read.is_pending() && has_budget_remaining(), Relaxed);
        }

        ready!(read)?;
        if self.record(buffer.filled().len() - before, context) > 0 && !self.may_use_data() {
            // Take the data back, so that the caller cannot use it.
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
        let bytes = &bytes[..bytes.len().min(WRITE_BYTES_MAX)];
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        written.map_ok(|bytes| self.record(bytes, context))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        written.map_ok(|bytes| self.record(bytes, context))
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
