//! A *link* is the socket of one Redis connection, with buffered reads and writes within the memory
//! budget. A *charge* is a reservation in that budget, made through the connection's *account*.
//!
//! A link reads while it writes, since many clients send a whole pipeline before they read a reply.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dynamokv_redis_core::{Parser, Received};
use dynamokv_serve::{Account, Charge, Connection, Error, Purpose};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::time::{Instant, timeout};

use crate::fault::Fault;
use crate::output::Output;

const READ_BYTES: usize = 16 << 10;
/// A larger buffer is released when it is empty.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// With more unsent bytes, no further command runs.
const UNSENT_BYTES_MAX: usize = 64 << 20;
/// If the client then reads nothing for so long, the connection ends.
const STALL_MAX: Duration = Duration::from_secs(10);
/// Interval in which a connection that waits for its client looks for room in the memory budget.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// Longest time for which a closing connection discards what its client still sends.
const LINGER_MAX: Duration = Duration::from_millis(250);

pub(crate) struct Link<S> {
    stream: S,
    parser: Parser,
    input: BytesMut,
    output: Output,
    account: Account,
    /// The memory of the present request and of the open transaction, unless they are small.
    requests: Option<Charge>,
    /// Whether a request was completed since that was charged.
    has_completed: bool,
    /// Why replies were dropped while a command ran. No further one may be sent.
    failure: Option<io::ErrorKind>,
}

impl<S: Connection> Link<S> {
    pub(crate) fn new(stream: S, account: &Account) -> Self {
        Self {
            stream,
            parser: Parser::default(),
            input: BytesMut::new(),
            output: Output::new(account.clone()),
            account: account.clone(),
            requests: None,
            has_completed: false,
            failure: None,
        }
    }

    /// Returns the next request that has arrived.
    pub(crate) fn next(&mut self, bytes_max: usize) -> Option<Received> {
        let received = self.parser.next(&mut self.input, bytes_max)?;
        if let Some(charge) = &mut self.requests {
            charge.set_awaits_client(false);
            self.has_completed = true;
        }
        Some(received)
    }

    /// Reserves memory for the request that is arriving, and for `queued` bytes of earlier ones.
    /// Sends replies meanwhile if `sends`.
    ///
    /// # Errors
    /// There is no room. A large request is then skipped, and the earlier ones must be dropped.
    pub(crate) async fn make_room(&mut self, queued: usize, sends: bool) -> Result<(), Error> {
        let mut charge = self.requests.take();
        if let Some(charge) = &mut charge
            && std::mem::take(&mut self.has_completed)
        {
            // The unparsed rest is copied out, or it would keep the buffer of a large request
            // alive.
            self.input = BytesMut::from(&self.input[..]);
            charge.set(queued.min(charge.bytes()));
        }
        let bytes = queued + self.parser.request_bytes();
        // What fits into the usual read buffer is not charged.
        if bytes <= READ_BYTES || !self.account.is_limited() {
            return Ok(());
        }

        let mut charge = charge.unwrap_or_else(|| self.account.charge(Purpose::Request));
        if bytes != charge.bytes() {
            charge.set_awaits_client(false);
            let reserved = self.send_during(pin!(charge.reserve(bytes)), sends).await;
            reserved.inspect_err(|error| self.refuse_if_large(error))?;
        }
        // Only the client can free this memory, by finishing its request. If it is slow while
        // others wait for memory, its connection is closed.
        charge.set_awaits_client(true);
        self.requests = Some(charge);

        // The buffer is sized for the arriving word at once. If it grew by doubling, it could take
        // twice as much as is charged.
        let capacity = self.parser.word_bytes() + READ_BYTES / 8;
        if capacity > self.input.capacity().max(READ_BYTES) {
            let mut input = BytesMut::with_capacity(capacity);
            input.extend_from_slice(&self.input);
            self.input = input;
        }
        Ok(())
    }

    /// Skips the arriving request if it is large. A small one stays, since it may be the `EXEC`
    /// that ends a transaction.
    fn refuse_if_large(&mut self, error: &Error) {
        if self.parser.request_bytes() > READ_BYTES {
            self.parser.refuse(Fault::from(error.clone()).reply());
        }
        self.input = BytesMut::from(&self.input[..]);
    }

