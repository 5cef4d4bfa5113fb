//! The background work of a DynamoKV node on its [`ObjectStore`](crate::ObjectStore): expiry,
//! collection of tombstones, checks for damage, statistics and limits of memory.
//!
//! A program that only reads and writes does not need these.

pub use crate::memory_gate::{Growth, MemoryGate};
pub use crate::objects::expiry::{hide_expired, lives_until, next_expiry};
pub use crate::objects::store::{
    Counters, DamagedRecord, Expired, LostRecord, Opened, Purged, RangeStatistics, RegisterSpan,
    Scrubbed, Tombstone, TombstoneConfirmation, VerifyReport,
};
pub use crate::objects::usage::Usage;
