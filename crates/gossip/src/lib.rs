#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod deprecated;
mod discovery;
mod driver;
mod problem;
mod udp;
mod updates;

pub use deprecated::*;
pub use discovery::{Discovery, DiscoveryBuilder};
pub use driver::{GossipHandle, GossipTransport, Metrics, TransportError, run, spawn};
pub use problem::Problem;
#[cfg(feature = "encryption")]
pub use udp::Keyring;
pub use udp::UdpTransport;
pub use updates::{Update, Updates};

#[doc(hidden)]
pub use dynamokv_gossip_core::HeldRequests;
pub use dynamokv_gossip_core::{
    Ack, Candidate, Change, ChangeId, ChangePlanner, ChangeProgress, ChangeView, ClockCheck,
    ClusterFacts, ClusterTime, Config, Contact, Delta, Digest, Error, Event, FORMAT_OLDEST,
    FORMAT_VERSION, FactsDigest, FactsPart, FactsState, Gossip, Header, Heartbeat, HeartbeatBlock,
    HeartbeatBucket, IndirectAck, KEY_CHANGE, KEY_CHANGE_FINGERPRINT, KEY_LEARNER, KEY_REMOVE,
    KEY_REPLACES, KEY_STOPPING, KeySpan, KnownNode, LocalNode, Member, MembershipRequest, Message,
    News, NodeId, NodeState, Outgoing, PartitionRing, PendingRequest, PingRequest, Placement,
    Profile, ReadRing, Refusal, Result, RingError, RingMembers, Seen, Snapshot, Stage, StageMark,
    StageRefusal, Status, Syn, SynAck, TEXT_BYTES_MAX, VALUE_BYTES_MAX, Versioned, WaitReason,
    WriteRings, Zone, format_ids, parse_ids,
};

// DynamoKV's cluster settings and keyspaces, which general gossip does not need.
pub use dynamokv_gossip_core::{
    AddedSetting, ClusterSettings, Definition, Feature, KEY_FEATURES, KEY_PURGED, KEY_SETTINGS,
    KEY_USAGE, KeyspaceDrops, KeyspaceSettings, UsageReport,
};

pub use dynamokv_ring as ring;
