//! The hint log of `dynamokv-handoff` as the [`HintSink`] of a replica.

use dynamokv_handoff::HintLog;
use dynamokv_ring::NodeId;
use dynamokv_storage::{Batch, Error, ObjectKey};

use crate::HintSink;

/// These hints have no time, so they never grow too old. For hints that do, wrap the log and pass
/// your clock to [`HintLog::mark`].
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

    use dynamokv_handoff::HintBounds;
    use dynamokv_storage::{Family, MemoryEngine, ObjectStore, StoreOptions};

    use super::*;
    use crate::replication::FixedMembership;
    use crate::{Replica, testing};

    #[tokio::test]
    async fn the_hint_log_conforms() {
        let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
        let store = ObjectStore::open(engine, StoreOptions::new(1, 1)).unwrap();
        let hints = HintLog::open(Arc::clone(&store), HintBounds::default()).unwrap();
        let members = FixedMembership::new("a", ["a"], 1).unwrap();
        testing::check_hint_sink(&Replica::new(store, Arc::new(members), Arc::new(hints))).await;
    }
}
