//! A copy of what one node knows of the cluster at one moment.

use std::collections::BTreeMap;
use std::sync::Arc;

use dynamokv_ring::NodeId;

use crate::{NodeState, RingStateDigest, Status};

/// The view of one node at one moment. Later changes do not affect it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Every known node that has not left, including the observer, by id.
    pub members: BTreeMap<NodeId, Seen>,
    /// The nodes that left and are still remembered, by id.
    pub left: Vec<NodeId>,
    /// Digest of the known ring state.
    pub ring_state: Option<RingStateDigest>,
}

/// One node of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    /// Whether it counted as live.
    pub live: bool,
    /// Its status: see [`Gossip::status_of`](crate::Gossip::status_of).
    pub status: Status,
    /// Its gossiped state.
    pub state: Arc<NodeState>,
}
