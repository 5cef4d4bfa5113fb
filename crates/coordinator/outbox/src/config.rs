//! Settings of an outbox, which keeps messages until their receivers accept them: the order of
//! delivery, the limits, and the waits after failures.

use std::num::{NonZeroU64, NonZeroUsize};
use std::time::Duration;

use crate::{Backoff, DeliveryConfig};

/// Effect of a refused message on the later ones of its receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Order {
    /// No later message is released, or begins a batch, before the refused one.
    #[default]
    InOrder,
    /// Later messages pass. A refused one is offered again after a back-off, or together with the
    /// next new message of its receiver.
    Unordered,
}

/// Order, limits and waits of an [`Outbox`](crate::Outbox).
///
/// ```
/// let mut config = dynamokv_outbox::Config::default();
/// config.receiver_messages_max = 500;
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Config {
    /// Order of delivery for each receiver. Default: in order.
    pub order: Order,
    /// Greatest number of waiting messages, over all receivers. Default: 1,000,000.
    pub messages_max: usize,
    /// Greatest number of waiting messages for one receiver, so that a dead one leaves room for the
    /// others. Default: 100,000.
    pub receiver_messages_max: usize,
    /// Greatest number of messages in a batch. Default: 128.
    pub batch_messages: NonZeroUsize,
    /// Approximate size of a batch in bytes, if the store knows sizes. A batch has at least one
    /// message. Default: 1 MiB.
    pub batch_bytes: NonZeroUsize,
    /// Greatest number of messages offered in a second, over all receivers. Default: no limit.
    pub messages_per_second: Option<NonZeroU64>,
    /// Wait of a receiver after failures in a row. Default: from 200 ms to 30 s.
    pub backoff: Backoff,
}

impl Default for Config {
    fn default() -> Self {
        let usual = DeliveryConfig::default();
        Self {
            order: Order::default(),
            messages_max: 1_000_000,
            receiver_messages_max: 100_000,
            batch_messages: usual.batch_items,
            batch_bytes: usual.batch_bytes,
            messages_per_second: None,
            backoff: Backoff {
                min: usual.backoff_min,
                max: usual.backoff_max,
            },
        }
    }
}

impl Config {
    /// Returns the settings of the scheduler inside the outbox.
    pub(crate) fn delivery(&self) -> DeliveryConfig {
        // Without any wait, a loop that polls at one instant would get a refused message for ever.
        let least = Duration::from_micros(1);
        DeliveryConfig {
            batch_items: self.batch_messages,
            batch_bytes: self.batch_bytes,
            // The caller bounds the batches under way by how many it polls.
            targets_max: NonZeroUsize::MAX,
            items_per_second: self.messages_per_second.unwrap_or(NonZeroU64::MAX),
            backoff_min: self.backoff.min.max(least),
            backoff_max: self.backoff.max.max(least),
            ..DeliveryConfig::default()
        }
    }
}
