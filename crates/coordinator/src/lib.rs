#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod config;
mod deprecated;
mod drain;
mod driver;
mod idempotency;
mod pause;
mod replica;
mod request;
mod transport;

pub use config::Config;
pub use drain::{Drain, DrainGuard};
pub use driver::{Coordinator, Scan, WallClock};
pub use pause::{Clock, PauseDetector, RunPeriod};
pub use replica::Replica;
pub use request::{
    Forwarded, GetReply, GetRequest, Options, PutReply, PutRequest, ReplicaRead, ReplicaWrite,
};
pub use transport::{HintSink, Membership, ReplicaTransport};

pub use deprecated::*;
pub use dynamokv_quorum::{
    Answer, AnswerKind, Error, ErrorKind, Fallbacks, Fence, GetAction, GetOp, GetVerdict,
    LocalRole, PutAction, PutOp, PutVerdict, QuorumMode, RECOVERING, ReadPlan, Refusal,
    ReplicaAnswer, ReplicaError, ReplicaState, RequestId, Retry, ScanAsk, ScanOp, Scanned, View,
    WritePlan, present_version,
};
