//! What replicas of an [`ObjectStore`](crate::ObjectStore) exchange and compare: deltas, hashes and
//! encodings of states, and the order of writes.
//!
//! You need these to replicate objects yourself. `dynamokv-coordinator` does that for you.

pub use crate::objects::delta::{Delta, Incoming};
pub use crate::objects::hash::StateHash;
pub use crate::objects::order::{WriteOrder, join_states};
pub use crate::objects::part::Part;
pub use crate::objects::store::{
    Change, ElementSum, Joined, LockedUpdate, Observer, RecordKind, ScannedRecord, UpdateOutcome,
};
pub use crate::objects::value::{decode_state, encode_state, keep_last_write};
