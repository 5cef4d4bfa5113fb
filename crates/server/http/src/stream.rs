//! Wraps the byte stream between a socket and hyper. It tells `Activity` when bytes arrive and are
//! flushed, and adds a description to the errors that hyper answers itself (see `refusal`). Bytes
//! can be put back, for a connection that resumes after a watch (see `watch::parking`).

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use crate::activity::Activity;
use crate::refusal;

pub(crate) struct Stream<S> {
    stream: S,
    activity: Arc<Activity>,
    /// Bytes that are read before those of the socket.
    unread: Bytes,
    /// The rest of an error response that replaces that of hyper.
    refusal: Option<Bytes>,
    is_shut: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream<S> {
    pub(crate) fn new(stream: S, activity: Arc<Activity>) -> Self {
        Self {
            stream,
            activity,
            unread: Bytes::new(),
            refusal: None,
            is_shut: false,
        }
    }

    /// Makes these bytes the next that are read.
    pub(crate) fn put_back(&mut self, bytes: &[u8]) {
        self.unread = [bytes, &self.unread].concat().into();
    }

    /// Completes when the client closes the connection, unless it has sent a further request.
    pub(crate) async fn closed(&mut self) -> io::Result<()> {
        if self.unread.is_empty() {
            let mut first = [0];
            if self.stream.read(&mut first).await? == 0 {
                return Ok(());
            }
            self.put_back(&first);
        }
        std::future::pending().await
    }

    fn poll_refuse(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(refusal) = self.refusal.as_mut().filter(|left| left.has_remaining()) {
            let written = ready!(Pin::new(&mut self.stream).poll_write(context, refusal))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            refusal.advance(written);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Stream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let bytes = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread.split_to(bytes));
            return Poll::Ready(Ok(()));
        }

        let before = buffer.filled().len();
        match self.activity.read_bytes_max() {
            Some(max) if max < buffer.remaining() => {
                let mut part = ReadBuf::new(buffer.initialize_unfilled_to(max));
                ready!(Pin::new(&mut self.stream).poll_read(context, &mut part))?;
                let bytes = part.filled().len();
                buffer.advance(bytes);
            }
            _ => ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?,
        }

        let bytes = buffer.filled().len() - before;
        if bytes > 0 {
            self.activity.received(bytes).map_err(io::Error::other)?;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    /// Replaces an error response of hyper. A stored value may look the same, so it must also come
    /// in a write of its own, and while no request is being answered.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.activity.set_flushed(false);
        if let [bare] = slices
            && let Some(refusal) = refusal::with_description(bare)
            && self.activity.awaits_head()
        {
            self.refusal = Some(refusal);
            // Hyper takes its bytes for written. The next flush sends the replacement.
            return Poll::Ready(Ok(bare.len()));
        }
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_refuse(context))?;
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.activity.set_flushed(true);
        Poll::Ready(Ok(()))
    }

    /// After an error response, reads until the client closes its side too; otherwise the client
    /// would lose the response.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_refuse(context))?;
        if !self.is_shut {
            ready!(Pin::new(&mut self.stream).poll_shutdown(context))?;
            self.is_shut = true;
        }
        while self.refusal.is_some() {
            let mut unread = [0; 4_096];
            let mut unread = ReadBuf::new(&mut unread);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut unread))?;
            if unread.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}
