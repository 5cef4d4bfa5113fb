//! Ends an HTTP/2 connection when no bytes move on it.
//!
//! hyper sends a ping after some silence, and would close the connection if the answer is late. On
//! a thin link that answer waits behind the data of a large message. So hyper only sends the pings,
//! and [`Watched`] takes any sign of the other side for their answer.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};
use tonic::codegen::http::Uri;
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::Endpoint;

/// Bytes that are read at once to find out whether any have arrived.
const PROBE_BYTES: usize = 1 << 10;

/// When a silent connection is probed, and when it ends.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct KeepAlive {
    /// Silence after which a ping is sent.
    pub interval: Duration,
    /// Further silence after which the connection ends.
    pub timeout: Duration,
}

impl KeepAlive {
    /// The timeout of pings to give to hyper. It is as good as none, and overflows no instant.
    pub const NEVER: Duration = Duration::from_secs(365 * 86_400);

    pub fn new(interval: Duration, timeout: Duration) -> Self {
        Self {
            interval: interval.min(Self::NEVER),
            timeout: timeout.min(Self::NEVER),
        }
    }

    /// Returns the endpoint and the connector for a channel with this keep-alive.
    pub fn apply<S>(self, endpoint: &Endpoint, connector: S) -> (Endpoint, Watching<S>) {
        let endpoint = self.pinging(endpoint).keep_alive_timeout(Self::NEVER);
        let keep_alive = self;
        let watching = Watching {
            connector,
            keep_alive,
        };
        (endpoint, watching)
    }

    /// Returns the endpoint for connections that cannot be watched. hyper then awaits each answer.
    pub(crate) fn pinging(self, endpoint: &Endpoint) -> Endpoint {
        endpoint
            .clone()
            .http2_keep_alive_interval(self.interval)
            .keep_alive_timeout(self.timeout)
            .keep_alive_while_idle(true)
    }

    /// Wraps a connection on which hyper sends pings at this interval.
    pub fn watch<C>(self, connection: C) -> Watched<C> {
        Watched {
            connection,
            keep_alive: self,
            heard: Instant::now(),
            timer: Box::pin(sleep(self.interval)),
            is_probed: false,
            was_blocked: false,
            unread: Vec::new(),
        }
    }
}

/// A connector whose connections are [`Watched`].
#[derive(Debug, Clone)]
pub struct Watching<S> {
    connector: S,
    keep_alive: KeepAlive,
}

impl<S, C> Service<Uri> for Watching<S>
where
    S: Service<Uri, Response = TokioIo<C>, Future: Send + 'static>,
{
    type Response = TokioIo<Watched<C>>;
    type Error = S::Error;
    type Future = BoxFuture<Self::Response, S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.connector.poll_ready(context)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let keep_alive = self.keep_alive;
        let connecting = self.connector.call(uri);
        Box::pin(async move {
            let connection = connecting.await?.into_inner();
            Ok(TokioIo::new(keep_alive.watch(connection)))
        })
    }
}

/// A connection that fails when the other side has neither sent bytes nor made room for more.
///
/// A write that succeeds at once proves nothing, since it only fills a buffer of this machine.
#[derive(Debug)]
pub struct Watched<C> {
    connection: C,
    keep_alive: KeepAlive,
    /// The last sign of the other side.
    heard: Instant,
    timer: Pin<Box<Sleep>>,
    /// Whether the timer runs for the timeout. That begins when the silence is noticed, so that the
    /// other side gets all of it after a pause of this process.
    is_probed: bool,
    was_blocked: bool,
    /// The bytes that a check has read. HTTP/2 reads nothing while it waits to send a ping.
    unread: Vec<u8>,
}

impl<C: AsyncRead + Unpin> Watched<C> {
    fn hear(&mut self) {
        self.heard = Instant::now();
        if std::mem::take(&mut self.is_probed) {
            let next = self.heard + self.keep_alive.interval;
            self.timer.as_mut().reset(next);
        }
    }

