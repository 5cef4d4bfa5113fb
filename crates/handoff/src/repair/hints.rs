//! Hinted handoff: writes that a replica has missed are kept here and delivered when it is back.
//!
//! The [`HintLog`] is durable: a hint is synced before it counts as a
//! copy, and is deleted only when its target has acknowledged exactly that state.
//! [`hint_delivery`](super::hint_delivery) sends the hints; it wakes when a new one is stored.
//!
//! The *target* of a hint is the node that has missed the write. To *mark* or *hold* a key is to
//! store a hint for it.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use dynamokv_coordinator::HintSink;
use dynamokv_ring::NodeId;
use dynamokv_storage::{Batch, Error, ObjectKey, ObjectStore, WriteSeq};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::{Delivered, HintBounds, HintLog};

/// The [`HintLog`] of a node, as the [`HintSink`] of its replica. A new hint wakes the delivery.
pub struct Hints {
    log: HintLog,
    clock: Box<dyn Fn() -> Option<u64> + Send + Sync>,
    /// Wakes the delivery after a new hint.
    marked: Notify,
    /// Wakes the cleanup, which hands over data that this node does not own.
    unowned: Notify,
    deliveries: Mutex<BTreeMap<NodeId, Deliveries>>,
}

/// Deliveries to one target since the start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Deliveries {
    /// Number of objects delivered.
    pub objects: u64,
    /// Time of the last delivery.
    pub last: Option<Instant>,
    /// Objects delivered in the current pass, and when it began.
    pass: Option<(u64, Instant)>,
}

impl Hints {
    /// Opens the hints that a store has. They never age.
    ///
    /// # Errors
    /// The failure of the store.
    pub fn open(store: Arc<ObjectStore>, bounds: HintBounds) -> Result<Self, Error> {
        Ok(Self {
            log: HintLog::open(store, bounds)?,
            clock: Box::new(|| None),
            marked: Notify::new(),
            unowned: Notify::new(),
            deliveries: Mutex::default(),
        })
    }

    /// Lets hints [age](super::Config::hint_age_max). `clock` returns the milliseconds since the
    /// Unix epoch, or `None` while it may be wrong.
    #[must_use]
    pub fn with_clock(self, clock: impl Fn() -> Option<u64> + Send + Sync + 'static) -> Self {
        let clock = Box::new(clock);
        Self { clock, ..self }
    }

    /// Stores a hint for `target` with the state that this node has of the key, if it has one. The
    /// delivery is certain only when the returned write is synced.
    ///
    /// # Errors
    /// The failure of the store.
    pub fn hold(&self, key: &ObjectKey, target: NodeId) -> Result<WriteSeq, Error> {
        let held = self.log.hold(key, target, self.since_ms());
        self.marked.notify_one();
        held
    }

    /// Completes when a hint was stored since the last call.
    pub(super) async fn marked(&self) {
        self.marked.notified().await;
    }

    /// Reports that this node has data that it neither owns nor keeps as a hint.
    #[doc(hidden)]
    pub fn unowned_found(&self) {
        self.unowned.notify_one();
    }

    /// Completes when such data was reported since the last call.
    #[doc(hidden)]
    pub async fn unowned(&self) {
        self.unowned.notified().await;
    }

    /// Returns the milliseconds since the Unix epoch, if the clock is confirmed.
    pub(super) fn confirmed_ms(&self) -> Option<u64> {
        (self.clock)()
    }

    /// Returns the time to store in a new hint; none while the clock is not confirmed.
    fn since_ms(&self) -> u64 {
        self.confirmed_ms().unwrap_or(HintLog::NO_TIME)
    }

    /// Records a successful batch.
    pub(super) fn on_delivered(&self, target: NodeId, delivered: &Delivered) {
        let now = Instant::now();
        let mut deliveries = self.deliveries.lock();
        let of = deliveries.entry(target).or_default();
        if delivered.released > 0 {
            let released = delivered.released as u64;
            if of.pass.is_none() {
                tracing::info!(%target, "hint delivery started");
            }
            let (objects, _) = of.pass.get_or_insert((0, now));
            *objects += released;
            of.objects += released;
            of.last = Some(now);
        }
        if delivered.next.is_none()
            && let Some((objects, began)) = of.pass.take()
        {
            let took_ms = (now - began).as_millis() as u64;
            tracing::info!(%target, objects, took_ms, "hint delivery finished");
        }
    }

    /// Records a failed batch.
    pub(super) fn on_failed(&self, target: NodeId, error: &super::Error) {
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
    #[doc(hidden)]
    pub fn deliveries(&self) -> BTreeMap<NodeId, Deliveries> {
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
    use dynamokv_storage::{Family, MemoryEngine, StoreOptions};

    use super::*;

    #[tokio::test]
    async fn the_hints_conform() {
        let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
        let store = ObjectStore::open(engine, StoreOptions::new(1, 1)).unwrap();
        let hints = Hints::open(Arc::clone(&store), HintBounds::default()).unwrap();
        let members = FixedMembership::new("a", ["a"], 1).unwrap();
        testing::check_hint_sink(&Replica::new(store, Arc::new(members), Arc::new(hints))).await;
    }
}
