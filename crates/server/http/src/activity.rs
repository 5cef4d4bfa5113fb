//! Tracks the requests in progress on a connection, to decide when it may be closed.
//!
//! The *head* of a request is its request line and its headers. The connection's *slot* is its
//! place among the server's open connections, and a *charge* is memory that it takes from the
//! budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use dynamokv_serve::{Charge, ConnectionSlot, Error, Purpose};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// The activity of one connection.
pub(crate) struct Activity {
    slot: Arc<ConnectionSlot>,
    state: Mutex<State>,
    /// Whether hyper has passed on all bytes of its responses.
    is_flushed: AtomicBool,
}

struct State {
    /// Requests that are being answered, or whose body is still read.
    requests: usize,
    /// Since when the next request head has been incomplete. For the first one, since the
    /// connection was opened.
    head_since: Option<Instant>,
    /// Bytes of the next request head so far.
    head_bytes: usize,
    /// The buffer for the longest head, which hyper keeps until the connection ends.
    head_buffer: Charge,
}

/// A request in progress. Dropping it ends the request.
pub(crate) struct ActiveRequest(Arc<Activity>);

impl Activity {
    pub(crate) fn new(slot: Arc<ConnectionSlot>) -> Self {
        let mut head_buffer = slot.account().charge(Purpose::Request);
        // Only the client can release this memory, so its connection may be closed if it stalls.
        head_buffer.set_awaits_client(true);
        let state = State {
            head_bytes: 0,
            head_buffer,
            requests: 0,
            head_since: Some(Instant::now()),
        };
        Self {
            slot,
            state: Mutex::new(state),
            is_flushed: AtomicBool::new(true),
        }
    }

    pub(crate) fn is_flushed(&self) -> bool {
        self.is_flushed.load(Relaxed)
    }

    pub(crate) fn set_flushed(&self, is_flushed: bool) {
        self.is_flushed.store(is_flushed, Relaxed);
    }

    /// Most bytes of one read. Larger reads let the buffer of each connection grow to 400 KiB.
    pub(crate) fn read_bytes_max(&self) -> Option<usize> {
        self.slot.account().is_limited().then_some(READ_BYTES_MAX)
    }

    /// Records that bytes were received. Fails if they belong to a long head that has no room.
    pub(crate) fn received(&self, bytes: usize) -> Result<(), Error> {
        let mut state = self.state.lock();
        // These bytes are taken for the body of a request in progress.
        if state.requests > 0 {
            return Ok(());
        }
        state.head_since.get_or_insert_with(Instant::now);
        state.head_bytes += bytes;

        let buffer_bytes = state.head_bytes.next_power_of_two();
        // A buffer of up to four reads is not charged.
        if buffer_bytes > state.head_buffer.bytes().max(4 * READ_BYTES_MAX) {
            state.head_buffer.reserve_now(buffer_bytes)?;
        }
        Ok(())
    }

    /// Returns whether a request head is incomplete and no response is in progress.
    pub(crate) fn awaits_head(&self) -> bool {
        let state = self.state.lock();
        state.requests == 0 && state.head_since.is_some()
    }

    /// Records that the head of a request is complete.
    pub(crate) fn begin(self: &Arc<Self>) -> ActiveRequest {
        let mut state = self.state.lock();
        state.requests += 1;
        state.head_since = None;
        state.head_bytes = 0;
        self.slot.set_busy(true);
        ActiveRequest(Arc::clone(self))
    }

    /// Completes when a head takes too long, or the connection has been idle for longer than any
    /// load balancer keeps one.
    pub(crate) async fn overdue(&self) {
        while !self.is_overdue() {
            sleep(HEAD_TIMEOUT).await;
        }
    }

    fn is_overdue(&self) -> bool {
        let state = self.state.lock();
        match state.head_since {
            Some(since) => since.elapsed() >= HEAD_TIMEOUT,
            None => state.requests == 0 && self.slot.idle_for() >= IDLE_MAX,
        }
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.requests -= 1;
        if state.requests == 0 {
            self.0.slot.set_busy(false);
        }
    }
}

/// Below a power of two, at which hyper would double its buffer.
const READ_BYTES_MAX: usize = (32 << 10) - 1;
/// A client must not occupy a connection with half a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// A load balancer sends its next request on a connection that it believes to be open, so it must
/// be the first to close it. The longest known idle timeout is 4,000 seconds.
const IDLE_MAX: Duration = Duration::from_secs(4_200);
