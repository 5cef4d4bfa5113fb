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

/// Returns the kind of round trip by which a request judges the silence of its node. Returns `None`
/// if the request is not sent past a quiet node.
///
/// Additions to a counter, and lists of Redis commands that write (*programs*), keep their usual
/// node until its circuit breaker opens. In a keyspace with siblings, their results are exact only
/// while one node runs them all.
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
/// lead out of the client's zone, since reads with the quorum `local` ask that zone, and would miss
/// the write.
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
            // New requests now pass the node over, and this attempt may be dropped. So a probe, a
            // health check in the background, asks it: its answer brings the requests back.
            self.suspect(node);
        }
        next.map(Instant::from_std)
    }
}
