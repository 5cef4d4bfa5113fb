//! The settings of a client.
//!
//! An *attempt* sends a request to one node. A *hedge* is a second attempt of a read, sent while
//! the first is still unanswered. *Budgets* limit retries and hedges to a share of all requests.

use std::time::Duration;

use crate::Error;

/// Ten years. A longer timeout, such as `Duration::MAX`, could not be added to an instant.
const TIMEOUT_MAX: Duration = Duration::from_secs(10 * 365 * 86_400);

/// Timeouts, retries, hedges and limits of a client.
#[derive(Debug, Clone, PartialEq)]
pub struct ClientConfig {
    /// Longest duration of a call with all its attempts, unless its options set another.
    pub timeout: Duration,
    /// Longest duration of one attempt; then the next one starts.
    pub attempt_timeout: Duration,
    /// Greatest number of attempts of a request, without hedges.
    pub attempts_max: u32,
    /// Pause before the second attempt when the node was overloaded or the write was not applied.
    /// It doubles with each attempt, with jitter.
    pub backoff_min: Duration,
    /// Longest pause between attempts.
    pub backoff_max: Duration,
    /// Retries allowed per request, 0 to 1. In the long run, retries are at most this part of all
    /// requests. The first retry at another node is free, unless the first node was overloaded.
    pub retry_ratio: f64,
    /// Size of the retry budget, which starts full.
    pub retry_burst: u32,
    /// Hedges allowed per read, 0 to 1. Set this and `hedge_burst` to 0 to disable them.
    pub hedge_ratio: f64,
    /// Size of the hedge budget.
    pub hedge_burst: u32,
    /// Shortest wait before a read is hedged. Within the bounds, a read is hedged when it takes
    /// longer than 95 % of earlier ones.
    pub hedge_after_min: Duration,
    /// Longest wait before a read is hedged.
    pub hedge_after_max: Duration,
    /// Longest time to connect by TCP, so more than a round trip. With TLS, connecting may take
    /// four times as long.
    pub connect_timeout: Duration,
    /// Interval of topology refreshes when no response reports a change.
    pub follow_interval: Duration,
    /// Greatest response in bytes. A large key is read in several responses; the read ends when its
    /// values reach this size, and reports that there is [more](crate::Versions::more).
    pub message_bytes_max: usize,
    /// Greatest number of writes that an [update](crate::Client::modify) sends while its key changes.
    pub update_rounds_max: u32,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(4),
            attempt_timeout: Duration::from_secs(1),
            attempts_max: 5,
            backoff_min: Duration::from_millis(10),
            backoff_max: Duration::from_millis(500),
            retry_ratio: 0.2,
            retry_burst: 100,
            hedge_ratio: 0.05,
            hedge_burst: 10,
            hedge_after_min: Duration::from_millis(5),
            hedge_after_max: Duration::from_millis(200),
            connect_timeout: Duration::from_millis(500),
            follow_interval: Duration::from_secs(10),
            // A value has at most 64 MiB; the rest is for its key and context.
            message_bytes_max: 65 << 20,
            update_rounds_max: 10,
        }
    }
}

impl ClientConfig {
    /// Checks all settings.
    ///
    /// # Errors
    /// [`Error::Config`] for the first invalid one.
    pub fn validate(&self) -> Result<(), Error> {
        let refuse = |field, reason| Err(Error::Config { field, reason });
        for (field, time) in [
            ("timeout", self.timeout),
            ("attempt_timeout", self.attempt_timeout),
            ("backoff_min", self.backoff_min),
            ("connect_timeout", self.connect_timeout),
            ("follow_interval", self.follow_interval),
        ] {
            if time.is_zero() {
                return refuse(field, "must be greater than 0");
            }
        }
        for (field, ratio) in [
            ("retry_ratio", self.retry_ratio),
            ("hedge_ratio", self.hedge_ratio),
        ] {
            if !(0.0..=1.0).contains(&ratio) {
                return refuse(field, "must be between 0 and 1");
            }
        }
        if self.attempts_max == 0 {
            return refuse("attempts_max", "must be at least 1");
        }
        if self.update_rounds_max == 0 {
            return refuse("update_rounds_max", "must be at least 1");
        }
        if self.backoff_max < self.backoff_min {
            return refuse("backoff_max", "must be at least `backoff_min`");
        }
        Ok(())
    }

    /// Returns the timeout of a call whose options may set their `own`.
    pub(crate) fn timeout_of(&self, own: Option<Duration>) -> Duration {
        own.unwrap_or(self.timeout).min(TIMEOUT_MAX)
    }

    /// Returns the timeout of a request that the client makes for itself, in one attempt.
    pub(crate) fn background_timeout(&self) -> Duration {
        self.attempt_timeout.min(TIMEOUT_MAX)
    }
}
