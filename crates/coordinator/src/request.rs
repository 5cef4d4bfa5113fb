//! The requests that a coordinator takes from clients and sends to replicas, and their answers.
//!
//! A *state* is the siblings of a key with their causal context, and to *join* states is to merge
//! them. A *dot* is the unique id of a write, and its *delta* the state that it produces. An
//! *owner* is a replica of the key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_ring::NodeId;
use dynamokv_storage::{Delta, ObjectKey, State, StateHash};
use dynamokv_vclock::{CausalContext, HybridTime};

use crate::{Answer, Fence, QuorumMode, replication};

/// Settings of one request. `None` means the node's default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Options {
    /// Quorum: R for a read, W for a write.
    pub quorum: Option<usize>,
    /// Whose answers count.
    pub mode: QuorumMode,
    /// Greatest time to wait for the answer.
    pub timeout: Option<Duration>,
    /// For a write: after this time the value expires, by the wall clock of the node that
    /// coordinates. `None` and zero: it never does.
    pub ttl: Option<Duration>,
}

impl From<&Options> for replication::Options {
    fn from(options: &Options) -> Self {
        let mut general = Self::default();
        general.quorum = options.quorum;
        general.mode = options.mode;
        general.timeout = options.timeout;
        general
    }
}

/// A write, or a delete if `value` is `None`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct PutRequest {
    /// The key.
    pub key: ObjectKey,
    /// The new value. `None` deletes, which needs a context that is not empty.
    pub value: Option<Bytes>,
    /// Media type, stored with the value.
    pub content_type: Option<Arc<str>>,
    /// Causal context of the client's last read or write. An empty one means that the client has
    /// seen nothing, so the write is concurrent with all others.
    pub context: CausalContext,
    /// Whether the reply has all values and their context.
    pub return_values: bool,
    /// Identifies this write among those to the key. Nodes that have the write apply it once,
    /// however often it arrives within
    /// [`Config::idempotency_window`](crate::Config::idempotency_window).
    pub idempotency_key: Option<Bytes>,
    /// Quorum, mode and timeout.
    pub options: Options,
}

impl PutRequest {
    /// Creates a write that replaces the values which `context` covers, with the default options.
    pub fn new(key: ObjectKey, value: Option<Bytes>, context: CausalContext) -> Self {
        Self {
            key,
            value,
            content_type: None,
            context,
            return_values: false,
            idempotency_key: None,
            options: Options::default(),
        }
    }
}

/// The options of a write beyond those of its [`PutRequest`]. None may be used before all nodes
/// support *marks*, which name the request of a value: see
/// [`ObjectStore::begin_marks`](dynamokv_storage::ObjectStore::begin_marks).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct WriteOptions {
    /// The write replaces all earlier values, whether its context covers them or not. A delete then
    /// needs no context.
    pub last_writer: bool,
    /// The write takes the place of the value with this time, which its context must cover. It
    /// keeps that value's place in the order of writes, so any write after that value also counts
    /// as after this one.
    pub time: Option<HybridTime>,
    /// When the value expires, in milliseconds since the Unix epoch, in place of the ttl.
    pub expires_ms: Option<u64>,
    /// An earlier attempt with the same idempotency key may have been applied.
    pub repeated: bool,
    /// The write must begin before this time on the wall clock of the node that gets it, in
    /// milliseconds since the Unix epoch. After that time its sender may have reported another
    /// attempt as applied, and this one could undo a later write.
    pub deadline_ms: Option<u64>,
    /// If the write must be forwarded: the owner to ask first, or this node to ask none. For a
    /// write that cannot be retried, after a read has shown which owners answer.
    pub coordinator: Option<NodeId>,
    /// W is `each-zone`, even if the node that coordinates has not learned that setting yet.
    #[doc(hidden)]
    pub each_zone: bool,
}

/// A read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetRequest {
    /// The key.
    pub key: ObjectKey,
    /// Quorum, mode and timeout.
    pub options: Options,
}

/// A client's write, forwarded to a replica that coordinates it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Forwarded {
    /// What the sender knows of the cluster.
    pub fence: Fence,
    /// The write to coordinate.
    pub put: PutRequest,
}

/// Reply to an applied write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct PutReply {
    /// The client's context with the new dot. With `return_values`, the context of all values.
    pub context: CausalContext,
    /// All values after the write, if requested. `None` if they could not be read, are too large
    /// for one message ([`Part::BYTES_MAX`](dynamokv_storage::Part::BYTES_MAX)), or if the
    /// coordinator's own copy does not count in reads. The write is applied in any case.
    pub state: Option<State>,
    /// Answers at the time of the acknowledgement.
    pub answers: Vec<Answer>,
    /// The node that coordinated.
    pub coordinator: NodeId,
}

/// Reply to a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetReply {
    /// The joined state; empty if no replica knows the key.
    pub state: State,
    /// The answers of the nodes.
    pub answers: Vec<Answer>,
    /// The node that coordinated.
    pub coordinator: NodeId,
}

impl GetReply {
    /// Returns whether the read is [degraded](crate::Degrade).
    pub fn is_degraded(&self) -> bool {
        self.answers.iter().any(Answer::degrades)
    }
}

/// A copy sent to a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ReplicaWrite {
    /// What the sender knows of the cluster.
    pub fence: Fence,
    /// The key.
    pub key: ObjectKey,
    /// The state to join.
    pub delta: Delta,
    /// The replica that the receiver holds this copy for, if that replica is not reachable.
    pub hint_for: Option<NodeId>,
}

/// Request for a replica's own copy.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ReplicaRead {
    /// What the sender knows of the cluster.
    pub fence: Fence,
    /// The key.
    pub key: ObjectKey,
    /// Whether the receiver is asked as a fallback, for a copy that it may hold for another node.
    pub as_fallback: bool,
    /// Hash of the sender's own copy. An equal copy is not sent back, as with `If-None-Match` in
    /// HTTP.
    pub known: Option<StateHash>,
}
