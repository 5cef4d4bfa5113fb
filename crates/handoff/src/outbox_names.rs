//! The names that the root has for the queue of [`outbox`](crate::outbox). Hints do not use that
//! queue, so the front page lists only its module.

#[cfg(feature = "file")]
pub use dynamokv_outbox::FileStore;
pub use dynamokv_outbox::{
    Config as OutboxConfig, Error as OutboxError, MemoryStore, Order, Outbox, Store,
};
