//! The messages that nodes gossip. `gossip::exchange` explains their sequence, and `wire` their
//! encoding.
//!
//! A node's *view* is the states of all nodes as far as it knows them. Its *generation* grows with
//! each start. To compare views, nodes are ordered by the hashes of their ids (their *keys*) and
//! divided into equal *buckets*. A *span* is a range of such keys.
//!
//! The *ring state* is the members of the current ring, and the membership change in progress.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_ring::NodeId;

use crate::{Profile, RingStateDigest};

/// The message format of this version. A later version may append fields without changing the
/// format; an earlier one skips them.
pub const FORMAT_VERSION: u32 = 2;
/// The oldest supported format. Format 1 was never released.
pub const FORMAT_OLDEST: u32 = 2;

/// A gossip message. An exchange is push-pull scuttlebutt (van Renesse et al. 2008) over hashes:
///
/// | message  | content                                           | response    |
/// |----------|---------------------------------------------------|-------------|
/// | `Syn`    | hashes of the sender's view, by bucket; heartbeats | `SynAck`   |
/// | `SynAck` | digests of the buckets that differ; heartbeats    | an `Ack` in a new exchange, if anything differs |
/// | `Ack`    | states that the peer lacks, and digests of states that are requested | an `Ack` with those, if any |
/// | `Ping`   | request for a sign of life                        | `Pong`      |
/// | `Pong`   | sign of life                                      | none        |
/// | `Probe`  | request to ping a node that the sender does not hear | none; later a `Vouch`, if the node responded |
/// | `Vouch`  | indirect ack: the requested node has responded    | none        |
///
/// Messages may be lost, duplicated or reordered. [`encode`](Self::encode) describes the wire
/// format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Starts an exchange with hashes of the sender's view.
    Syn(Syn),
    /// Responds with digests where the two views differ.
    SynAck(SynAck),
    /// Sends the states that the receiver lacks.
    Ack(Ack),
    /// Requests a sign of life.
    Ping(Header),
    /// Responds to a ping.
    Pong(Header),
    /// Requests a ping of a third node (SWIM: ping-req).
    Probe(PingRequest),
    /// Reports that a third node has responded (SWIM: indirect ack).
    Vouch(IndirectAck),
}

impl Message {
    /// Returns the header, which names the sender.
    pub fn header(&self) -> &Header {
        match self {
            Message::Syn(syn) => &syn.header,
            Message::SynAck(syn_ack) => &syn_ack.header,
            Message::Ack(ack) => &ack.header,
            Message::Ping(header) | Message::Pong(header) => header,
            Message::Probe(probe) => &probe.header,
            Message::Vouch(vouch) => &vouch.header,
        }
    }

    /// Returns the name of the message type, for logs.
    pub fn kind(&self) -> &'static str {
        match self {
            Message::Syn(_) => "syn",
            Message::SynAck(_) => "syn-ack",
            Message::Ack(_) => "ack",
            Message::Ping(_) => "ping",
            Message::Pong(_) => "pong",
            Message::Probe(_) => "probe",
            Message::Vouch(_) => "vouch",
        }
    }
}

/// Fields about the sender, which each message has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// Format of the message.
    pub format: u32,
    /// Name of the sender's cluster.
    pub cluster_name: String,
    /// Id of the sender's cluster; `None` before it was admitted.
    pub cluster_id: Option<u64>,
    /// Id of the sender.
    pub from: NodeId,
    /// Its generation.
    pub generation: u64,
    /// Its heartbeat.
    pub heartbeat: u64,
    /// Its address.
    pub address: String,
    /// Random number of the sending process. It tells a node's own messages from those of another
    /// process with the same id.
    pub process: u64,
    /// Time between the sender's rounds. [`Heartbeat::age`] is in eighths of it.
    pub interval: Duration,
    /// The sender's wall clock in milliseconds since the Unix epoch; `None` if it was not set, or
    /// if an earlier version sent the message.
    pub wall_clock_ms: Option<NonZeroU64>,
}

/// First message of an exchange: hashes of the sender's view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Syn {
    /// The header.
    pub header: Header,
    /// Hash of the whole view.
    pub view: u64,
    /// Hash of each bucket of ids, folded to 32 bits. The number of buckets is a power of two.
    pub buckets: Vec<u32>,
    /// The heartbeats of all nodes.
    pub beats: HeartbeatBlock,
    /// How much the sender has of the ring state.
    pub ring_state: RingStateProgress,
}

