#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod delivery;
mod gained_partition;
#[cfg(test)]
#[allow(unreachable_pub)]
mod golden;
mod hint;
mod hint_cursor;
mod hint_index;
mod hint_log;
mod hint_page;
pub mod message;
mod position;
mod rate;
#[cfg(feature = "repair")]
pub mod repair;
mod slice;
#[cfg(feature = "store")]
pub mod store;
#[cfg(test)]
mod tier;
mod transfer;

pub use delivery::{Delivered, Delivery, DeliveryJob};
#[cfg(feature = "repair")]
pub use dynamokv_coordinator as coordinator;
#[cfg(feature = "store")]
pub use dynamokv_gossip as gossip;
pub use dynamokv_outbox as outbox;
pub use dynamokv_outbox::{Backoff, DeliveryConfig, Outbox, RateLimiter};
pub use dynamokv_ring::{self as ring, NodeId};
pub use dynamokv_storage::{self as storage, vclock};
pub use gained_partition::{GainedPartition, gained_partitions};
pub use hint_cursor::HintCursor;
pub use hint_log::{Held, HintBounds, HintLog, Released};
pub use hint_page::{HintPage, PageLimits, Pending};
#[doc(no_inline)]
pub use message::*;
pub use position::{Position, Positions};
pub use slice::Slice;
pub use transfer::{PageFetch, Progress, StoredPage, Stream, Transfer, TransferConfig};
