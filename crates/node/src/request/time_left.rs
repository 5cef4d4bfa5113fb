//! The time of a write that must read its key first.

use std::time::Duration;

use dynamokv_coordinator::{Error, Options, PauseDetector, RunPeriod};
use tokio::time::Instant;

use crate::data_path::DataPath;

/// One timeout for several steps.
pub(super) struct TimeLeft<'a> {
    pauses: &'a PauseDetector,
    period: RunPeriod,
    began: Instant,
    timeout: Duration,
}

impl<'a> TimeLeft<'a> {
    pub(super) fn of<T>(core: &'a DataPath<T>, options: &Options) -> Self {
        let usual = Duration::from_millis(core.config.timeout_ms);
        let timeout = options.timeout.unwrap_or(usual);
        Self {
            pauses: &core.pauses,
            period: core.pauses.period(),
            began: Instant::now(),
            timeout: timeout.saturating_sub(core.pauses.lag()),
        }
    }

    /// Returns the options with the timeout of the next step.
    ///
    /// # Errors
    /// [`Error::TooLate`] if none is left: no write may begin after its client has given up.
    pub(super) fn limit(&self, options: Options) -> Result<Options, Error> {
        let left = self.timeout.saturating_sub(self.began.elapsed());
        if left.is_zero() || !self.pauses.is_current(self.period) {
            return Err(Error::TooLate);
        }
        Ok(Options {
            timeout: Some(left),
            ..options
        })
    }
}
