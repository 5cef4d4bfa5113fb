//! The suites of [`replication::testing`] for the traits of objects. Each needs an empty replica.

use std::sync::Arc;

use dynamokv_ring::NodeId;
use dynamokv_storage::{ObjectKey, State, Value};
use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};

use crate::object::{Object, ObjectTransport};
use crate::{HintSink, Membership, Replica, ReplicaTransport, replication};

/// Checks the [`HintSink`] of a replica whose hints are not delivered meanwhile.
pub async fn check_hint_sink<M: Membership, H: HintSink>(replica: &Replica<M, H>) {
    replication::testing::check_hints(replica.objects(), &keys(), &objects()).await;
}

/// Checks reads and writes of a transport that reaches `replica`, which owns all keys, and does not
/// reach `absent`.
pub async fn check_transport<M: Membership, H: HintSink>(
    transport: Arc<impl ReplicaTransport>,
    replica: &Replica<M, H>,
    absent: NodeId,
) {
    let transport = ObjectTransport(transport);
    let replica = &*replica.general;
    replication::testing::check_calls(&transport, replica, absent, &keys(), &objects()).await;
}

fn keys() -> Vec<ObjectKey> {
    let key = |name| ObjectKey::new("default", name).ok();
    ["one", "two", "three"]
        .into_iter()
        .filter_map(key)
        .collect()
}

/// Three concurrent writes, and one that replaces the first.
fn objects() -> Vec<Object> {
    let write = |node, seen: &CausalContext| {
        let dot = Dot::new(ActorId::new(node, Epoch(1)), 1);
        State::delta(
            dot,
            Value::new(HybridTime(node), format!("by {node}")),
            seen,
        )
    };
    let [a, b, c] = [101, 102, 103].map(|node| write(node, &CausalContext::new()));
    let later = write(104, a.context());
    vec![
        Object::Delta(a.into()),
        b.into(),
        Object::Delta(c.into()),
        later.into(),
    ]
}

#[cfg(test)]
mod tests {
    use dynamokv_storage::{Batch, Error, Family, MemoryEngine, ObjectStore, StoreOptions};

    use super::*;
    use crate::object_store::Objects;

    /// A sink that keeps no hints, and gives one answer for all keys.
    struct IsMarked(bool);

    impl HintSink for IsMarked {
        fn mark(&self, _: &mut Batch, _: &ObjectKey, _: NodeId) {}

        fn is_marked(&self, _: &ObjectKey) -> Result<bool, Error> {
            Ok(self.0)
        }
    }

    fn store(is_marked: bool) -> Objects<IsMarked> {
        let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
        let store = ObjectStore::open(engine, StoreOptions::new(1, 1)).unwrap();
        Objects::new(store, Arc::new(IsMarked(is_marked)))
    }

    #[tokio::test]
    async fn objects_are_values_and_the_object_store_is_a_store() {
        replication::testing::check_merge(&objects());
        replication::testing::check_store(&store(false), &keys(), &objects()).await;
    }

    #[tokio::test]
    #[should_panic(expected = "get must find the hints of a key")]
    async fn a_sink_that_keeps_no_hints_fails() {
        replication::testing::check_hints(&store(false), &keys(), &objects()).await;
    }

    #[tokio::test]
    #[should_panic(expected = "get must find the hints of a key")]
    async fn a_sink_that_marks_every_key_fails() {
        replication::testing::check_hints(&store(true), &keys(), &objects()).await;
    }
}
