#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod deprecated;
mod driver;

pub use deprecated::*;
pub use driver::{GossipHandle, GossipTransport, Metrics, TransportError, run, spawn};

pub use dynamokv_gossip_core::{
    Ack, Candidate, Change, ChangeId, ChangePlanner, ChangeProgress, ChangeView, ClockCheck,
    ClusterFacts, ClusterSettings, Config, Contact, Definition, Delta, Digest, Error, Event,
    FORMAT_OLDEST, FORMAT_VERSION, FactsDigest, FactsPart, FactsState, Feature, Gossip, Header,
    Heartbeat, HeartbeatBlock, HeartbeatBucket, IndirectAck, KEY_CHANGE, KEY_CHANGE_FINGERPRINT,
    KEY_FEATURES, KEY_LEARNER, KEY_PURGED, KEY_REMOVE, KEY_REPLACES, KEY_SETTINGS, KEY_STOPPING,
    KEY_USAGE, KeySpan, KeyspaceDrops, KeyspaceSettings, KnownNode, LocalNode, MembershipRequest,
    Message, News, NodeState, Outgoing, PendingRequest, PingRequest, Profile, Refusal, Result,
    RingMembers, Seen, Snapshot, Stage, StageMark, StageRefusal, Status, Syn, SynAck,
    TEXT_BYTES_MAX, UsageReport, VALUE_BYTES_MAX, Versioned, WaitReason, format_ids, parse_ids,
};
