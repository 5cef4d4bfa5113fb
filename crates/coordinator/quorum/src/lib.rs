#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod answer;
mod breakers;
mod error;
mod key;
mod merge;
mod node_error;
#[cfg(feature = "storage")]
mod objects;
mod plan;
mod put;
mod read;
mod recipients;
mod request_id;
mod retry;
mod scan;
mod silences;
#[doc(hidden)]
pub mod survival;
mod view;
#[doc(hidden)]
pub mod zones;

pub use answer::{Answer, AnswerKind, Degrade, QuorumMode};
pub use breakers::{Breakers, PeerHealth};
pub use dynamokv_ring as ring;
pub use dynamokv_ring::{NodeId, PartitionId, Placement, ReadRing, Token, WriteRings};
#[cfg(feature = "storage")]
pub use dynamokv_storage as storage;
pub use error::{ErrorKind, QuorumError, ReplicaError};
pub use key::Key;
pub use merge::Merge;
pub use node_error::Error;
#[cfg(feature = "storage")]
pub use objects::{GetAction, GetOp, GetOutcome, ReplicaAnswer, ReplicaState};
pub use plan::{Fallbacks, LocalRole, ReadPlan, WritePlan};
pub use put::{PutAction, PutOp, PutOutcome};
pub use read::{Found, ReadAction, ReadOp, ReadOutcome};
pub use request_id::RequestId;
pub use retry::Retry;
pub use scan::{ScanAsk, ScanOp, Scanned};
#[doc(hidden)]
pub use silences::{Silences, Wait};
pub use view::{Fence, RECOVERING, Refusal, View};
