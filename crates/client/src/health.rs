//! Nodes that have not answered.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_ring::NodeId;

/// A node that could not be reached is avoided until it answers a probe. It is still used if no
/// other node is left.
#[derive(Debug, Default)]
pub(crate) struct Health {
    failing: BTreeMap<NodeId, Failing>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Failing {
    /// How often the node was avoided since it last answered a request.
    failures: u32,
    is_avoided: bool,
}

impl Health {
    /// Records a request that did not reach the node or got no answer. Returns the pause before the
    /// first probe, or `None` if the node is avoided already. The pause doubles each time, since a
    /// node may answer probes and nothing else.
    pub(crate) fn failed(&mut self, node: NodeId) -> Option<Duration> {
        let failing = self.failing.entry(node).or_default();
        if std::mem::replace(&mut failing.is_avoided, true) {
            return None;
        }
        let pause = PAUSE_MIN.saturating_mul(1 << failing.failures.min(16));
        failing.failures = failing.failures.saturating_add(1);
        Some(pause.min(PAUSE_MAX))
    }

    /// Records that the node answered a probe.
    pub(crate) fn probed(&mut self, node: NodeId) {
        if let Some(failing) = self.failing.get_mut(&node) {
            failing.is_avoided = false;
        }
    }

    /// Records that the node answered a request, even with an error.
    pub(crate) fn answered(&mut self, node: NodeId) {
        // Usually there is nothing to remove.
        if !self.failing.is_empty() {
            self.failing.remove(&node);
        }
    }

    pub(crate) fn is_avoided(&self, node: NodeId) -> bool {
        let failing = self.failing.get(&node);
        failing.is_some_and(|failing| failing.is_avoided)
    }

    /// Removes nodes that have left.
    pub(crate) fn keep(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.failing.retain(|node, _| is_member(*node));
    }
}

const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_answers_only_probes_is_avoided_for_longer_each_time() {
        let (node, mut health) = (NodeId(1), Health::default());
        for millis in [200, 400, 800, 1_600, 3_200, 5_000, 5_000] {
            assert!(!health.is_avoided(node));
            assert_eq!(health.failed(node), Some(Duration::from_millis(millis)));
            // Concurrent requests count as one failure.
            assert_eq!(health.failed(node), None);
            assert!(health.is_avoided(node) && !health.is_avoided(NodeId(2)));
            health.probed(node);
        }
        health.failed(node);
        health.answered(node);
        assert!(!health.is_avoided(node));
        assert_eq!(health.failed(node), Some(PAUSE_MIN));
    }
}
