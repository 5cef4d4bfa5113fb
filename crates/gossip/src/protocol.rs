//! The parts of a [`Message`](crate::Message), and of the view that a [`Gossip`](crate::Gossip) has
//! of its cluster.
//!
//! You need them to inspect messages, or to drive the state machine yourself. A
//! [`GossipTransport`](crate::GossipTransport) only encodes and decodes whole messages.

pub use dynamokv_gossip_core::{
    Ack, Contact, Delta, Digest, FORMAT_OLDEST, FORMAT_VERSION, FactsDigest, FactsPart, FactsState,
    Header, Heartbeat, HeartbeatBlock, HeartbeatBucket, IndirectAck, KEY_STOPPING, KeySpan,
    KnownNode, News, Outgoing, PingRequest, Seen, Snapshot, Syn, SynAck, TEXT_BYTES_MAX,
    VALUE_BYTES_MAX, Versioned,
};
