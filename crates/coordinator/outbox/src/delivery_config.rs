//! Settings of the `Scheduler`, which decides when each *target* (a receiver) gets its next batch
//! of *items* (messages, or hints). A *pass* is one sweep over the items of a target. An item is
//! *released* when its target has acknowledged it.

use std::num::{NonZeroU64, NonZeroUsize};
use std::time::Duration;

/// Limits and waits of a [`Scheduler`](crate::Scheduler).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveryConfig {
    /// Greatest number of items in a batch. Large enough that many items share a round trip and a
    /// sync.
    pub batch_items: NonZeroUsize,
    /// Approximate size of a batch in bytes. A batch has at least one item.
    pub batch_bytes: NonZeroUsize,
    /// Greatest number of targets served at the same time. Bounds memory and the load on the
    /// sender's disk.
    pub targets_max: NonZeroUsize,
    /// Greatest number of items sent in a second, over all targets. Leaves the network and the
    /// disks of the targets to other work. `NonZeroU64::MAX` is no limit.
    pub items_per_second: NonZeroU64,
    /// Wait after a first failure, and after a pass that released nothing. Doubles with each
    /// further one in a row.
    pub backoff_min: Duration,
    /// Greatest wait after a failure.
    pub backoff_max: Duration,
    /// Wait before a target without items is checked again. An item can become visible a moment
    /// after [`on_marked`](crate::Scheduler::on_marked), so one check could miss it.
    pub recheck: Duration,
}

impl Default for DeliveryConfig {
    fn default() -> Self {
        Self {
            // `MIN` is 1, so these are 128 items, 1 MiB, 4 targets and 10,000 items a second.
            batch_items: NonZeroUsize::MIN.saturating_add(127),
            batch_bytes: NonZeroUsize::MIN.saturating_add((1 << 20) - 1),
            targets_max: NonZeroUsize::MIN.saturating_add(3),
            items_per_second: NonZeroU64::MIN.saturating_add(9_999),
            backoff_min: Duration::from_millis(200),
            backoff_max: Duration::from_secs(30),
            recheck: Duration::from_secs(1),
        }
    }
}
