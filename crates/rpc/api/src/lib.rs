#![doc = include_str!("../README.md")]

#[doc(hidden)]
pub mod announcement;
mod caller;
#[doc(hidden)]
pub mod cluster_id;
mod cluster_settings;
pub mod crdt;
mod creation;
mod data_type;
pub mod databases;
mod failure;
mod flags;
mod keyspace_settings;
mod mutation;
mod names;
mod probe;
mod request;
mod response;
#[doc(hidden)]
pub mod shell;
mod slots;
mod store;
#[doc(hidden)]
pub mod versions;
mod watch;

pub use caller::{Caller, Credential, Trusted};
pub use cluster_settings::ClusterSettings;
pub use creation::Creation;
pub use data_type::DataType;
pub use failure::{Failure, Reason};
pub use flags::Write;
pub use keyspace_settings::{KeyspaceQuorum, KeyspaceSettings};
pub use mutation::*;
pub use names::NodeNames;
pub use probe::Probe;
pub use request::{DeleteKey, DeleteRange, Get, ListKeys, Method, Operation, Range, Request};
pub use response::{Deleted, Item, Items, Keys, Response, Value, Values};
pub use slots::{Slots, Ticket};
pub use store::{Outcome, Outcomes, Store, concurrently};
pub use watch::{Watch, Watched};

pub use dynamokv_quorum::zones::ZoneQuorum;
pub use dynamokv_quorum::{Answer, AnswerKind, ErrorKind, QuorumMode, RequestId};
pub use dynamokv_ring::NodeId;
pub use dynamokv_vclock::HybridTime;
