//! The time of a request that reads before it writes.

use std::time::Duration;

use dynamokv_coordinator::{Error, Options, PauseDetector, RunPeriod};
use dynamokv_storage::planted::{self, Bug};
use tokio::time::Instant;

use crate::requests::data_path::DataPath;

/// One timeout for several steps.
pub(super) struct TimeLeft<'a> {
    pauses: &'a PauseDetector,
    period: RunPeriod,
    began: Instant,
    timeout: Duration,
    /// How long the request may have waited unread while the process was paused.
    lag: Duration,
}

impl<'a> TimeLeft<'a> {
    pub(super) fn of(core: &'a DataPath, options: &Options) -> Self {
        Self {
            pauses: &core.pauses,
            period: core.pauses.period(),
            began: Instant::now(),
            timeout: core.timeout(options),
            lag: core.pauses.lag(),
        }
    }

    /// Returns the time of another request that has arrived with this one.
    pub(super) fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..*self }
    }

    pub(super) fn is_half_over(&self) -> bool {
        self.began.elapsed() >= self.timeout.saturating_sub(self.lag) / 2
    }

    /// Returns the options with the timeout of the next step.
    ///
    /// # Errors
    /// [`Error::TooLate`] if none is left: no write may begin after its client has given up.
    pub(super) fn limit(&self, options: Options) -> Result<Options, Error> {
        let left = self.timeout.saturating_sub(self.lag + self.began.elapsed());
        if left.is_zero() || !self.pauses.is_current(self.period) {
            return Err(Error::TooLate);
        }
        Ok(Options {
            timeout: Some(left),
            ..options
        })
    }
}

/// Checks that a read has ended before the deadline of its attempt. It has then seen nothing that
/// was written after the call was acknowledged, so what it has seen may be removed at any time.
///
/// # Errors
/// [`Error::DeadlinePassed`].
pub(super) fn check_after_read(core: &DataPath, deadline_ms: Option<u64>) -> Result<(), Error> {
    let deadline_ms = deadline_ms.filter(|_| !planted::is(Bug::LateReadRemoved));
    core.coordinator.check_deadline(deadline_ms)
}
