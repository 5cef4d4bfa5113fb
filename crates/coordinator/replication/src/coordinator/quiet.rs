//! Notices [quiet](Silences) peers with the clock of the runtime, and orders the *owners*
//! (replicas) of a key so that requests ask the unhealthy ones last.
//!
//! A peer is *quiet* if it owes an answer, and has sent nothing for a few of its usual round trips.
//! It is *avoided* while its circuit breaker is open, and *full* if it refuses writes for lack of
//! free space. A `local` request takes its quorum from this node's zone.

use dynamokv_quorum::{ReadOp, Silences, Wait};
use tokio::time::{Instant, sleep_until};

use super::{Coordinator, Shared, is_answered};
use crate::{Hints, Membership, Merge, NodeId, QuorumMode, ReplicaError, Transport, View};

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Shared<S, M, T> {
    /// Records the end of a call to another node. `wait` is its kind, if it has a usual round trip.
    pub(super) fn note_end<R>(
        &self,
        node: NodeId,
        wait: Option<Wait>,
        result: &Result<R, ReplicaError>,
        asked: Instant,
    ) {
        let silences = &self.silences;
        let now = Instant::now().into_std();

        match wait {
            _ if !is_answered(result) => silences.failed(node),
            Some(wait) if result.is_ok() => silences.answered(node, wait, asked.into_std(), now),
            // An error, or a call without a usual round trip, only shows that the node answers.
            _ => silences.heard(node, now),
        }
    }

    /// See [`Silences::check`].
    pub(super) fn check_silence(
        &self,
        node: NodeId,
        wait: Wait,
        asked: Instant,
    ) -> Option<Instant> {
        let now = Instant::now().into_std();
        let next = self.silences.check(node, wait, asked.into_std(), now);
        next.map(Instant::from_std)
    }

    /// Moves avoided owners to the end, quiet ones before those, and full ones before those. For a
    /// `local` request, a quiet or full owner stays before the other zones.
    pub(super) fn order_by_health(&self, view: &View, owners: &mut [NodeId], is_local: bool) {
        let is_full = |node: &NodeId| self.membership.is_full(*node);
        if self.silences.has_quiet() || owners.iter().any(is_full) {
            owners.sort_by_key(|node| {
                let leaves_zone = is_local && !view.shares_zone(*node);
                (leaves_zone, self.silences.is_quiet(*node), is_full(node))
            });
        }
        owners.sort_by_key(|node| self.membership.is_avoided(*node));
    }

    /// Returns the owners whose writes go to fallbacks for lack of free space. Returns none if
    /// there are no fallbacks: the mode is strict, or all members are owners.
    pub(super) fn full_owners(
        &self,
        view: &View,
        owners: &[NodeId],
        mode: QuorumMode,
    ) -> Vec<NodeId> {
        let is_full = |owner: &NodeId| self.membership.is_full(*owner);
        let has_fallbacks =
            || mode == QuorumMode::Sloppy && view.read_ring().members().len() > owners.len();

        if !owners.iter().any(is_full) || !has_fallbacks() {
            return Vec::new();
        }
        owners.iter().copied().filter(is_full).collect()
    }

    /// Lets a read ask further owners in place of quiet ones, as far as the budget allows.
    pub(super) fn hedge<V: Merge>(&self, view: &View, read: &mut ReadOp<V>, is_local: bool) {
        while let Some(owner) = read.spare_owner(|node| self.silences.is_quiet(node))
            && (!is_local || view.shares_zone(owner))
            && self.silences.take_hedge(Instant::now().into_std())
        {
            // This makes the read ask its next candidate, which is `owner`.
            read.on_slow();
        }
    }
}

/// For the requests that a caller sends itself.
#[doc(hidden)]
impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Coordinator<S, M, T> {
    /// What this node knows of the silences of its peers.
    pub fn silences(&self) -> &Silences {
        &self.shared.silences
    }

    /// Returns when a request that is sent `now` first checks for quiet peers.
    pub fn first_check(&self, now: Instant) -> Instant {
        self.shared.standing_timer.first_check(now)
    }

    /// Moves avoided owners to the end, and quiet ones before those.
    pub fn order_by_health(&self, view: &View, owners: &mut [NodeId], is_local: bool) {
        self.shared.order_by_health(view, owners, is_local);
    }

    /// As [`report_timed`](Self::report_timed), for a request of a kind with a usual round trip.
    pub fn report_as<R>(
        &self,
        wait: Wait,
        node: NodeId,
        result: &Result<R, ReplicaError>,
        asked: Instant,
        deadline: Instant,
    ) {
        self.shared.report_timed(node, result, asked, deadline);
        self.shared.note_end(node, Some(wait), result, asked);
    }

    /// Completes when another node is quiet. The caller has asked it at `asked`, and drops this
    /// future at the answer.
    pub async fn until_quiet(&self, node: NodeId, wait: Wait, asked: Instant) {
        let mut next = Some(asked + Silences::TIMEOUT_MIN);
        while let Some(at) = next {
            sleep_until(at).await;
            next = self.shared.check_silence(node, wait, asked);
        }
    }
}
