//! Decides which nodes are live. This is a local and temporary opinion.
//!
//! A peer is down at once if several requests to it have failed, or if it is *excluded*: about to
//! stop, or of too old a release. One whose heartbeats are overdue is first *suspected* and probed
//! through other nodes (`probing`). The module `detector` measures the silence as *phi*.

use std::time::{Duration, Instant};

use dynamokv_ring::NodeId;

use super::Gossip;
use crate::detector::SuspicionLimits;
use crate::{Event, NodeState};

impl Gossip {
    /// Returns whether the node counts as live; this node always does. O(log nodes).
    pub fn is_live(&self, id: NodeId) -> bool {
        id == self.local.id || self.nodes.get(id).is_some_and(|row| row.liveness.live)
    }

    /// Returns the live nodes, including this one, by id.
    pub fn live(&self) -> impl Iterator<Item = NodeId> + '_ {
        let known = self.members().map(|state| state.id);
        known.filter(|id| self.is_live(*id))
    }

    /// Returns the number of live nodes, including this one. O(nodes).
    pub fn live_count(&self) -> usize {
        self.nodes
            .rows()
            .iter()
            .filter(|row| row.liveness.live)
            .count()
    }

    /// Returns phi of a node: see [`Config::phi_threshold`](crate::Config::phi_threshold). O(log
    /// nodes).
    pub fn phi(&self, id: NodeId, now: Instant) -> Option<f64> {
        if id == self.local.id {
            return None;
        }
        let row = self.nodes.get(id)?;
        Some(
            row.liveness
                .phi(self.timestamp_of(now.max(self.now)), &self.limits()),
        )
    }

    /// Reports that a request to the node was answered. The node counts as live.
    pub fn report_success(&mut self, id: NodeId, now: Instant) {
        self.advance(now);
        self.answered_by(id);
    }

    /// Reports that a request to the node failed or timed out. After several consecutive failures
    /// the node counts as down at once.
    pub fn report_failure(&mut self, id: NodeId, now: Instant) {
        self.advance(now);
        let limits = self.limits();
        if let Some(row) = self.nodes.get_mut(id) {
            row.liveness.record_failure(&limits);
            self.update_liveness(id);
        } else {
            // The node may be one that is only remembered from before this start.
            self.note_unreachable(id);
        }
    }

    /// As [`report_failure`](Self::report_failure), unless the node has answered since the request
    /// was `sent`. A request that was lost in a network partition may time out seconds after the
    /// partition has healed, and must not mark the node as down again.
    pub fn report_failure_since(&mut self, id: NodeId, sent: Instant, now: Instant) {
        let sent = self.timestamp_of(sent);
        let row = self.nodes.get(id);
        if !row.is_some_and(|row| row.liveness.has_answered_after(sent)) {
            self.report_failure(id, now);
        }
    }

    /// Records that the node itself sent a message to this one, or responded to it.
    pub(super) fn answered_by(&mut self, id: NodeId) {
        let now = self.timestamp();
        if let Some(row) = self.nodes.get_mut(id) {
            row.liveness.record_success(now);
            self.update_liveness(id);
        }
    }

    pub(super) fn update_all_liveness(&mut self) {
        let now = self.timestamp();
        let limits = self.limits();
        let mut changed = Vec::new();
        let mut doubtful = Vec::new();
        let mut live = 0;
        for row in self.nodes.rows() {
            let liveness = &row.liveness;
            live += usize::from(liveness.live);
            let dead = liveness.excluded
                || liveness.is_failing(&limits)
                || liveness.is_silent(now, &limits);
            // The recorded state contradicts the detector.
            if dead == liveness.live {
                changed.push(row.id);
            } else if liveness.live && liveness.is_nearly_suspect(now, &limits) {
                doubtful.push(row.id);
            }
        }
        for id in changed {
            self.update_liveness(id);
        }
        // A ping may bring a sign of life before the node is suspected.
        for id in doubtful {
            self.probe_early(id, live);
        }
    }

    pub(super) fn update_liveness(&mut self, id: NodeId) {
        let now = self.timestamp();
        let limits = self.limits();
        let Some(liveness) = self.nodes.get(id).map(|row| row.liveness) else {
            return;
        };
        if id == self.local.id {
            return;
        }
        let live = if liveness.excluded || liveness.is_failing(&limits) {
            false
        } else if liveness.is_silent(now, &limits) {
            // A silent node stays live until the probes of it have had their time.
            liveness.live && !self.suspect_until_timeout(id)
        } else {
            self.clear_suspicion(id);
            true
        };
        if live != liveness.live {
            self.clear_suspicion(id);
            if let Some(row) = self.nodes.get_mut(id) {
                row.liveness.live = live;
            }
            self.push(if live { Event::Up(id) } else { Event::Down(id) });
        }
    }

    /// Does not count a pause of this process as silence of the other nodes.
    pub(super) fn discount_own_pause(&mut self, gap: Duration) {
        let now = self.timestamp();
        for (_, liveness) in self.nodes.liveness_mut() {
            liveness.discount_pause(gap, now);
        }
    }

    /// Returns whether the node may be live at its known address, so that a message from elsewhere
    /// with its id comes from another node.
    pub(super) fn holds_its_address(&self, id: NodeId) -> bool {
        match self.nodes.get(id) {
            Some(row) => row.liveness.live,
            None => self.may_be_at_remembered_address(id),
        }
    }

    /// As [`holds_its_address`](Self::holds_its_address), but only if it was just heard from.
    pub(super) fn certainly_holds_its_address(&self, state: &NodeState) -> bool {
        let row = self.nodes.get(state.id);
        row.is_some_and(|row| {
            row.liveness.live
                && row
                    .liveness
                    .is_surely_live(self.timestamp(), &self.limits())
        })
    }

    /// Returns the thresholds by which the failure detector judges all peers now.
    fn limits(&self) -> SuspicionLimits {
        // While this node hears no peer at all, the fault may be its own. So that time is not held
        // against the peers, up to a limit that grows with signs that this node is slow.
        let silence = self.timestamp().since(self.heard_at);
        let timeout = self.config.interval * (OWN_SILENCE_INTERVALS + self.local_health());
        SuspicionLimits {
            interval: self.config.interval,
            grace: self.config.grace,
            failures_to_suspect: self.config.failures_to_suspect,
            deviations: self.deviations,
            usual: self.usual_delay,
            own_silence: silence.min(timeout),
        }
    }
}

/// Intervals in which this node receives nothing that count as its own problem. Further silence
/// counts as that of the others.
const OWN_SILENCE_INTERVALS: u32 = 2;
