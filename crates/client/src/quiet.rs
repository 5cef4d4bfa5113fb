//! Sends new requests past a [quiet](dynamokv_quorum::Silences) node, before a probe has judged it.
//!
//! A node is quiet if it owes an answer, and has sent nothing for a few of its usual round trips.

use std::sync::Arc;

use dynamokv_quorum::Wait;
use dynamokv_ring::{NodeId, Placement, Token, Zone};
use tokio::time::Instant;

use crate::Topology;
use crate::shared::Shared;
use crate::transport::Transport;
use crate::wire::Request;

/// Returns the kind of round trip of a request that may leave a quiet node; `None` for any other.
/// Additions, and lists of Redis commands that write (*programs*), stay until the node's circuit
/// breaker opens: with siblings they are exact only at one node.
pub(crate) fn wait_of(request: &Request) -> Option<Wait> {
    match request {
        Request::Get(_) => Some(Wait::Read),
        Request::Range(_) => Some(Wait::Range),
        Request::Put(put) if !put.is_program => Some(Wait::Write),
        Request::Delete(_) => Some(Wait::Write),
        _ => None,
    }
}

/// Returns whether `other` may take the place of a quiet node. It must be a replica, and must not
/// lead out of the client's zone, whose `local` reads would miss the write.
pub(crate) fn may_replace(
    topology: &Topology,
    token: Token,
    zone: Option<&Zone>,
    quiet: NodeId,
    other: NodeId,
) -> bool {
    let is_near = |id| zone.is_some() && topology.node(id).map(|node| &node.zone) == zone;
    let ring = topology.ring();
    let is_owner = ring.is_none_or(|ring| ring.owners(token).contains(&other));
    is_owner && (is_near(other) || !is_near(quiet))
}

impl<T: Transport> Shared<T> {
    /// Decides whether a node that has not answered an attempt is quiet. Returns when to check
    /// again, or `None` if it is quiet.
    pub(crate) fn check_silence(
        self: &Arc<Self>,
        node: NodeId,
        wait: Wait,
        sent: Instant,
        now: Instant,
    ) -> Option<Instant> {
        let silences = &self.silences;
        let next = silences.check(node, wait, sent.into_std(), now.into_std());
        if next.is_none() {
            // The attempt may be dropped, and only an answer brings requests back to the node.
            self.suspect(node);
        }
        next.map(Instant::from_std)
    }
}
