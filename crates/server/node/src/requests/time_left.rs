//! Shares one timeout among the steps of a request, such as a read and the write after it.
//!
//! Each step gets the time that is left. No step begins after a pause of this process, since the
//! client may have given up meanwhile.

use std::time::Duration;

use dynamokv_coordinator::{Error, Options, PauseDetector, RunPeriod};
use dynamokv_storage::planted;
use tokio::time::Instant;

use crate::requests::data_path::DataPath;

/// One timeout for several steps.
pub(super) struct TimeLeft<'a> {
    pauses: &'a PauseDetector,
    limit: TimeLimit,
}

/// A [`TimeLeft`] that borrows nothing.
#[derive(Clone, Copy)]
pub(super) struct TimeLimit {
    /// The time between two pauses of the process in which the request has arrived.
    period: RunPeriod,
    began: Instant,
    timeout: Duration,
    /// How long the request may have waited unread while the process was paused.
    lag: Duration,
}

impl TimeLimit {
    pub(super) fn at(self, core: &DataPath) -> TimeLeft<'_> {
        TimeLeft {
            pauses: &core.pauses,
            limit: self,
        }
    }

    pub(super) fn end(&self) -> Instant {
        self.began + self.length()
    }

    fn length(&self) -> Duration {
        self.timeout.saturating_sub(self.lag)
    }
}

impl<'a> TimeLeft<'a> {
    /// Starts the timeout of a request now.
    pub(super) fn of(core: &'a DataPath, options: &Options) -> Self {
        let limit = TimeLimit {
            period: core.pauses.period(),
            began: Instant::now(),
            timeout: core.timeout(options),
            lag: core.pauses.lag(),
        };
        limit.at(core)
    }

    pub(super) fn detached(&self) -> TimeLimit {
        self.limit
    }

    /// Returns the time of another request that has arrived with this one.
    pub(super) fn with_timeout(&self, timeout: Duration) -> Self {
        let limit = TimeLimit {
            timeout,
            ..self.limit
        };
        Self { limit, ..*self }
    }

    pub(super) fn until_half(&self) -> Duration {
        (self.limit.length() / 2).saturating_sub(self.limit.began.elapsed())
    }

    pub(super) fn is_half_over(&self) -> bool {
        self.until_half().is_zero()
    }

    /// Returns the options with the timeout of the next step.
    ///
    /// # Errors
    /// [`Error::TooLate`] if none is left: no write may begin after its client has given up.
    pub(super) fn limit(&self, options: Options) -> Result<Options, Error> {
        let left = self.limit.end().saturating_duration_since(Instant::now());
        if left.is_zero() || !self.pauses.is_current(self.limit.period) {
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
    // `planted` switches on a deliberate bug, and only in tests.
    let deadline_ms = deadline_ms.filter(|_| !planted::is("late-read-removed"));
    core.coordinator.check_deadline(deadline_ms)
}
