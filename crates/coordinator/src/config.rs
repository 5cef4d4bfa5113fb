//! Settings of the coordinator of versioned objects: those of the generic coordinator in
//! `replication`, and the limits of the cache that recognizes retried writes.

use std::num::NonZeroUsize;
use std::time::Duration;

use crate::replication;

/// Defaults of requests, and limits of the coordinator. A node sets them from its own settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// R: number of replicas that must answer a read.
    pub read_quorum: NonZeroUsize,
    /// W: number of replicas that must have a durable copy of a write.
    pub write_quorum: NonZeroUsize,
    /// See [`replication::Config::timeout`].
    pub timeout: Duration,
    /// See [`replication::Config::timeout_max`].
    pub timeout_max: Duration,
    /// See [`replication::Config::slow_after`].
    pub slow_after: Duration,
    /// See [`replication::Config::in_flight_max`].
    pub in_flight_max: NonZeroUsize,
    /// See [`replication::Config::background_max`].
    pub background_max: NonZeroUsize,
    /// How long nodes remember a write with an idempotency key. Tombstones must be kept longer, by
    /// at least the greatest timeout, because a retried write brings back the value that it finds.
    pub idempotency_window: Duration,
    /// Greatest number of remembered writes. Beyond it, the oldest are forgotten early. About 100
    /// bytes each, and at most 16 million.
    pub idempotency_records_max: NonZeroUsize,
}

impl Default for Config {
    fn default() -> Self {
        let usual = replication::Config::default();
        Self {
            // `MIN` is 1, so R and W are 2.
            read_quorum: NonZeroUsize::MIN.saturating_add(1),
            write_quorum: NonZeroUsize::MIN.saturating_add(1),
            timeout: usual.timeout,
            timeout_max: usual.timeout_max,
            slow_after: usual.slow_after,
            in_flight_max: usual.in_flight_max,
            background_max: usual.background_max,
            idempotency_window: Duration::from_secs(120),
            idempotency_records_max: NonZeroUsize::MIN.saturating_add(393_215),
        }
    }
}

impl From<&Config> for replication::Config {
    fn from(config: &Config) -> Self {
        let mut general = Self::default();
        general.read_quorum = Some(config.read_quorum);
        general.write_quorum = Some(config.write_quorum);
        general.timeout = config.timeout;
        general.timeout_max = config.timeout_max;
        general.slow_after = config.slow_after;
        general.in_flight_max = config.in_flight_max;
        general.background_max = config.background_max;
        general
    }
}
