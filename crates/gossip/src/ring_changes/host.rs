//! What a [`ChangeDriver`](super::ChangeDriver) needs of the program that keeps the data, its
//! *host*, to carry out membership changes. A node's *mark* is the last stage of a membership
//! change that it has entered.

use std::collections::{BTreeMap, BTreeSet};

use crate::{NodeId, RingState, StageMark};

/// Why a [`ChangeHost`] has failed. The driver tries again.
pub type HostError = Box<dyn std::error::Error + Send + Sync>;

/// The program that keeps the data of one node. It does what each [`Stage`](crate::Stage) demands,
/// and the driver decides when.
///
/// The driver may drop any future but that of [`save`](Self::save), and repeat any call.
pub trait ChangeHost: Send + Sync + 'static {
    /// Replaces what was saved before, wholly or not at all. Completes when that is durable.
    fn save(&self, ring: &SavedRing) -> impl Future<Output = Result<(), HostError>> + Send;

    /// Routes new requests as a node at this mark must: see [`Stage::writes_to`](crate::Stage::writes_to)
    /// and [`Stage::reads_from`](crate::Stage::reads_from).
    ///
    /// No change waits for the requests of other nodes than members. So a node must begin none
    /// before it is in the current ring, nor once it writes only to a ring without it. And since a
    /// removed node may not know of that, replicas must refuse the requests of older rings.
    ///
    /// # Errors
    /// Nothing has changed.
    fn route(&self, ring_state: &RingState, mark: Option<StageMark>) -> Result<(), HostError>;

    /// Completes when the requests that began before the last [`route`](Self::route) have ended.
    fn drain(&self) -> impl Future<Output = ()> + Send;

    /// Copies the partitions that this node gains by the open change, and completes when they are
    /// durable. The nodes in `given_up` will never answer, so read enough other owners.
    fn fetch_gains(
        &self,
        ring_state: &RingState,
        given_up: &BTreeSet<NodeId>,
    ) -> impl Future<Output = Result<(), HostError>> + Send;

    /// Completes when this node, which has left the ring, has nothing that the members lack, such as
    /// writes that it has kept for one of them.
    fn hand_over(&self) -> impl Future<Output = Result<(), HostError>> + Send;
}

/// What a node has told the others about the ring, and so must know again after a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedRing {
    /// The members, and the open change of them.
    pub ring_state: RingState,
    /// The last stage of a change that this node has entered.
    pub mark: Option<StageMark>,
    /// The requests to remove dead nodes, in the text form of `format_ids`.
    pub removals: String,
    /// Whether this node has asked to leave.
    pub is_leaving: bool,
    /// The last addresses of the members. Add them to the seeds of the next start, since the first
    /// seeds may have left.
    pub addresses: BTreeMap<NodeId, String>,
}
