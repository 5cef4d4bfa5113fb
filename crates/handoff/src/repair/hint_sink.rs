//! Implements [`HintSink`] for the plain `HintLog`, so that a replica can write hints to it in a
//! program that does not run the repair tasks.

use dynamokv_coordinator::HintSink;
use dynamokv_ring::NodeId;
use dynamokv_storage::{Batch, Error, ObjectKey};

use crate::HintLog;

/// For a program that delivers the hints itself. They have no time, so they never grow too old.
impl HintSink for HintLog {
    fn mark(&self, batch: &mut Batch, key: &ObjectKey, target: NodeId) {
        HintLog::mark(self, batch, key, target, HintLog::NO_TIME);
    }

    fn is_marked(&self, key: &ObjectKey) -> Result<bool, Error> {
        HintLog::is_marked(self, key)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dynamokv_coordinator::replication::FixedMembership;
    use dynamokv_coordinator::{Replica, testing};
    use dynamokv_storage::{Family, MemoryEngine, ObjectStore, StoreOptions};

    use super::*;
    use crate::HintBounds;

    #[tokio::test]
    async fn the_hint_log_conforms() {
        let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
        let store = ObjectStore::open(engine, StoreOptions::new(1, 1)).unwrap();
        let hints = HintLog::open(Arc::clone(&store), HintBounds::default()).unwrap();
        let members = FixedMembership::new("a", ["a"], 1).unwrap();
        testing::check_hint_sink(&Replica::new(store, Arc::new(members), Arc::new(hints))).await;
    }
}
