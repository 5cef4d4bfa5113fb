#![doc = include_str!("../README.md")]
#![doc = include_str!("examples.md")]

mod batch;
mod budget;
mod call;
mod cancelled;
mod client;
mod cluster;
mod conditional;
mod config;
mod crdt;
mod deadline;
mod default_transport;
mod degraded;
mod error;
mod grpc;
mod increment;
mod items;
#[cfg(feature = "json")]
mod json;
mod keys;
mod keyspace;
mod lanes;
mod latency;
mod local;
mod lock;
mod lone;
mod mutex;
mod options;
mod pipeline;
mod prepare;
mod probe;
mod progress;
mod quiet;
mod refresh;
mod resolver;
mod retry;
mod route;
mod security;
mod shared;
mod sharing;
mod stats;
mod store;
#[cfg(test)]
mod testing;
mod topology;
mod transport;
mod unknown_outcome;
mod update;
mod value;
mod watch;
mod whole_key;
mod wire;

pub use batch::{Done, Operation};
pub use client::Client;
#[doc(hidden)]
pub use cluster::attach_cluster_id;
pub use config::ClientConfig;
pub use crdt::{Counter, ElementPage, Map, Set};
pub use default_transport::DefaultTransport;
pub use error::{Details, Error, Outcome, Result};
pub use grpc::Grpc;
pub use increment::Incremented;
pub use items::{Item, ItemPage, ItemRange};
#[cfg(feature = "json")]
pub use json::Json;
pub use keys::{KeyPage, TypedKey};
#[doc(hidden)]
pub use local::LocalNode;
pub use lock::Lock;
pub use options::{Idempotency, Options};
pub use pipeline::Pipeline;
pub use resolver::{KeepSiblings, LastWriter, Resolver};
pub use stats::Stats;
pub use topology::{Node, Topology};
pub use transport::{AttemptError, Cause, Transport};
pub use update::{Change, Updated};
pub use value::{Context, NewValue, Seen, Versions, Written};
pub use watch::Watch;

pub use dynamokv_api::crdt::{Element, Kind as CrdtKind};
pub use dynamokv_api::{
    DataType, Deleted, Increment, KeyspaceQuorum, KeyspaceSettings, Reason, Value,
};
pub use dynamokv_quorum::{Answer, AnswerKind, ErrorKind, QuorumMode};
pub use dynamokv_ring::NodeId;
pub use dynamokv_vclock::HybridTime;
#[cfg(feature = "tls")]
pub use security::{ClientSecurity, ClientSettings, Credentials, Files, TlsMode, Token};
