#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod barrier;
mod change_planner;
mod change_progress;
mod collection;
mod config;
mod detector;
mod error;
mod event;
mod gossip;
mod ids;
mod message;
mod node;
mod node_table;
mod own_keys;
mod ring_rules;
mod ring_state;
mod snapshot;
mod stage;
mod status;
#[cfg(test)]
mod tier;
mod timestamp;
mod wire;

pub use change_planner::{Candidate, ChangePlanner, MembershipRequest, PendingRequest, WaitReason};
pub use change_progress::{ChangeProgress, ChangeView, StageRefusal};
pub use config::Config;
pub use error::{Error, Refusal};
pub use event::Event;
pub use gossip::{ClockCheck, ClusterTime, Contact, Gossip, KEY_FEATURES, KnownNode, Outgoing};
#[doc(hidden)]
pub use gossip::{FormerSelf, HeldRequests, KEY_JOINT_REMOVAL};
pub use ids::{format_ids, parse_ids};
pub use message::{
    Ack, Delta, Digest, FORMAT_OLDEST, FORMAT_VERSION, Header, Heartbeat, HeartbeatBlock,
    HeartbeatBucket, IndirectAck, KeySpan, Message, News, PingRequest, RingStatePart,
    RingStateProgress, Syn, SynAck,
};
#[doc(hidden)]
pub use node::KEY_RECOVERING;
pub use node::{
    KEY_CHANGE, KEY_CHANGE_FINGERPRINT, KEY_LEARNER, KEY_REMOVE, KEY_REPLACES, LocalNode,
    NodeState, Profile, TEXT_BYTES_MAX, VALUE_BYTES_MAX, Versioned,
};
pub use own_keys::KEY_STOPPING;
pub use ring_rules::RingRules;
pub use ring_state::{Change, ChangeId, RingMembers, RingState, RingStateDigest};
pub use snapshot::{Seen, Snapshot};
pub use stage::{Stage, StageMark};
pub use status::Status;

pub use dynamokv_ring as ring;
pub use dynamokv_ring::{
    Error as RingError, Member, NodeId, PartitionRing, Placement, ReadRing, WriteRings, Zone,
};

/// Result of this crate's fallible calls.
pub type Result<T> = std::result::Result<T, Error>;
