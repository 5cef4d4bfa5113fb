//! The failures of a [`ChangeDriver`](super::ChangeDriver).

use super::HostError;
use crate::{NodeId, Status};

/// Why a request about the members was not taken, or a driver has not started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// The node answers. Let it leave, or stop it.
    #[error("node {0} is live; let it leave, or stop it first")]
    Live(NodeId),
    /// This node is no member. Ask one that is.
    #[error("only a member can do that, and this node has the status `{0}`")]
    NotMember(Status),
    /// After the leave, too few members would be left for a quorum. Add a node first.
    #[error("at least {0} members must stay; add a node first")]
    TooFewMembers(usize),
    /// The protocol forbids it. The error says why.
    #[error(transparent)]
    Gossip(#[from] crate::Error),
    /// The host has failed. A request that it could not save may take effect all the same.
    #[error("{0}")]
    Host(#[source] HostError),
}
