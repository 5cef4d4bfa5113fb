//! Tracks the items of repair work that have failed, such as a key or a partition. Each is retried
//! separately after growing pauses, so that it does not delay the others, and is reported to the
//! host (the program that runs repair) until it succeeds.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_storage::ObjectKey;
use tokio::time::Instant;

use super::Event;
use super::status::Status;
use crate::Backoff;

/// Names a partition as an item. Formatted only when needed: nearly always nothing has failed.
pub(super) struct PartitionName(pub(super) PartitionId);

impl Display for PartitionName {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "partition {}", self.0)
    }
}

/// Names a key as an item, in the form that the errors of the store have: `key "NAME"`.
pub struct KeyName<'a>(pub &'a ObjectKey);

impl Display for KeyName<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "key \"{}\"", self.0)
    }
}

/// Greatest number of failed items kept for one node. Others are retried without a pause.
const ITEMS_MAX: usize = 1_024;

/// Failures after which an item is reported. One that succeeds at the second attempt is not.
const TOLD_FROM: u32 = 2;

/// Failed items by node, such as keys by the node that they are sent to. A node is
/// [stuck](Event::Stuck) while one of its items fails.
pub(super) struct Retries {
    status: Status,
    pauses: Backoff,
    nodes: BTreeMap<NodeId, BTreeMap<String, Failure>>,
}

struct Failure {
    times: u32,
    due: Instant,
    reason: String,
}

impl Retries {
    pub(super) fn new(status: Status, pauses: Backoff) -> Self {
        Self {
            status,
            pauses,
            nodes: BTreeMap::new(),
        }
    }

    /// Returns whether the last attempt for the item has failed.
    pub(super) fn has_failed(&self, node: NodeId, item: impl Display) -> bool {
        self.find(node, item).is_some()
    }

    /// Returns whether the item may be tried now.
    pub(super) fn is_due(&self, node: NodeId, item: impl Display) -> bool {
        let failure = self.find(node, item);
        failure.is_none_or(|failure| failure.due <= Instant::now())
    }

    /// Records a failure of the item, and sets the time of its next attempt.
    pub(super) fn failed(&mut self, node: NodeId, item: impl Display, reason: impl Display) {
        let items = self.nodes.entry(node).or_default();
        let item = item.to_string();
        if items.len() >= ITEMS_MAX && !items.contains_key(&item) {
            return;
        }
        let failure = items.entry(item).or_insert_with(|| Failure {
            times: 0,
            due: Instant::now(),
            reason: String::new(),
        });
        failure.times = failure.times.saturating_add(1);
        failure.due = Instant::now() + self.pauses.after(failure.times);
        failure.reason = reason.to_string();
        self.tell(node);
    }

    /// Records that the item has succeeded with this node.
    pub(super) fn worked(&mut self, node: NodeId, item: impl Display) {
        if self.nodes.is_empty() {
            return;
        }
        let Some(items) = self.nodes.get_mut(&node) else {
            return;
        };
        if items.remove(&item.to_string()).is_some() {
            self.tell(node);
        }
    }

    /// Removes the item from all nodes: it has succeeded, or is no longer needed.
    pub(super) fn done(&mut self, item: impl Display) {
        if self.nodes.is_empty() {
            return;
        }
        let item = item.to_string();
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        for node in nodes {
            self.worked(node, &item);
        }
    }

    /// Removes a node with all of its items.
    pub(super) fn forget(&mut self, node: NodeId) {
        if self.nodes.remove(&node).is_some() {
            self.status.report(Event::Unstuck { node });
        }
    }

    fn find(&self, node: NodeId, item: impl Display) -> Option<&Failure> {
        // Usually nothing has failed, and no name needs formatting.
        if self.nodes.is_empty() {
            return None;
        }
        let items = self.nodes.get(&node)?;
        items.get(&item.to_string())
    }

