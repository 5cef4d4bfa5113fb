//! Activity of a connection, which decides when it may be closed.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_serve::ConnectionSlot;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// The activity of one connection.
pub(crate) struct Activity {
    slot: Arc<ConnectionSlot>,
    state: Mutex<State>,
}

struct State {
    /// Requests that are being answered, or whose body is still read.
    requests: usize,
    /// Since when the next request head has been incomplete. For the first one, since the
    /// connection was opened.
    head_since: Option<Instant>,
}

/// A request in progress. Dropping it ends the request.
pub(crate) struct ActiveRequest(Arc<Activity>);

impl Activity {
    pub(crate) fn new(slot: Arc<ConnectionSlot>) -> Self {
        let state = State {
            requests: 0,
            head_since: Some(Instant::now()),
        };
        Self {
            slot,
            state: Mutex::new(state),
        }
    }

    /// Records that bytes were received.
    pub(crate) fn received(&self) {
        let mut state = self.state.lock();
        if state.requests == 0 {
            state.head_since.get_or_insert_with(Instant::now);
        }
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

/// A client must not occupy a connection with half a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// A load balancer sends its next request on a connection that it believes to be open, so it must
/// be the first to close it. The longest known idle timeout is 4,000 seconds.
const IDLE_MAX: Duration = Duration::from_secs(4_200);
