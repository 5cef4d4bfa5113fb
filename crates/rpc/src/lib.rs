#![doc = include_str!("../README.md")]

mod clock;
mod cluster_rings;
mod connection;
mod convert;
mod deadline;
mod deprecated;
mod envelope;
mod framing;
mod gossiped_addresses;
mod hint_delivery;
mod keys;
pub mod listings;
mod monitor_service;
pub mod node_parts;
#[doc(hidden)]
pub mod operator;
pub mod pb;
mod peers;
mod record_service;
mod replica_service;
mod server;
mod service;
mod shortage;
mod slow_messages;
mod status;
mod visible;

pub use cluster_rings::ClusterRings;
pub use connection::Connector;
pub use convert::{decode_facts, encode_facts};
pub use peers::{AddressBook, Peers, PeersConfig};
pub use replica_service::ReplicaService;
pub use server::{Health, KvFrontEnd, RunningServer, ServerBuilder, ServerConfig};
#[doc(hidden)]
pub use server::{LocalChannel, LocalServer};
pub use service::PeerService;

pub use dynamokv_proto::{Error, Result};
pub use dynamokv_serve::Listener;

// A glob that is not inlined takes one line of the front page, and keeps its names at the root.
#[doc(no_inline)]
pub use {deprecated::*, listings::*, node_parts::*};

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
