//! Settings of the background repair tasks: anti-entropy, hint delivery, and the transfer of
//! partitions.

use std::num::NonZeroU64;
use std::time::Duration;

use crate::{DeliveryConfig, TransferConfig};

/// Settings of a [`Repair`](super::Repair). Change the fields of the default.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// Interval between two comparisons with each other owner; 1 s by default.
    pub exchange_interval: Duration,
    /// Greatest rate of anti-entropy, and that of building the trees; 128 MiB/s by default.
    pub exchange_bytes_per_second: NonZeroU64,
    /// Rate, batches and pauses of hint delivery.
    pub delivery: DeliveryConfig,
    /// Age from which a hint for a node that takes none goes to the other owners; three days by
    /// default. Only hints [with a clock](super::Hints::with_clock) age.
    pub hint_age_max: Duration,
    /// Rate, pages and pauses of transfers.
    pub transfer: TransferConfig,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            exchange_interval: Duration::from_secs(1),
            exchange_bytes_per_second: NonZeroU64::MIN.saturating_add((128 << 20) - 1),
            delivery: DeliveryConfig::default(),
            hint_age_max: Duration::from_secs(3 * 24 * 60 * 60),
            transfer: TransferConfig::default(),
        }
    }
}