/// Second message of an exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SynAck {
    /// The header.
    pub header: Header,
    /// Spans of ids that the digests cover completely.
    pub spans: Vec<KeySpan>,
    /// The sender's digest of each node in them.
    pub digests: Vec<Digest>,
    /// The heartbeats of all nodes.
    pub beats: HeartbeatBlock,
    /// How much the sender has of the ring state.
    pub ring_state: RingStateProgress,
    /// A part of the ring state, if the receiver does not have it.
    pub part: Option<RingStatePart>,
    /// The receiver's heartbeat as the sender knew it before this exchange. `None` if it did not
    /// know this generation of the receiver, or if an earlier version sent the message.
    pub heard_of_receiver: Option<u64>,
}

/// Last message of an exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The header.
    pub header: Header,
    /// The states that the receiver lacks.
    pub deltas: Vec<Delta>,
    /// The sender's digests of nodes whose states it requests; all zeros for an unknown node.
    pub wanted: Vec<Digest>,
    /// A part of the ring state, if the receiver does not have it.
    pub part: Option<RingStatePart>,
}

/// Request to ping a third node (SWIM: ping-req).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PingRequest {
    /// The header.
    pub header: Header,
    /// The node to ping.
    pub target: NodeId,
}

/// Report that a third node has just responded (SWIM: indirect ack).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndirectAck {
    /// The header.
    pub header: Header,
    /// The node that responded.
    pub target: NodeId,
    /// Generation of that node.
    pub generation: u64,
    /// Heartbeat of that node.
    pub heartbeat: u64,
}

/// A range in the order in which nodes are compared, which is that of their hashed ids. Both ends
/// are included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySpan {
    /// First key.
    pub first: u64,
    /// Last key.
    pub last: u64,
}

/// How much of a node's state the sender has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// The node.
    pub id: NodeId,
    /// Its generation.
    pub generation: u64,
    /// The version up to which the state is known.
    pub version: u64,
    /// Whether the node left for good.
    pub left: bool,
}

/// The heartbeats of all nodes in some buckets, without ids: three bytes a node. Only a peer that
/// knows the same nodes in a bucket can use them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeartbeatBlock {
    /// Number of buckets, a power of two.
    pub buckets: u32,
    /// The first bucket that is included.
    pub first: u32,
    /// The buckets that are included.
    pub rosters: Vec<HeartbeatBucket>,
    /// One heartbeat for each node, in the order of comparison.
    pub beats: Vec<Heartbeat>,
}

/// The nodes of one bucket of a [`HeartbeatBlock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatBucket {
    /// Hash of their ids and generations, folded to 32 bits.
    pub sum: u32,
    /// Number of heartbeats; 0 if the peer is known to have other nodes in the bucket.
    pub nodes: u32,
}

/// One heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Its number, modulo 2^16.
    pub number: u16,
    /// Its age in eighths of the sender's interval, rounded up; 255 if it is older.
    pub age: u8,
}

impl Heartbeat {
    /// Age of a heartbeat that is too old to be used.
    pub const TOO_OLD: u8 = u8::MAX;
}

/// The changes of one node's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    /// The node.
    pub id: NodeId,
    /// Its generation.
    pub generation: u64,
    /// Its heartbeat.
    pub heartbeat: u64,
    /// The age of the heartbeat, as in [`Heartbeat::age`].
    pub age: u8,
    /// The changes.
    pub news: News,
}

/// Content of a [`Delta`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// Changes of the state.
    Writes {
        /// The version after which they begin. A receiver whose state is older has a gap and
        /// ignores the delta.
        since: u64,
        /// The version up to which the state is known after them.
        upto: u64,
        /// The profile and its version, if it changed.
        profile: Option<(Arc<Profile>, u64)>,
        /// Keys and values with their versions, oldest first, after those of gossip itself.
        kv: Vec<(String, crate::Versioned)>,
    },
    /// The node left for good.
    Left {
        /// How much longer its id must be remembered.
        remember: Duration,
    },
}

/// How much a node has of the ring state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RingStateProgress {
    /// Digest of the ring state that it has.
    pub known: Option<RingStateDigest>,
    /// Digest of the ring state that it has received in part, and the number of bytes received.
    pub partial: Option<(RingStateDigest, u32)>,
}

/// A part of the encoded ring state, as large as fits into a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingStatePart {
    /// Digest of the ring state.
    pub digest: RingStateDigest,
    /// Size of the encoded ring state, in bytes.
    pub total: u32,
    /// Offset of this part.
    pub offset: u32,
    /// Bytes of this part.
    pub bytes: Vec<u8>,
}
