#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod discovery;
mod driver;
mod problem;
pub mod ring_changes;
pub mod testing;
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

// The parts of a message, and of the view that a node has of its cluster.
#[doc(no_inline)]
pub use dynamokv_gossip_core::{
    Ack, ClockCheck, ClusterTime, Contact, Delta, Digest, FORMAT_OLDEST, FORMAT_VERSION, Header,
    Heartbeat, HeartbeatBlock, HeartbeatBucket, IndirectAck, KEY_FEATURES, KEY_STOPPING, KeySpan,
    KnownNode, News, Outgoing, PingRequest, RingStateDigest, RingStatePart, RingStateProgress,
    Seen, Snapshot, Syn, SynAck, TEXT_BYTES_MAX, VALUE_BYTES_MAX, Versioned,
};

#[doc(hidden)]
pub use dynamokv_gossip_core::{HeldRequests, KEY_JOINT_REMOVAL, KEY_RECOVERING};

// A glob that is not inlined takes one line of the front page, and keeps its names at the root.
#[doc(no_inline)]
pub use ring_changes::*;

pub use dynamokv_ring as ring;
