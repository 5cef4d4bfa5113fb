#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod batch;
mod config;
mod deliver;
mod delivery_config;
#[cfg(feature = "file")]
pub mod encoding;
mod error;
#[cfg(feature = "file")]
mod file_store;
mod lock;
mod memory_store;
mod outbox;
mod queues;
mod scheduler;
mod store;
pub mod testing;
mod timing;

pub use batch::Batch;
pub use config::{Config, Order};
pub use deliver::{Failure, Report};
pub use delivery_config::DeliveryConfig;
pub use error::{Error, Limit};
#[cfg(feature = "file")]
pub use file_store::FileStore;
pub use memory_store::MemoryStore;
pub use outbox::Outbox;
pub use scheduler::{Job, Outcome, Scheduler};
pub use store::{Message, Store};
pub use timing::{Backoff, RateLimiter};