    /// Fails if the silence has lasted too long. Otherwise wakes the task when it may have.
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        while self.timer.as_mut().poll(context).is_ready() {
            let now = Instant::now();
            let probe_at = self.heard + self.keep_alive.interval;

            if probe_at > now {
                self.timer.as_mut().reset(probe_at);
            } else if !self.is_probed {
                self.is_probed = true;
                self.timer.as_mut().reset(now + self.keep_alive.timeout);
            } else if self.read_ahead(context)? {
                self.hear();
            } else {
                let reason = "keep-alive timed out";
                return Err(io::Error::new(io::ErrorKind::TimedOut, reason));
            }
        }
        Ok(())
    }

    /// Returns whether bytes have arrived, and keeps them for the next read.
    fn read_ahead(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut bytes = [0; PROBE_BYTES];
        let mut buffer = ReadBuf::new(&mut bytes);
        let _is_ready = Pin::new(&mut self.connection).poll_read(context, &mut buffer)?;

        self.unread.extend_from_slice(buffer.filled());
        Ok(!buffer.filled().is_empty())
    }

    fn poll_output<T>(
        &mut self,
        context: &mut Context<'_>,
        step: impl FnOnce(Pin<&mut C>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let done = step(Pin::new(&mut self.connection), context);
        if done.is_pending() {
            self.was_blocked = true;
            self.check(context)?;
        }
        done
    }

    fn poll_written(
        &mut self,
        context: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut C>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        // A write that succeeds after one has blocked shows that the other side has read.
        let written = ready!(self.poll_output(context, write))?;
        if std::mem::take(&mut self.was_blocked) {
            self.hear();
        }
        Poll::Ready(Ok(written))
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for Watched<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            let read = Pin::new(&mut self.connection).poll_read(context, buffer);
            if read.is_ready() {
                self.hear();
                return read;
            }

            self.check(context)?;
            if self.unread.is_empty() {
                return Poll::Pending;
            }
        }

        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(self.unread.drain(..count).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Watched<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_written(context, |to, context| to.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_written(context, |to, context| {
            to.poll_write_vectored(context, slices)
        })
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_output(context, C::poll_flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_output(context, C::poll_shutdown)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn connect() -> (Watched<DuplexStream>, DuplexStream) {
        let (near, far) = duplex(8);
        (KeepAlive::new(2 * SECOND, 3 * SECOND).watch(near), far)
    }

    /// Runs a step of the other side every 4 s, five times, and then leaves its end open.
    fn every_4_s(mut far: DuplexStream, sends: bool) {
        tokio::spawn(async move {
            for byte in 0..5 {
                sleep(4 * SECOND).await;
                match sends {
                    true => far.write_u8(byte).await.unwrap(),
                    false => drop(far.read_u8().await.unwrap()),
                }
            }
            std::future::pending::<()>().await;
        });
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_ends_after_both_times_without_a_byte_in_either_direction() {
        // A side that does not read finds the last byte only at its next check, 5 s later.
        for (far_sends, near_reads, ends_s) in
            [(true, true, 25), (true, false, 30), (false, false, 25)]
        {
            let began = Instant::now();
            let (mut near, far) = connect();
            every_4_s(far, far_sends);

            let mut read = Vec::new();
            let error = match near_reads {
                true => near.read_to_end(&mut read).await.unwrap_err(),
                false => near.write_all(&[0; 100]).await.unwrap_err(),
            };
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
            assert_eq!(began.elapsed(), ends_s * SECOND, "{far_sends} {near_reads}");

            if far_sends {
                near.read_to_end(&mut read).await.unwrap_err();
                assert_eq!(read, [0, 1, 2, 3, 4]);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn writes_into_a_buffer_with_room_keep_nothing_alive() {
        let began = Instant::now();
        let (mut near, _far) = connect();
        while tokio::time::timeout(SECOND, near.read_u8()).await.is_err() {
            near.write_u8(0).await.unwrap();
        }
        assert_eq!(began.elapsed(), 5 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_pause_the_other_side_has_the_whole_timeout() {
        let (mut near, _far) = connect();
        sleep(60 * SECOND).await;

        let resumed = Instant::now();
        near.read_u8().await.unwrap_err();
        assert_eq!(resumed.elapsed(), 3 * SECOND);
    }
}
