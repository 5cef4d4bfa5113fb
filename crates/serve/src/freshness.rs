//! Whether the data of a connection may have waited while this process was paused.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_replication::{PauseDetector, RunPeriod};

const RENEWAL_INTERVAL: Duration = Duration::from_millis(20);

/// The pause-free period in which a connection was accepted. It decides whether data of the
/// connection may still be used.
#[derive(Clone)]
pub struct Freshness(Option<(Arc<PauseDetector>, RunPeriod)>);

impl Freshness {
    /// Starts now. Without a detector, all data is fresh.
    pub fn now(pauses: Option<Arc<PauseDetector>>) -> Self {
        Self(pauses.map(|pauses| {
            let period = pauses.period();
            (pauses, period)
        }))
    }

    /// Returns whether the process has run without a pause since then, up to this moment.
    pub fn is_fresh(&self) -> bool {
        let accepted = self.0.as_ref();
        accepted.is_none_or(|(pauses, period)| pauses.is_current(*period))
    }

    /// Returns whether a pause was detected since then. The connection must then be closed, even if
    /// no data waits in it.
    pub fn is_outdated(&self) -> bool {
        let accepted = self.0.as_ref();
        accepted.is_some_and(|(pauses, period)| pauses.period() != *period)
    }

    /// Waits until the process runs steadily again, and returns the period that has begun.
    pub async fn renewed(&self) -> Self {
        loop {
            let renewed = Self::now(self.0.as_ref().map(|(pauses, _)| Arc::clone(pauses)));
            if renewed.is_fresh() {
                return renewed;
            }
            tokio::time::sleep(RENEWAL_INTERVAL).await;
        }
    }

    /// The length of the last pause of the process.
    pub fn last_pause(&self) -> Duration {
        let accepted = self.0.as_ref();
        accepted.map_or(Duration::ZERO, |(pauses, _)| pauses.last_pause())
    }

    /// Completes when [`is_outdated`](Self::is_outdated) is true.
    pub async fn outdated(&self) {
        match &self.0 {
            Some((pauses, _)) => {
                let mut noticed = pauses.subscribe();
                while !self.is_outdated() && noticed.changed().await.is_ok() {}
            }
            None => std::future::pending().await,
        }
    }
}
