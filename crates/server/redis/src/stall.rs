//! Keeps writes from before or during a stall of this process from beginning after it.
//!
//! A *stall* is a time in which the process does not run, as when its machine is suspended. A
//! request from before its end is *late*, and the *backlog* is what a client has sent meanwhile.
//!
//! The client of a late write may have given up, and gone on elsewhere. Redis clients send all open
//! commands again on a new connection, also those that have taken effect. So this port keeps its
//! connections after a stall of any length, and refuses the late writes.

use std::io;
use std::time::Duration;

use dynamokv_serve::{Connection, Freshness};
use tokio::time::{Instant, timeout};

use crate::link::Link;

/// A backlog has ended when its client is silent for so long.
const SILENCE: Duration = Duration::from_millis(100);
/// The least that a socket buffers while its process stands still. Behind a longer backlog, more
/// may have waited on the client's machine.
const WINDOW_BYTES_MIN: usize = 32 << 10;
/// Time in which the bytes that have waited there arrive.
const TRANSFER_MAX: Duration = Duration::from_secs(1);
/// Greatest size of a backlog: more than the buffers of two sockets hold.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// A backlog is read, and answered, in parts of this size.
const PART_BYTES: usize = 256 << 10;
/// Longest time between two retransmissions of TCP.
const RETRANSMISSION_MAX: Duration = Duration::from_secs(120);

/// Tells whether the requests that a connection has read may still begin to write.
#[derive(Clone)]
pub(crate) struct Arrival {
    /// The time without a stall in which the requests have arrived. It is *fresh* until the next
    /// stall.
    period: Freshness,
    is_late: bool,
}

impl Arrival {
    pub(crate) fn within(period: Freshness) -> Self {
        // A connection that is accepted right after a stall may have been made during it.
        let is_late = !period.is_fresh();
        Self { period, is_late }
    }

    pub(crate) fn is_late(&self) -> bool {
        self.is_late || !self.period.is_fresh()
    }

    pub(crate) fn set_late(&mut self) {
        self.is_late = true;
    }

    pub(crate) fn period(&self) -> &Freshness {
        &self.period
    }

    /// Completes when a stall is detected.
    pub(crate) fn stalled(&self) -> impl Future<Output = ()> + use<> {
        let arrival = self.clone();
        async move {
            if !arrival.is_late {
                arrival.period.outdated().await;
            }
        }
    }

    /// Completes a write. After a stall it takes no further step, and `None` is returned.
    pub(crate) async fn unless_stalled<F: Future>(&self, write: F) -> Option<F::Output> {
        match self.is_late {
            true => None,
            false => self.period.unless_paused(write).await,
        }
    }
}

/// The bytes that a client has sent up to the end of a stall.
pub(crate) struct Backlog {
    bytes: usize,
    /// How long the reads of the backlog have waited for the client.
    waited: Duration,
}

impl Backlog {
    pub(crate) fn of(link: &Link<impl Connection>) -> Self {
        Self {
            bytes: link.unparsed_bytes(),
            waited: Duration::ZERO,
        }
    }

    /// Reads a part, and returns whether it was the last. Replies are held back meanwhile, so that a
    /// client that waits for them sends nothing new.
    pub(crate) async fn read(&mut self, link: &mut Link<impl Connection>) -> io::Result<bool> {
        let part_end = self.bytes + PART_BYTES;
        while self.bytes < part_end {
            let began = Instant::now();
            let unparsed = link.unparsed_bytes();
            let received = timeout(SILENCE, link.receive(false)).await;
            if !received.unwrap_or(Ok(false))? {
                return Ok(true);
            }
            self.bytes += link.unparsed_bytes().saturating_sub(unparsed);
            self.waited += began.elapsed();

            // A busy client is never silent.
            let enough = match self.bytes {
                ..WINDOW_BYTES_MIN => SILENCE,
                _ => TRANSFER_MAX,
            };
            if self.waited >= enough {
                return Ok(true);
            }
        }
        Ok(self.bytes >= BACKLOG_BYTES_MAX)
    }

    /// Returns until when the backlog may still begin to arrive; `None` if it has begun, or is not
    /// awaited. `earlier` is that time from the previous stall.
    ///
    /// A machine that stands still drops packets. TCP may send them again as long after the stall
    /// as the stall has lasted. A stall of at most `timeout` needs no wait: its packets are no
    /// later than a command that the port retries.
    pub(crate) fn awaited_until(
        &self,
        earlier: Option<Instant>,
        stall: Duration,
        timeout: Duration,
    ) -> Option<Instant> {
        let until = (stall > timeout).then(|| Instant::now() + stall.min(RETRANSMISSION_MAX));
        until.max(earlier).filter(|_| self.bytes == 0)
    }
}
