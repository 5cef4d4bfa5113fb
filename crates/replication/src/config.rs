//! Settings of a coordinator, and of one request.

use std::num::NonZeroUsize;
use std::time::Duration;

use crate::QuorumMode;

/// Defaults of requests, and limits of a coordinator. Change the fields of `Config::default()`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// R: number of replicas that must answer a read. By default a majority of the copies.
    pub read_quorum: Option<NonZeroUsize>,
    /// W: number of replicas that must have a durable copy of a write. By default a majority.
    pub write_quorum: Option<NonZeroUsize>,
    /// Timeout of requests that have none of their own.
    pub timeout: Duration,
    /// Greatest timeout that a request may have.
    pub timeout_max: Duration,
    /// Time without an answer after which another node is asked as well: a hedge for reads, a hint
    /// for writes. Short enough to hide one stalled replica, long enough not to double the traffic
    /// of a busy cluster.
    pub slow_after: Duration,
    /// Greatest number of requests in progress. Further ones are refused as overloaded.
    pub in_flight_max: NonZeroUsize,
    /// Greatest number of answered writes that still wait for their last replicas. Beyond it,
    /// missing copies become hints at once, which is durable but costs a delivery.
    pub background_max: NonZeroUsize,
    /// Greatest number of hints that a [started](crate::Coordinator::start) node holds for each
    /// other node. Beyond it that node misses writes, until reads repair them.
    pub hints_max: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            read_quorum: None,
            write_quorum: None,
            timeout: Duration::from_secs(2),
            timeout_max: Duration::from_secs(60),
            slow_after: Duration::from_millis(200),
            in_flight_max: NonZeroUsize::MIN.saturating_add(4095),
            background_max: NonZeroUsize::MIN.saturating_add(4095),
            hints_max: 100_000,
        }
    }
}

/// Settings of one request. `None` means that of the [`Config`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Options {
    /// R for a read, W for a write.
    pub quorum: Option<usize>,
    /// Whose answers count.
    pub mode: QuorumMode,
    /// Greatest time to wait for the answer.
    pub timeout: Option<Duration>,
}

impl Options {
    /// Sets R for a read, or W for a write.
    #[must_use]
    pub fn quorum(self, quorum: usize) -> Self {
        let quorum = Some(quorum);
        Self { quorum, ..self }
    }

    /// Counts only the replicas of the key, and no stand-ins. With R + W > N, a strict read then
    /// sees every strict write that was acknowledged before it began.
    #[must_use]
    pub fn strict(self) -> Self {
        let mode = QuorumMode::Strict;
        Self { mode, ..self }
    }

    /// Sets the greatest time to wait for the answer.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        let timeout = Some(timeout);
        Self { timeout, ..self }
    }
}
