//! Limits how often successful requests are reported to the failure detector.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_ring::NodeId;
use parking_lot::RwLock;
use tokio::time::Instant;

/// Shortest interval between reports that a node answers. There may be thousands of answers a
/// second.
const ANSWERS_EVERY: Duration = Duration::from_millis(100);

/// When the last success of each node was reported. A failure resets the node.
#[derive(Debug, Default)]
pub(crate) struct ReportThrottle(RwLock<BTreeMap<NodeId, Instant>>);

impl ReportThrottle {
    /// Returns whether the failure detector needs to know the outcome of a request: every failure,
    /// the first success after it, and then one success per interval.
    pub(crate) fn should_report(&self, node: NodeId, reached: bool, now: Instant) -> bool {
        if !reached {
            self.0.write().remove(&node);
            return true;
        }
        let told = self.0.read().get(&node).copied();
        let should_report =
            told.is_none_or(|at| now.saturating_duration_since(at) >= ANSWERS_EVERY);
        if should_report {
            self.0.write().insert(node, now);
        }
        should_report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successes_are_reported_every_100_ms_at_most() {
        let throttle = ReportThrottle::default();
        let begin = Instant::now();
        let should_report = |node, reached, ms| {
            throttle.should_report(NodeId(node), reached, begin + Duration::from_millis(ms))
        };
        assert!(should_report(1, true, 0));
        assert!(!should_report(1, true, 99));
        assert!(should_report(2, true, 99), "each node for itself");
        assert!(should_report(1, true, 100));
        assert!(should_report(1, false, 101) && should_report(1, false, 102));
        assert!(should_report(1, true, 103), "it is back");
        assert!(!should_report(1, true, 104));
    }
}
