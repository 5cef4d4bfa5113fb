//! The messages between nodes about linearizable keys (*registers*), apart from the single Paxos
//! requests to an *acceptor*: forwarded commands, batches of votes, copies and digests. They use
//! the same call as the acceptor's requests, and differ from these by their protobuf tags.
//!
//! A *digest* is a hash of a vote or of a partition. A *slot* is one node's stored state of a key:
//! its ballots and its value.

use bytes::Bytes;
use dynamokv_register::{Command, Outcome, Slot};
use dynamokv_rpc::pb;
use prost::{Message, Oneof};

/// Earlier releases take it for a [request](dynamokv_register::Request) with an unknown action.
#[derive(Clone, PartialEq, Message)]
pub(super) struct PeerRequest {
    /// How far the sender is in membership changes; see `acceptors::epoch`.
    #[prost(uint64, tag = "1")]
    pub(super) epoch: u64,
    #[prost(oneof = "Subject", tags = "7, 8, 12, 13, 14, 15, 17, 18")]
    pub(super) subject: Option<Subject>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Subject {
    /// Answered by [`Submitted`].
    #[prost(message, tag = "7")]
    Submit(Submit),
    /// Answered by [`Digests`]. Without partitions it only shows that the node answers.
    #[prost(message, tag = "8")]
    Compare(Compare),
    /// Answered by those of the partitions that the receiver has [lost](super::lost_votes).
    #[prost(message, tag = "12")]
    Lost(Compare),
    /// Encoded keys. Answered by the [`Digests`] of the votes.
    #[prost(message, tag = "13")]
    Reads(Entries),
    /// Encoded proposals. Answered likewise.
    #[prost(message, tag = "14")]
    Accepts(Entries),
    /// Answered by a [`KeptPage`].
    #[prost(message, tag = "15")]
    Kept(Kept),
    /// Encoded proposals. Answered by the [`Digests`] of the promises.
    #[prost(message, tag = "17")]
    Prepares(Entries),
    /// Encoded keys, to be prepared [ahead](super::ahead). The answer is empty.
    #[prost(message, tag = "18")]
    Ahead(Entries),
}

/// Requests a node's slots of ascending partitions, also those that it has only
/// [kept](super::salvage).
#[derive(Clone, PartialEq, Message)]
pub(super) struct Kept {
    #[prost(uint32, repeated, tag = "1")]
    pub(super) partitions: Vec<u32>,
    /// The page begins after this key.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(super) after: Option<Bytes>,
    /// The page ends with this key at the latest. Earlier releases ignore that.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub(super) until: Option<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct KeptPage {
    #[prost(message, repeated, tag = "1")]
    pub(super) copies: Vec<KeptCopy>,
    /// The last key that was read; `None` after the last page.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(super) next: Option<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct KeptCopy {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(message, required, tag = "2")]
    pub(super) slot: Slot,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Entries {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(super) entries: Vec<Bytes>,
}

/// A command for the receiver's queue of the key.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Submit {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(message, required, tag = "2")]
    pub(super) command: Command,
    #[prost(uint64, tag = "3")]
    pub(super) timeout_us: u64,
    /// Whether the receiver is asked as the [near owner](super::queue::Role::Near).
    #[prost(bool, tag = "4")]
    pub(super) is_near: bool,
}

/// The answer to a `Submit`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Submitted {
    #[prost(message, required, tag = "1")]
    pub(super) outcome: Outcome,
    #[prost(message, repeated, tag = "2")]
    pub(super) answers: Vec<pb::Answer>,
    /// Set if no round has decided the command.
    #[prost(message, optional, tag = "3")]
    pub(super) failure: Option<pb::Failure>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Compare {
    #[prost(uint32, repeated, tag = "1")]
    pub(super) partitions: Vec<u32>,
}

/// One for each partition or entry; 0 where a record is damaged, or there is no vote.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Digests {
    #[prost(fixed64, repeated, tag = "1")]
    pub(super) digests: Vec<u64>,
}
