#![doc = include_str!("../README.md")]

mod checksum;
#[doc(hidden)]
pub mod crdt;
mod delta;
mod deprecated;
pub mod engine;
mod error;
mod expiry;
mod hash;
mod key;
mod keyspace;
mod memory_gate;
mod name;
mod order;
mod part;
pub mod planted;
mod raw;
mod record;
mod store;
mod sync;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod usage;
mod value;
pub mod waiting;

pub use delta::{Delta, Incoming};
pub use deprecated::*;
pub use engine::{Batch, Engine, EngineStatistics, Family, MemoryEngine, Snapshot};
pub use engine::{Claim, Failing, FaultEngine, FaultPoint};
pub use engine::{Draft, FolderKind, LogEngine, LogOptions, open_folder, open_folder_read_only};
pub use engine::{Loss, ScrubPage};
#[cfg(feature = "rocksdb")]
pub use engine::{RocksEngine, RocksOptions};
pub use error::{Damage, Error, Result};
pub use expiry::{hide_expired, lives_until, next_expiry};
pub use hash::StateHash;
pub use key::{KEY_BYTES_MAX, ObjectKey};
pub use keyspace::{DEFAULT_KEYSPACE, Keyspace};
pub use memory_gate::{Growth, MemoryGate};
pub use name::{NAME_BYTES_MAX, NameKind};
pub use order::{WriteOrder, join_states};
pub use part::Part;
pub use raw::{RawOptions, RawPage, RawStore};
pub use store::LostRecord;
pub use store::{
    Applied, Change, Counters, Cursor, DamagedRecord, Expired, ItemRange, Joined, LockedUpdate,
    ObjectStore, Observer, Opened, Page, Purged, RangeStatistics, RecordKind, RegisterSpan,
    ScannedRecord, Scrubbed, StoreOptions, StoreSnapshot, Tombstone, TombstoneConfirmation,
    UpdateOutcome, VerifyReport,
};
pub use sync::{Durability, SyncMode, SyncWait, WriteSeq};
pub use usage::Usage;
pub use value::{State, Value, decode_state, encode_state, keep_last_write, visible_values};

// All that the signatures name, so that a caller needs no other dependency.
pub use bytes;
pub use dynamokv_ring as ring;
pub use dynamokv_vclock as vclock;
