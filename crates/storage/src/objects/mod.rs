//! The upper half of the crate: versioned objects, kept in any engine.
//!
//! An object is a `key` with a state, which holds its concurrent `value`s. The `store` keeps each
//! state as one `record`. A write yields a `delta`, which other replicas merge into their states.

#[doc(hidden)]
pub mod crdt;
pub(crate) mod delta;
pub(crate) mod expiry;
pub(crate) mod hash;
pub(crate) mod key;
pub(crate) mod keyspace;
pub(crate) mod order;
pub(crate) mod part;
mod record;
pub(crate) mod store;
pub(crate) mod usage;
pub(crate) mod value;