    /// Reports the item that has failed most often.
    fn tell(&mut self, node: NodeId) {
        let Some(items) = self.nodes.get(&node) else {
            return;
        };
        let worst = items.iter().max_by_key(|(_, failure)| failure.times);
        match worst.filter(|(_, failure)| failure.times >= TOLD_FROM) {
            Some((item, Failure { reason, times, .. })) => {
                let others = match items.len() - 1 {
                    0 => String::new(),
                    others => format!(" (and {others} more)"),
                };
                self.status.report(Event::Stuck {
                    node,
                    reason: &format!("{item}{others}: {reason}"),
                    failures: *times,
                });
            }
            None => self.status.report(Event::Unstuck { node }),
        }
        if items.is_empty() {
            self.nodes.remove(&node);
        }
    }
}

impl Drop for Retries {
    fn drop(&mut self) {
        for &node in self.nodes.keys() {
            self.status.report(Event::Unstuck { node });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;
    use std::time::Duration;

    use parking_lot::Mutex;

    use super::*;
    use crate::repair::{BoxFuture, Host, Task};

    const PAUSES: Backoff = Backoff {
        min: Duration::from_secs(1),
        max: Duration::from_secs(3),
    };

    const N2: NodeId = NodeId(2);
    const N3: NodeId = NodeId(3);

    /// The reason of each node that is stuck.
    #[derive(Default)]
    struct Stuck(Mutex<BTreeMap<NodeId, String>>);

    impl Host for Stuck {
        fn changed(&self) -> BoxFuture<'static, ()> {
            Box::pin(std::future::pending())
        }

        fn removals(&self) -> BTreeSet<NodeId> {
            BTreeSet::new()
        }

        fn report(&self, _: Task, event: Event<'_>) {
            match event {
                Event::Stuck { node, reason, .. } => self.0.lock().insert(node, reason.to_owned()),
                Event::Unstuck { node } => self.0.lock().remove(&node),
                _ => None,
            };
        }
    }

    fn retries_of(stuck: &Arc<Stuck>) -> Retries {
        let host = stuck.clone();
        let task = Task::HintDelivery;
        Retries::new(Status { host, task }, PAUSES)
    }

    fn told(stuck: &Stuck) -> Vec<String> {
        let stuck = stuck.0.lock();
        let told = stuck
            .iter()
            .map(|(node, why)| format!("n{}: {why}", node.0));
        told.collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_item_waits_longer_each_time_and_delays_no_other() {
        let stuck = Arc::default();
        let mut retries = retries_of(&stuck);
        for pause in [1, 2, 3, 3] {
            assert!(retries.is_due(N2, "k"));
            retries.failed(N2, "k", "too large");
            assert!(!retries.is_due(N2, "k") && retries.has_failed(N2, "k"));
            assert!(retries.is_due(N2, "other") && retries.is_due(N3, "k"));
            tokio::time::advance(Duration::from_secs(pause)).await;
        }
        retries.worked(N2, "k");
        assert!(!retries.has_failed(N2, "k"));
        retries.failed(N2, "k", "too large");
        retries.forget(N2);
        assert!(retries.is_due(N2, "k"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_stuck_while_one_of_its_items_keeps_failing() {
        let stuck = Arc::default();
        let mut retries = retries_of(&stuck);
        retries.failed(N2, "a", "busy");
        retries.failed(N2, "k", "busy");
        assert_eq!(told(&stuck), [""; 0], "it may work the next time");
        retries.failed(N2, "k", "damaged");
        assert_eq!(told(&stuck), ["n2: k (and 1 more): damaged"]);
        retries.worked(N2, "a");
        assert_eq!(told(&stuck), ["n2: k: damaged"]);
        retries.done("k");
        assert_eq!(told(&stuck), [""; 0]);
        (0..3).for_each(|_| retries.failed(N3, "k", "damaged"));
        assert_eq!(told(&stuck).len(), 1);
        drop(retries);
        assert_eq!(told(&stuck), [""; 0], "it is not tried any more");
    }
}
