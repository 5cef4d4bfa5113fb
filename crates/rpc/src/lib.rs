#![doc = include_str!("../README.md")]

mod clock;
mod connection;
mod convert;
mod deadline;
mod envelope;
mod executor;
mod framing;
mod gossiped_addresses;
mod keys;
mod linger;
#[doc(hidden)]
pub mod operator;
pub mod pb;
mod peer_request;
mod peers;
mod replica_service;
mod server;
mod service;
mod shortage;
mod slow_messages;
mod status;
pub mod testing;

pub use clock::machine_clock;
pub use connection::{Connector, channel_over};
pub use deadline::less_response_time;
pub use envelope::{Envelope, WrongNode};
pub use keys::{KeyScan, KeyState, KeyStates};
#[doc(hidden)]
pub use linger::Linger;
pub use peer_request::{PeerRequest, PeerResponse};
pub use peers::{AddressBook, Peers, PeersConfig};
pub use replica_service::ReplicaService;
pub use server::{Health, KvFrontEnd, Load, RunningServer, ServerBuilder, ServerConfig};
#[doc(hidden)]
pub use server::{LocalChannel, LocalServer};
pub use service::PeerService;

pub use dynamokv_coordinator::{PauseDetector, RequestId};
pub use dynamokv_handoff::repair::{ItemScan, ItemState, ItemStates};
pub use dynamokv_proto::{
    AddressError, Error, REQUEST_ID_HEADER, RequestIds, Result, Topology, attach_request_id,
    endpoint, failure_in, host_port, request_id, status_of, topology_version,
};
pub use dynamokv_serve::{Connection, Freshness, Listener, Usage};

// All that the signatures name, so that a caller needs no other dependency.
pub use dynamokv_antientropy as antientropy;
pub use dynamokv_api as api;
pub use dynamokv_coordinator as coordinator;
pub use dynamokv_gossip as gossip;
pub use dynamokv_handoff as handoff;
pub use dynamokv_ring as ring;
pub use dynamokv_security as security;
pub use dynamokv_storage as storage;
pub use dynamokv_vclock as vclock;
#[doc(no_inline)]
pub use futures_util::{Stream, future::BoxFuture};
#[doc(no_inline)]
pub use tonic::codegen::{Service, http};
pub use {bytes, http_body, prost, tokio, tonic};
