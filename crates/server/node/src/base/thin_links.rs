//! Lets background work outlast its timeout while large messages cross a link with little
//! bandwidth, unless a membership change waits for the operations of this node.

use std::time::Duration;

use dynamokv_coordinator::Membership;
use dynamokv_coordinator::idle_timeout::{UNLIMITED, unless_stalled};
use dynamokv_ring::NodeId;
use tokio::time::Instant;

use crate::base::Base;

impl Base {
    /// Runs an operation with several calls, which gets its timeout as an argument. If it fails
    /// while bytes still move, it runs once more: after all others of its kind, and for as long as
    /// bytes move.
    pub(crate) async fn run_until_stalled<R, E, F: Future<Output = Result<R, E>>>(
        &self,
        timeout: Duration,
        operation: impl Fn(Duration) -> F,
    ) -> Result<R, E> {
        let first = operation(timeout).await;
        let has_moved = |at: Instant| at.elapsed() < timeout;
        if first.is_ok() || !self.last_progress().is_some_and(has_moved) {
            return first;
        }

        // Operations take turns, so that they do not share the little bandwidth.
        let _alone = self.slow_operation.lock().await;
        let second = Box::pin(operation(UNLIMITED));
        let second = unless_stalled(timeout, || self.last_progress(), second).await;
        second.unwrap_or(first)
    }

    /// Returns when a slow message to or from any node has last moved. O(nodes).
    fn last_progress(&self) -> Option<Instant> {
        let view = self.cluster.view();
        // The coordinator reports no progress while a membership change waits for its operations.
        let with = |node: &NodeId| self.coordinator.last_progress(*node);
        view.live.iter().filter_map(with).max()
    }
}
