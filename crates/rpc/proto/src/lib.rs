#![doc = include_str!("../README.md")]

mod adapter;
mod address;
mod call;
mod convert;
mod crdt;
mod error;
#[doc(hidden)]
pub mod gaps;
#[cfg(feature = "gossip")]
mod node_status;
#[doc(hidden)]
pub mod older_peers;
pub mod pb;
mod request;
mod response;
mod status;
mod topology;
mod trace;
mod watch;
mod whole_key;

pub use address::{AddressError, endpoint, host_port};
pub use error::{Error, Result};
pub use request::KvRequest;
pub use status::{failure_in, failure_of, status, status_of};
pub use topology::{Topology, topology_version};
pub use trace::{REQUEST_ID_HEADER, RequestIds, attach_request_id, request_id};
