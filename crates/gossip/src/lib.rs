#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod deprecated;
mod discovery;
mod driver;
mod problem;
pub mod protocol;
pub mod ring_changes;
pub mod store_node;
mod udp;
mod updates;

pub use discovery::{Discovery, DiscoveryBuilder};
pub use driver::{GossipHandle, GossipTransport, Metrics, TransportError, run, spawn};
pub use problem::Problem;
#[cfg(feature = "encryption")]
pub use udp::Keyring;
pub use udp::UdpTransport;
pub use updates::{Update, Updates};

pub use dynamokv_gossip_core::{
    Config, Error, Event, Gossip, LocalNode, Message, NodeId, NodeState, Profile, Refusal, Result,
};
#[doc(hidden)]
pub use dynamokv_gossip_core::{HeldRequests, KEY_JOINT_REMOVAL, KEY_RECOVERING};

// A glob that is not inlined takes one line of the front page, and keeps its names at the root.
#[doc(no_inline)]
pub use {deprecated::*, protocol::*, ring_changes::*, store_node::*};

pub use dynamokv_ring as ring;
