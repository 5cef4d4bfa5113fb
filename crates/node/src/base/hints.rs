//! Hinted handoff: writes that a replica has missed are kept here and delivered when it is back.
//!
//! The hint log (`dynamokv_handoff::HintLog`) is durable: a hint is synced before it counts as a
//! copy, and is deleted only when its target has acknowledged exactly that state.
//! [`hint_delivery`](crate::repair::hint_delivery) sends the hints; it wakes when a new one is stored.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use dynamokv_coordinator::HintSink;
use dynamokv_handoff::{Delivered, HintBounds, HintLog};
use dynamokv_ring::NodeId;
use dynamokv_storage::{Batch, Error, ObjectKey, ObjectStore, WriteSeq};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::local::clock::Clock;

/// The hint log of one node, with wake-up and delivery counts.
pub(crate) struct Hints {
    log: HintLog,
    clock: Clock,
    marked: Notify,
    unowned: Notify,
    deliveries: Mutex<BTreeMap<NodeId, Deliveries>>,
}

/// Deliveries to one target since the start.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Deliveries {
    /// Number of objects delivered.
    pub(crate) objects: u64,
    /// Time of the last delivery, in milliseconds since the Unix epoch.
    pub(crate) last_ms: u64,
    /// Objects delivered in the current pass, and when it began.
    pass: Option<(u64, u64)>,
}

impl Hints {
    pub(crate) fn open(
        store: Arc<ObjectStore>,
        bounds: HintBounds,
        clock: Clock,
    ) -> Result<Self, Error> {
        Ok(Self {
            log: HintLog::open(store, bounds)?,
            clock,
            marked: Notify::new(),
            unowned: Notify::new(),
            deliveries: Mutex::default(),
        })
    }

    /// Stores a hint for `target` with the state that this node has of the key, if it has one. The
    /// delivery is certain only when the returned write is synced.
    pub(crate) fn hold(&self, key: &ObjectKey, target: NodeId) -> Result<WriteSeq, Error> {
        let held = self.log.hold(key, target, self.since_ms());
        self.marked.notify_one();
        held
    }

    /// Completes when a hint was stored since the last call.
    pub(crate) async fn marked(&self) {
        self.marked.notified().await;
    }

    /// Reports that this node has data that it neither owns nor keeps as a hint.
    pub(crate) fn unowned_found(&self) {
        self.unowned.notify_one();
    }

    /// Completes when such data was reported since the last call.
    pub(crate) async fn unowned(&self) {
        self.unowned.notified().await;
    }

    /// Milliseconds since the Unix epoch.
    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// Returns the time to store in a new hint; none while the clock is not confirmed.
    fn since_ms(&self) -> u64 {
        self.clock.confirmed_ms().unwrap_or(HintLog::NO_TIME)
    }

    /// Records a successful batch.
    pub(crate) fn on_delivered(&self, target: NodeId, delivered: &Delivered) {
        let now_ms = self.now_ms();
        let mut deliveries = self.deliveries.lock();
        let of = deliveries.entry(target).or_default();
        if delivered.released > 0 {
            let released = delivered.released as u64;
            if of.pass.is_none() {
                tracing::info!(%target, "hint delivery started");
            }
            let (objects, _) = of.pass.get_or_insert((0, now_ms));
            *objects += released;
            of.objects += released;
            of.last_ms = now_ms;
        }
        if delivered.next.is_none()
            && let Some((objects, began_ms)) = of.pass.take()
        {
            let took_ms = now_ms.saturating_sub(began_ms);
            tracing::info!(%target, objects, took_ms, "hint delivery finished");
        }
    }

    /// Records a failed batch.
    pub(crate) fn on_failed(&self, target: NodeId, error: &crate::Error) {
        let pass = self
            .deliveries
            .lock()
            .get_mut(&target)
            .and_then(|of| of.pass.take());
        if let Some((objects, _)) = pass {
            tracing::info!(%target, objects, %error, "hint delivery interrupted");
        }
    }

    /// Returns the deliveries to each target since the start.
    pub(crate) fn deliveries(&self) -> BTreeMap<NodeId, Deliveries> {
        self.deliveries.lock().clone()
    }
}

impl Deref for Hints {
    type Target = HintLog;

    fn deref(&self) -> &HintLog {
        &self.log
    }
}

impl HintSink for Hints {
    fn mark(&self, batch: &mut Batch, key: &ObjectKey, target: NodeId) {
        self.log.mark(batch, key, target, self.since_ms());
        self.marked.notify_one();
    }

    fn is_marked(&self, key: &ObjectKey) -> Result<bool, Error> {
        self.log.is_marked(key)
    }
}

#[cfg(test)]
mod tests {
    use dynamokv_coordinator::replication::FixedMembership;
    use dynamokv_coordinator::{Replica, testing};
    use dynamokv_gossip::{Config, Gossip, GossipHandle, LocalNode};
    use dynamokv_storage::{Family, MemoryEngine, StoreOptions};

    use super::*;
    use crate::NodeConfig;

    #[tokio::test]
    async fn the_hints_of_a_node_conform() {
        let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
        let store = ObjectStore::open(engine, StoreOptions::new(1, 1)).unwrap();
        let local = LocalNode::new(NodeId(1), 1, "a:1");
        let now = std::time::Instant::now();
        let gossip = Gossip::new(Config::new("test"), local, Vec::new(), 1, now).unwrap();
        let clock = Clock::new(
            &NodeConfig::default(),
            Arc::new(|| 0),
            GossipHandle::new(gossip),
        );
        let hints = Hints::open(Arc::clone(&store), HintBounds::default(), clock).unwrap();
        let members = FixedMembership::new("a", ["a"], 1).unwrap();
        testing::check_hint_sink(&Replica::new(store, Arc::new(members), Arc::new(hints))).await;
    }
}