    /// Completes `work`, which may wait for the memory of earlier replies. So these are sent
    /// meanwhile if `sends`.
    pub(crate) async fn send_during<F: Future>(
        &mut self,
        mut work: Pin<&mut F>,
        sends: bool,
    ) -> F::Output {
        poll_fn(|context| {
            if sends
                && self.output.is_charged()
                && let Poll::Ready(Err(error)) = self.poll_send(context)
            {
                self.output = Output::new(self.account.clone());
                self.failure = Some(error.kind());
            }
            work.as_mut().poll(context)
        })
        .await
    }

    /// Returns whether a part of a request has arrived.
    pub(crate) fn is_within_request(&self) -> bool {
        self.parser.is_within_request() || !self.input.is_empty()
    }

    /// Returns the number of bytes that have arrived behind the last word that was parsed.
    pub(crate) fn unparsed_bytes(&self) -> usize {
        self.input.len()
    }

    /// Appends a reply.
    pub(crate) fn push(&mut self, reply: &Bytes) {
        self.output.push(reply);
    }

    /// Returns whether the replies should not wait for further ones.
    pub(crate) fn is_crowded(&self) -> bool {
        self.output.len() >= KEPT_BYTES_MAX
    }

    /// Returns whether no further command may run before some replies are sent.
    pub(crate) fn is_full(&self) -> bool {
        self.output.len() > UNSENT_BYTES_MAX || self.output.exceeds_budget()
    }

    /// Waits for more bytes, and sends replies meanwhile if `sends`. Returns `false` at the end.
    pub(crate) async fn receive(&mut self, sends: bool) -> io::Result<bool> {
        if !self.is_within_request() && self.input.capacity() > KEPT_BYTES_MAX {
            self.input = BytesMut::new();
        }
        if self.input.is_empty() {
            // Reading starts again at the front of the buffer. With little room left at its end, a
            // pipeline would be read in two parts.
            let _ = self.input.try_reclaim(READ_BYTES);
        }
        if self.input.capacity() - self.input.len() < READ_BYTES / 8 {
            self.input.reserve(READ_BYTES);
        }
        poll_fn(|context| {
            if sends {
                let _ = self.poll_send(context)?;
            }
            let read = pin!(self.stream.read_buf(&mut self.input));
            read.poll(context).map_ok(|bytes| bytes > 0)
        })
        .await
    }

    /// Sends what the connection takes at once, and waits only if too much is left.
    pub(crate) async fn send_some(&mut self) -> io::Result<()> {
        self.send(Self::is_full).await
    }

    /// Sends all replies, and ends the connection.
    pub(crate) async fn close(mut self) -> io::Result<()> {
        self.send(|_| true).await?;
        // Unread bytes would reset the connection, and the client could lose its last replies.
        let lingering = async {
            self.stream.shutdown().await?;
            copy(&mut self.stream, &mut sink()).await.map(drop)
        };
        timeout(LINGER_MAX, lingering).await.unwrap_or(Ok(()))
    }

    /// Sends all replies, but waits for the client only while `must_wait` holds.
    async fn send(&mut self, must_wait: fn(&Self) -> bool) -> io::Result<()> {
        let mut progress_at = Instant::now();
        while progress_at.elapsed() < STALL_MAX {
            let before = self.output.len();
            let sent = poll_fn(|context| match self.poll_send(context) {
                Poll::Pending if !must_wait(self) => Poll::Ready(Ok(())),
                sent => sent,
            });
            match timeout(CHECK_EVERY, sent).await {
                Ok(sent) => return sent,
                Err(_) if self.output.len() < before => progress_at = Instant::now(),
                Err(_) => {}
            }
        }
        Err(io::Error::other("the client does not read its replies"))
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(failure) = self.failure {
            return Poll::Ready(Err(failure.into()));
        }

        while self.output.len() > 0 {
            match ready!(Pin::new(&mut self.stream).poll_write(context, self.output.front()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => self.output.advance(bytes),
            }
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }
}
