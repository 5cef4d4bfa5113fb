//! Limits the open connections of a server. Each holds a *slot*.
//!
//! If all slots are in use, a connection is closed for the new one: an *anonymous* one, which has
//! not shown the identity that the server asks for, or else the one that was idle for the longest
//! time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use crate::{Account, Budget, Limit};

/// Limits the number of open connections.
pub struct ConnectionSlots {
    pub(crate) limit: Limit,
    start: Instant,
    open: Arc<Mutex<OpenConnections>>,
}

#[derive(Default)]
struct OpenConnections {
    next: u64,
    connections: BTreeMap<u64, Connection>,
}

struct Connection {
    activity: Arc<Activity>,
    opened: Instant,
    /// Dropped to close the connection.
    _keep: oneshot::Sender<()>,
}

struct Activity {
    /// Milliseconds from the start of the [`ConnectionSlots`] to the last traffic.
    last: AtomicU64,
    /// Whether a request is in progress.
    busy: AtomicBool,
    /// Whether the server asks for identities, and has accepted none on this connection.
    is_anonymous: AtomicBool,
}

/// The slot of an open connection. Dropping it frees the slot.
pub struct ConnectionSlot {
    number: u64,
    open: Arc<Mutex<OpenConnections>>,
    start: Instant,
    activity: Arc<Activity>,
    account: Account,
    _permit: OwnedSemaphorePermit,
}

impl ConnectionSlots {
    /// Creates `connections_max` slots.
    pub fn new(connections_max: usize) -> Self {
        Self {
            limit: Limit::new(connections_max, "connections are open"),
            start: Instant::now(),
            open: Arc::default(),
        }
    }

    /// Waits for a slot. Returns it with a future that completes when the connection must be closed
    /// to make room.
    pub async fn acquire(&self) -> (ConnectionSlot, impl Future<Output = ()> + Send + use<>) {
        let (slot, closed) = self.wait().await;
        (slot, async { closed.await.unwrap_or(()) })
    }

    pub(crate) async fn wait(&self) -> (ConnectionSlot, oneshot::Receiver<()>) {
        loop {
            if let Some(acquired) = self.try_acquire().await {
                return acquired;
            }
            // Check again after a second: a busy connection may have become idle.
            let _ = tokio::time::timeout(CLOSE_MAX, self.limit.wait_for_free()).await;
        }
    }

    /// Like [`acquire`](Self::acquire), but returns `None` if all slots are in use and no
    /// connection is idle.
    pub(crate) async fn try_acquire(&self) -> Option<(ConnectionSlot, oneshot::Receiver<()>)> {
        if self.limit.is_full() && self.make_room() {
            // A connection that takes longer to close leaves no slot for the new one yet.
            let _ = tokio::time::timeout(CLOSE_MAX, self.limit.wait_for_free()).await;
        }
        let permit = self.limit.admit(1).ok()?;
        let (keep, closed) = oneshot::channel();
        let mut open = self.open.lock();
        let number = open.next;
        open.next += 1;
        let activity = Arc::new(Activity {
            last: AtomicU64::new(millis_since(self.start)),
            busy: AtomicBool::new(false),
            is_anonymous: AtomicBool::new(false),
        });
        let connection = Connection {
            activity: Arc::clone(&activity),
            opened: Instant::now(),
            _keep: keep,
        };
        open.connections.insert(number, connection);
        let slot = ConnectionSlot {
            number,
            open: Arc::clone(&self.open),
            start: self.start,
            activity,
            account: Budget::of_process().account(),
            _permit: permit,
        };
        Some((slot, closed))
    }

    /// Closes a connection; returns `false` if none may be closed. O(connections), and only called
    /// when all slots are in use.
    fn make_room(&self) -> bool {
        let mut open = self.open.lock();
        let dispensable = open.dispensable(millis_since(self.start));
        dispensable.is_some_and(|number| open.connections.remove(&number).is_some())
    }
}

