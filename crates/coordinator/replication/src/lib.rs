#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod batch;
mod config;
mod coordinator;
mod delays;
mod drain;
mod error;
mod fixed_membership;
mod hint_queue;
mod hinted;
mod in_process;
mod membership;
mod memory_store;
mod pause;
mod replica;
mod ring_record;
mod store;
pub mod testing;
mod tracked;
mod transport;

pub use config::{Config, Options};
pub use coordinator::{Coordinator, Reply, Scan, Writes};
#[doc(hidden)]
pub use delays::Delays;
pub use drain::{Drain, DrainGuard};
pub use error::SetupError;
pub use fixed_membership::FixedMembership;
pub use hinted::Hinted;
pub use in_process::InProcess;
pub use membership::Membership;
pub use memory_store::MemoryStore;
pub use pause::{Clock, PauseDetector, RunPeriod};
pub use replica::Replica;
pub use store::{Hints, Listing, Store, StoreError};
pub use tracked::Tracked;
pub use transport::{Page, Read, Transfer, Transport, Write};

pub use dynamokv_quorum::{
    Answer, AnswerKind, Degrade, ErrorKind, Fence, Found, Key, LocalRole, Merge, QuorumError,
    QuorumMode, Refusal, ReplicaError, RequestId, Retry, ScanAsk, Scanned, View,
};
pub use dynamokv_ring::{NodeId, Token, TokenRange};
pub use {dynamokv_outbox as outbox, dynamokv_quorum as quorum, dynamokv_ring as ring};

/// The failure of a replica that has stored a write, and then found the view of its sender stale.
/// It is no [`Refusal`], which changes nothing. Nodes of other releases send the same text.
#[doc(hidden)]
pub const OVERTAKEN: &str = "a membership change has overtaken the write";
