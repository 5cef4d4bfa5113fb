//! Passes each change of the store to what is derived from it: the Merkle trees, the usage of
//! quotas and keyspaces, the due queue of tombstones, and the wake-ups of watches.

use std::sync::Arc;

use dynamokv_handoff::repair::Trees;
use dynamokv_ring::TokenRange;
use dynamokv_storage::{Change, ObjectKey, Observer, StateHash, Usage};

use crate::base::keyspaces::Keyspaces;
use crate::base::subscribers::Subscribers;
use crate::cluster::quotas::Quotas;
use crate::repair::due_queue::DueQueue;

#[derive(Clone)]
pub(crate) struct Observers {
    pub(crate) trees: Trees,
    pub(crate) keyspaces: Arc<Keyspaces>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) due_queue: Arc<DueQueue>,
    pub(crate) subscribers: Arc<Subscribers>,
}

impl Observers {
    pub(crate) fn new(trees: Trees, due_queue: DueQueue) -> Self {
        Self {
            trees,
            keyspaces: Arc::default(),
            quotas: Arc::default(),
            due_queue: Arc::new(due_queue),
            subscribers: Arc::default(),
        }
    }
}

impl Observer for Observers {
    fn changed(&self, change: &Change) {
        self.trees.changed(change);

        // Watches are not woken when a record is dropped, as a collected tombstone is. Their read
        // would repair the tombstone back from a replica that has not dropped it yet.
        if change.new.is_some() {
            self.subscribers.changed(change.token);
        }
    }

    fn damaged(&self, key: &ObjectKey) {
        self.trees.damaged(key);
    }

    fn cleared(&self, range: TokenRange) {
        self.trees.cleared(range);
    }

    fn resized_from(&self, key: &ObjectKey, before: Usage, after: Usage) {
        self.quotas.resized(key, before, after);
        // A keyspace that gets data under an unknown name is then created.
        if after.keys > before.keys {
            self.keyspaces.note_data(key.keyspace());
        }
    }

    fn deleted(&self, key: &ObjectKey, hash: StateHash) {
        self.due_queue.offer(key, hash);
    }
}
