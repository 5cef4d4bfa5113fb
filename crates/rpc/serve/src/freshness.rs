//! Tracks whether the data of a connection may have waited while this process was paused, for
//! example while its machine was suspended.
//!
//! A connection is *fresh* if the process has not paused since it was accepted, and *late*
//! otherwise. A late write must not begin: its sender may have retried it on another node, and it
//! could bring back a value that was since replaced.
//!
//! A *period* is the time between two pauses. For 0.1 s after a pause the process *settles*: all
//! connections count as late, since those made during the pause are accepted only then.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use dynamokv_api::{ErrorKind, Failure, Reason, Request};
use dynamokv_replication::{PauseDetector, RunPeriod};

const RENEWAL_INTERVAL: Duration = Duration::from_millis(20);

/// The pause-free period in which a connection was accepted. It decides whether data of the
/// connection may still be used.
#[derive(Clone, Default)]
pub struct Freshness {
    pauses: Option<(Arc<PauseDetector>, RunPeriod)>,
    /// Whether it stays late even after the settling; see `pinned`.
    is_late: bool,
}

impl Freshness {
    /// Starts now. Without a detector, all data is fresh.
    pub fn now(pauses: Option<Arc<PauseDetector>>) -> Self {
        let pauses = pauses.map(|pauses| {
            let period = pauses.period();
            (pauses, period)
        });
        Self {
            pauses,
            is_late: false,
        }
    }

    /// Returns the same period, which stays late for good if it is late now.
    pub(crate) fn pinned(&self) -> Self {
        Self {
            is_late: !self.is_fresh(),
            ..self.clone()
        }
    }

    /// Returns whether the process has run without a pause since then, up to this moment.
    pub fn is_fresh(&self) -> bool {
        let accepted = self.pauses.as_ref();
        !self.is_late && accepted.is_none_or(|(pauses, period)| pauses.is_current(*period))
    }

    /// As [`is_fresh`](Self::is_fresh), but only pauses of more than 30 s count.
    pub(crate) fn is_recent(&self) -> bool {
        let accepted = self.pauses.as_ref();
        accepted.is_none_or(|(pauses, period)| pauses.is_recent(*period))
    }

    /// Checks that a write which has arrived in this period may still begin.
    ///
    /// # Errors
    /// The process was paused since. The failure says that the write is not applied.
    #[doc(hidden)]
    pub fn check(&self) -> Result<(), Failure> {
        if self.is_fresh() {
            return Ok(());
        }
        let message = "the process was paused before the request began; retry";
        Err(Failure::new(
            ErrorKind::NotApplied,
            Reason::TooLate,
            message,
        ))
    }

    /// As [`check`](Self::check), for any request. A read may always begin.
    ///
    /// # Errors
    /// The failure to send to the caller of a late write.
    #[doc(hidden)]
    pub fn admit(&self, request: &Request) -> Result<(), Failure> {
        if !request.method().is_write() {
            return Ok(());
        }
        // For a retry that asks for the outcome of all its attempts, `unsent` makes the failure an
        // unknown outcome.
        self.check().map_err(|failure| request.unsent(failure))
    }

    /// Completes a write. After a pause it takes no further step, and `None` is returned.
    #[doc(hidden)]
    pub async fn unless_paused<F: Future>(&self, write: F) -> Option<F::Output> {
        let mut write = pin!(write);
        poll_fn(|context| match self.is_fresh() {
            true => write.as_mut().poll(context).map(Some),
            false => Poll::Ready(None),
        })
        .await
    }

    /// Returns whether a pause was detected since then. The connection must then be closed, even if
    /// no data waits in it.
    pub fn is_outdated(&self) -> bool {
        let accepted = self.pauses.as_ref();
        accepted.is_some_and(|(pauses, period)| pauses.period() != *period)
    }

    /// Waits until the process runs steadily again, and returns the period that has begun.
    pub async fn renewed(&self) -> Self {
        let pauses = self.pauses.as_ref().map(|(pauses, _)| pauses);
        loop {
            let renewed = Self::now(pauses.cloned());
            if renewed.is_fresh() {
                return renewed;
            }

            // The settling begins only when the detector's timer next runs and notices the pause.
            // Until then it has no length to wait for, so this polls.
            let settling = pauses.map(|pauses| pauses.settling());
            let settling = settling.filter(|left| !left.is_zero());
            tokio::time::sleep(settling.unwrap_or(RENEWAL_INTERVAL)).await;
        }
    }

    /// The length of the last pause of the process.
    pub fn last_pause(&self) -> Duration {
        let accepted = self.pauses.as_ref();
        accepted.map_or(Duration::ZERO, |(pauses, _)| pauses.last_pause())
    }

    /// Returns whether a pause has just been detected.
    pub(crate) fn is_settling(&self) -> bool {
        let accepted = self.pauses.as_ref();
        accepted.is_some_and(|(pauses, _)| !pauses.settling().is_zero())
    }

    /// The length of all pauses of the process.
    pub(crate) fn paused(&self) -> Duration {
        let accepted = self.pauses.as_ref();
        accepted.map_or(Duration::ZERO, |(pauses, _)| pauses.totals().1)
    }

    /// Completes when [`is_outdated`](Self::is_outdated) is true.
    pub async fn outdated(&self) {
        match &self.pauses {
            Some((pauses, _)) => {
                let mut noticed = pauses.subscribe();
                while !self.is_outdated() && noticed.changed().await.is_ok() {}
            }
            None => std::future::pending().await,
        }
    }
}
