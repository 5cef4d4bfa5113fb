//! Settings of the generic quorum coordinator (`Config`), and of one request (`Options`). An
//! *owner* is one of the N replicas of a key.

use std::num::NonZeroUsize;
use std::time::Duration;

use dynamokv_quorum::zones::ZoneQuorum;

use crate::{Degrade, QuorumMode};

/// The timers of tokio have this resolution.
const TICK_MIN: Duration = Duration::from_millis(1);

/// Defaults of requests, and limits of a coordinator. Change the fields of `Config::default()`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// R: number of replicas that must answer a read. By default a majority of the copies.
    pub read_quorum: Option<NonZeroUsize>,
    /// W: number of replicas that must have a durable copy of a write. By default a majority.
    pub write_quorum: Option<NonZeroUsize>,
    /// Timeout of requests that have none of their own. Default: 2 s.
    pub timeout: Duration,
    /// Greatest timeout that a request may have. Default: 60 s.
    pub timeout_max: Duration,
    /// Time without an answer after which another node is asked as well: the next replica for a
    /// read, a fallback for a write. After twice this time, a `put` that was answered leaves a hint
    /// instead. The default of 200 ms hides one stalled replica, and does not double the traffic of
    /// a busy cluster. A node of another zone has three times as long before a fallback replaces
    /// it.
    pub slow_after: Duration,
    /// Greatest number of requests in progress. Further ones are refused as overloaded. Default:
    /// 4,096.
    pub in_flight_max: NonZeroUsize,
    /// Greatest number of answered writes that still wait for their last replicas. Beyond it,
    /// missing copies become hints at once, which is durable but costs a delivery. Default: 4,096.
    pub background_max: NonZeroUsize,
    /// Greatest number of hints that a node holds for each
    /// other node, one for a key. Beyond it that node misses writes, until reads repair them.
    /// Default: 100,000.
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

impl Config {
    /// A node of another zone may be silent for so many times `slow_after`. By default that allows
    /// for a round trip of 400 ms.
    #[doc(hidden)]
    pub const FAR_FACTOR: u32 = 3;

    /// Returns the interval at which a request checks for slow nodes. It is never zero, or the
    /// request would spin.
    pub(crate) fn tick(&self) -> Duration {
        self.slow_after.max(TICK_MIN)
    }

    /// Returns the least time that replicas get for their copies, however soon the caller gives up.
    pub(crate) fn copy_timeout_min(&self) -> Duration {
        self.slow_after.saturating_mul(2).min(self.timeout)
    }

    /// Returns the least timeout after which the silence of a node is reported to the failure
    /// detector. `is_near` tells whether the node is in this zone.
    pub(crate) fn suspicion_timeout_min(&self, is_near: bool) -> Duration {
        let factor = if is_near { 1 } else { Self::FAR_FACTOR };
        self.slow_after.saturating_mul(factor).min(self.timeout / 2)
    }
}

/// Settings of one request. `None` means that of the [`Config`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// R for a read, W for a write.
    pub quorum: Option<usize>,
    /// The zone quorum, unless `quorum` has a number. Reads know only `local`.
    #[doc(hidden)]
    pub zone_quorum: Option<ZoneQuorum>,
    /// Whose answers count. By default only those of the replicas of the key.
    pub mode: QuorumMode,
    /// Whether a sloppy read may be degraded. By default it fails instead.
    pub degrade: Degrade,
    /// Greatest time to wait for the answer.
    pub timeout: Option<Duration>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            quorum: None,
            zone_quorum: None,
            mode: QuorumMode::Strict,
            degrade: Degrade::Never,
            timeout: None,
        }
    }
}

impl Options {
    /// Returns the zone quorum, if it is in force.
    pub(crate) fn named(&self) -> Option<ZoneQuorum> {
        self.zone_quorum.filter(|_| self.quorum.is_none())
    }

    pub(crate) fn is_local(&self) -> bool {
        self.named() == Some(ZoneQuorum::Local)
    }

    /// Sets R for a read, or W for a write.
    #[must_use]
    pub fn quorum(self, quorum: usize) -> Self {
        let quorum = Some(quorum);
        Self { quorum, ..self }
    }

    /// Counts a fallback for a replica that is not reachable. More requests succeed, but a read can
    /// miss an acknowledged write until the fallback has delivered it.
    #[must_use]
    pub fn sloppy(self) -> Self {
        let mode = QuorumMode::Sloppy;
        Self { mode, ..self }
    }

    /// Sets whether a [sloppy](Self::sloppy) read may be [degraded](crate::Reply::is_degraded).
    /// Silent owners get at least twice [`Config::slow_after`] and a fifth of the timeout.
    #[must_use]
    pub fn degrade(self, degrade: Degrade) -> Self {
        Self { degrade, ..self }
    }

    /// Sets the greatest time to wait for the answer.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        let timeout = Some(timeout);
        Self { timeout, ..self }
    }
}