impl OpenConnections {
    /// Returns the number of the connection that is closed for a new one.
    fn dispensable(&self, now_ms: u64) -> Option<u64> {
        let all = || self.connections.iter();
        let anonymous = || all().filter(|(_, open)| open.activity.is_anonymous.load(Relaxed));
        // Numbers ascend, so the first one is the oldest.
        if let Some((number, oldest)) = anonymous().next() {
            if oldest.opened.elapsed() >= IDENTIFY_WITHIN {
                return Some(*number);
            }
            // A flood of anonymous connections must not displace all idle clients.
            if anonymous().count() >= self.connections.len() / ANONYMOUS_SHARE {
                return None;
            }
        }

        let (last_used_ms, number) = all()
            .filter(|(_, open)| !open.activity.busy.load(Relaxed))
            .map(|(number, open)| (open.activity.last.load(Relaxed), *number))
            .min()?;
        (now_ms.saturating_sub(last_used_ms) >= IDLE_MIN_MS).then_some(number)
    }
}

impl ConnectionSlot {
    /// The account of the connection in the memory budget of the process.
    #[doc(hidden)] // For the protocols of this workspace; `dynamokv-rpc` exports the slot alone.
    pub fn account(&self) -> &Account {
        &self.account
    }

    /// Records that `bytes` were sent or received at once.
    pub fn record_traffic(&self, bytes: usize) {
        self.account.record_traffic(bytes);
        if bytes > PING_BYTES {
            self.activity.last.store(millis_since(self.start), Relaxed);
        }
    }

    /// Sets whether a request is in progress. The connection is not idle until it ends, even
    /// without traffic.
    pub fn set_busy(&self, busy: bool) {
        self.activity.last.store(millis_since(self.start), Relaxed);
        self.activity.busy.store(busy, Relaxed);
    }

    /// Sets whether the connection lacks the identity that its server asks for. It is then closed
    /// first. A codec calls this for a token that a node behind this server has refused.
    pub fn set_anonymous(&self, is_anonymous: bool) {
        self.activity.is_anonymous.store(is_anonymous, Relaxed);
    }

    /// Returns the time since the last traffic.
    pub fn idle_for(&self) -> Duration {
        let last = Duration::from_millis(self.activity.last.load(Relaxed));
        self.start.elapsed().saturating_sub(last)
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.open.lock().connections.remove(&self.number);
    }
}

/// Least time without traffic after which a connection is idle: a response may still be in
/// progress.
const IDLE_MIN_MS: u64 = 10_000;
/// Time that a new connection has to identify itself before it can be closed for another.
const IDENTIFY_WITHIN: Duration = Duration::from_secs(2);
/// Anonymous connections displace others from at most one in so many slots.
const ANONYMOUS_SHARE: usize = 16;
/// Longest wait for a closed connection to release its slot.
const CLOSE_MAX: Duration = Duration::from_secs(1);
/// The size in bytes of an HTTP/2 ping or its answer, which does not count as traffic.
const PING_BYTES: usize = 17;

fn millis_since(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_connection_idle_for_longest_is_closed_for_a_new_one() {
        let slots = ConnectionSlots::new(2);
        let half = Duration::from_millis(IDLE_MIN_MS / 2);
        let mut closed = Vec::new();
        let mut open = |(slot, close): (ConnectionSlot, oneshot::Receiver<()>)| {
            let slot = Arc::new(slot);
            let held = Arc::clone(&slot);
            closed.push(tokio::spawn(async move {
                let _ = close.await;
                drop(held);
            }));
            Arc::downgrade(&slot)
        };
        let first = open(slots.try_acquire().await.unwrap());
        tokio::time::sleep(half).await;
        let second = open(slots.try_acquire().await.unwrap());
        assert!(slots.try_acquire().await.is_none(), "no connection is idle");
        tokio::time::sleep(half).await;
        first.upgrade().unwrap().record_traffic(PING_BYTES);
        let third = open(slots.try_acquire().await.unwrap());
        assert!(first.upgrade().is_none(), "a ping does not count");
        tokio::time::sleep(half).await;
        second.upgrade().unwrap().record_traffic(PING_BYTES + 1);
        assert!(slots.try_acquire().await.is_none());
        assert!(second.upgrade().is_some() && third.upgrade().is_some());
        second.upgrade().unwrap().set_busy(true);
        tokio::time::sleep(half * 2).await;
        let fourth = open(slots.try_acquire().await.unwrap());
        assert!(third.upgrade().is_none(), "the other one is busy");
        let (fifth, _) = slots.acquire().await;
        assert!(fourth.upgrade().is_none() && second.upgrade().is_some());
        assert_eq!(fifth.idle_for(), Duration::ZERO);
    }
}
