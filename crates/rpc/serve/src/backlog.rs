//! Keeps a connection open across a pause of the process, such as a suspended machine. A write that
//! has waited through the pause must not begin, since its sender may have retried it elsewhere. So
//! this serves only a *codec* (protocol handler) that refuses such writes. [`Freshness`], which
//! names a pause-free *period*, tells the codec which ones they are.
//!
//! The connection is *late* from the pause on, until the process runs steadily again and the codec
//! has read all that waited. It is then fresh again, and needs no reconnection.
//!
//! A machine that stands still drops packets, and TCP backs off meanwhile: it may resend them as
//! long after the pause as the pause has lasted. They would pass for fresh, so after a pause of
//! more than [`OUTLASTS_MAX`] the connection stays late and ends.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;

use crate::Freshness;

/// The usual timeout of a request, for which the network may delay it in any case.
pub(crate) const OUTLASTS_MAX: Duration = Duration::from_secs(2);

/// Whether the last read of a connection has found nothing.
pub(crate) type Drained = Arc<AtomicBool>;

/// Publishes the period of the requests that a connection reads. Dropping it ends the session.
pub(crate) struct Backlog {
    arrival: watch::Sender<Freshness>,
    drained: Drained,
    /// The length of all pauses when the connection was last fresh.
    paused: Duration,
}

impl Backlog {
    pub(crate) fn new(accepted: &Freshness) -> Self {
        // A connection that is accepted right after a pause, while the process *settles*, may have
        // been made during it. `pinned` keeps such a connection late, and that pause counts as one
        // that it has lived through.
        let arrival = accepted.pinned();
        let lived_through = match accepted.is_settling() {
            true => accepted.last_pause(),
            false => Duration::ZERO,
        };

        Self {
            arrival: watch::Sender::new(arrival),
            drained: Drained::default(),
            paused: accepted.paused().saturating_sub(lived_through),
        }
    }

    pub(crate) fn arrival(&self) -> watch::Receiver<Freshness> {
        self.arrival.subscribe()
    }

    pub(crate) fn drained(&self) -> Drained {
        Arc::clone(&self.drained)
    }

    /// Renews the period after each pause, and completes when the connection is to end. The task
    /// must poll its codec first, which has then begun all requests that it has read.
    pub(crate) async fn follow(mut self) {
        loop {
            let arrival = self.arrival.borrow().clone();
            // Wait for a pause, then until the process runs steadily again, and then until the
            // codec has read what waited.
            if arrival.is_fresh() {
                arrival.outdated().await;
            }

            let renewed = arrival.renewed().await;
            self.until_drained().await;
            // The process has paused again meanwhile.
            if !renewed.is_fresh() {
                continue;
            }

            let before = std::mem::replace(&mut self.paused, renewed.paused());
            if self.paused - before > OUTLASTS_MAX {
                return;
            }
            self.arrival.send_replace(renewed);
        }
    }

    /// Waits until a read that begins after this call finds nothing. It needs no waker, since only
    /// the codec of the same task reads.
    async fn until_drained(&self) {
        self.drained.store(false, Relaxed);
        tokio::task::yield_now().await;

        let drained = poll_fn(|_| match self.drained.load(Relaxed) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        });
        drained.await;
    }
}
