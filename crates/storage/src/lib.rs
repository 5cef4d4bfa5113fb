#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod checksum;
mod deprecated;
pub mod engine;
mod error;
mod memory_gate;
mod name;
mod objects;
pub mod planted;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tier;
pub mod waiting;

pub use deprecated::*;
#[doc(hidden)]
pub use engine::DiskSpace;
pub use engine::raw::{RawOptions, RawPage, RawStore};
pub use engine::sync::{Durability, SyncMode, SyncWait, WriteSeq};
pub use engine::{Batch, Engine, EngineStatistics, Family, MemoryEngine, Snapshot};
pub use engine::{Claim, Failing, FaultEngine, FaultPoint};
pub use engine::{Draft, FolderKind, LogEngine, LogOptions, open_folder, open_folder_read_only};
pub use engine::{Loss, ScrubPage};
#[cfg(feature = "rocksdb")]
pub use engine::{RocksEngine, RocksOptions};
pub use error::{Damage, Error, Result};
pub use memory_gate::{Growth, MemoryGate};
pub use name::{KEY_BYTES_MAX, NAME_BYTES_MAX, NameKind};
#[doc(hidden)]
pub use objects::crdt;
pub use objects::delta::{Delta, Incoming};
pub use objects::expiry::{hide_expired, lives_until, next_expiry};
pub use objects::hash::StateHash;
pub use objects::key::ObjectKey;
pub use objects::keyspace::{DEFAULT_KEYSPACE, Keyspace};
pub use objects::order::{WriteOrder, join_states};
pub use objects::part::Part;
pub use objects::store::LostRecord;
pub use objects::store::{
    Applied, Change, Counters, Cursor, DamagedRecord, Expired, ItemRange, Joined, LockedUpdate,
    ObjectStore, Observer, Opened, Page, Purged, RangeStatistics, RecordKind, RegisterSpan,
    ScannedRecord, Scrubbed, StoreOptions, StoreSnapshot, Tombstone, TombstoneConfirmation,
    UpdateOutcome, VerifyReport,
};
pub use objects::usage::Usage;
pub use objects::value::{
    State, Value, decode_state, encode_state, keep_last_write, visible_values,
};

// All that the signatures name, so that a caller needs no other dependency.
pub use bytes;
pub use dynamokv_ring as ring;
pub use dynamokv_vclock as vclock;
