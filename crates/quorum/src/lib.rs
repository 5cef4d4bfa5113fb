#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod answer;
mod deprecated;
mod error;
#[cfg(feature = "storage")]
mod get;
mod plan;
mod put;
mod request_id;
mod retry;
mod scan;
mod version;
mod view;

pub use answer::{Answer, AnswerKind, QuorumMode};
pub use deprecated::*;
pub use error::{Error, ErrorKind, ReplicaError};
#[cfg(feature = "storage")]
pub use get::{GetAction, GetOp, GetVerdict, ReplicaAnswer, ReplicaState};
pub use plan::{Fallbacks, LocalRole, ReadPlan, WritePlan};
pub use put::{PutAction, PutOp, PutVerdict};
pub use request_id::RequestId;
pub use retry::Retry;
pub use scan::{ScanAsk, ScanOp, Scanned};
pub use version::present_version;
pub use view::{Fence, RECOVERING, Refusal, View};
