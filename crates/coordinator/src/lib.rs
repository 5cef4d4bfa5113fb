#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod config;
mod coordinator;
#[cfg(feature = "serde")]
pub mod engine_store;
mod idempotency;
#[doc(hidden)]
pub mod idle_timeout;
mod object;
mod object_store;
mod pace;
#[cfg(feature = "serde")]
mod remote_error;
mod replica;
mod request;
pub mod testing;
mod transport;
mod write;
#[doc(hidden)]
pub mod zone_quorums;

pub use config::Config;
pub use coordinator::{Coordinator, WallClock};
pub use pace::Pace;
#[cfg(feature = "serde")]
pub use remote_error::RemoteError;
pub use replica::Replica;
pub use request::{
    Forwarded, GetReply, GetRequest, Options, PutReply, PutRequest, ReplicaRead, ReplicaWrite,
    WriteOptions,
};
pub use transport::{HintSink, ReplicaTransport};

pub use dynamokv_quorum::{
    Answer, AnswerKind, Degrade, Error, ErrorKind, Fence, GetOp, LocalRole, PutOp, QuorumMode,
    RECOVERING, ReadPlan, Refusal, ReplicaAnswer, ReplicaError, ReplicaState, RequestId, Retry,
    ScanAsk, Scanned, View, WritePlan,
};
pub use dynamokv_replication::{
    self as replication, Clock, Drain, DrainGuard, Membership, PauseDetector, RunPeriod, Scan,
};

// All that the signatures name, so that a caller needs no other dependency.
pub use {
    bytes::Bytes, dynamokv_quorum as quorum, dynamokv_ring as ring, dynamokv_storage as storage,
    dynamokv_vclock as vclock,
};
