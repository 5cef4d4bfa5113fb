#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod checksum;
pub mod engine;
mod error;
pub mod maintenance;
mod memory_gate;
mod name;
mod objects;
#[doc(hidden)]
pub mod planted;
pub mod replicas;
#[cfg(feature = "serde")]
mod serde_forms;
mod splices;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tier;
pub mod waiting;

pub use engine::raw::{RawOptions, RawPage, RawStore};
pub use engine::sync::{Durability, SyncMode, SyncWait, WriteSeq};
#[doc(inline)]
pub use engine::{
    Batch, Engine, Failing, Family, FaultEngine, FaultPoint, LogEngine, LogOptions, MemoryEngine,
    Snapshot,
};
#[doc(no_inline)]
pub use engine::{
    Claim, DirectoryKind, Draft, EngineStatistics, Loss, ScrubPage, open_directory,
    open_directory_read_only,
};
#[cfg(feature = "rocksdb")]
pub use engine::{RocksEngine, RocksOptions};
pub use error::{Damage, Error, Result};
pub use name::{KEY_BYTES_MAX, NAME_BYTES_MAX, NameKind};
#[doc(hidden)]
pub use objects::crdt;
pub use objects::key::ObjectKey;
pub use objects::keyspace::{DEFAULT_KEYSPACE, Keyspace};
pub use objects::store::{
    Applied, Cursor, ItemRange, ObjectStore, Page, StoreOptions, StoreSnapshot,
};
pub use objects::value::{State, Value, visible_values};
#[doc(hidden)]
pub use {
    engine::DiskSpace,
    objects::key::keyspace_in,
    objects::store::{EncodedRecord, KeyIndexSnapshot, Loan, Presence},
    splices::Splices,
};

// A glob that is not inlined takes one line of the front page, and keeps its names at the root.
#[doc(no_inline)]
pub use {maintenance::*, replicas::*};

// All that the signatures name, so that a caller needs no other dependency.
pub use bytes;
pub use dynamokv_ring as ring;
pub use dynamokv_vclock as vclock;
