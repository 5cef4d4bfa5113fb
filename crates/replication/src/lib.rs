#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod config;
mod coordinator;
mod drain;
mod membership;
mod replica;
mod store;
mod transport;

pub use config::{Config, Options};
pub use coordinator::{Coordinator, Durable, Reply, Scan};
pub use drain::{Drain, DrainGuard};
pub use membership::Membership;
pub use replica::Replica;
pub use store::{Hints, Store, StoreError};
pub use transport::{Read, Transport, Write};

pub use dynamokv_quorum::{
    Answer, AnswerKind, ErrorKind, Fence, Found, Key, LocalRole, Merge, QuorumError, QuorumMode,
    Refusal, ReplicaError, RequestId, Retry, ScanAsk, Scanned, View,
};
pub use dynamokv_ring as ring;
pub use dynamokv_ring::{NodeId, Token, TokenRange};
