//! `Peers` passes the suite of transports, with a real replica behind the server.

use std::collections::BTreeSet;
use std::sync::Arc;

use dynamokv_coordinator::{Fence, HintSink, Membership, Replica, View, testing};
use dynamokv_ring::{Member, NodeId, PartitionRing};
use dynamokv_storage::{Batch, Error, Family, MemoryEngine, ObjectKey, ObjectStore, StoreOptions};
use parking_lot::Mutex;

use crate::fakes::{FakePeer, NODE};
use crate::peers::start;

pub(crate) struct Alone(Arc<View>);

impl Membership for Alone {
    fn view(&self) -> Arc<View> {
        Arc::clone(&self.0)
    }

    fn report(&self, _: NodeId, _: bool) {}

    async fn catch_up(&self, _: NodeId, _: Fence) {}
}

#[derive(Default)]
pub(crate) struct Markers(Mutex<BTreeSet<ObjectKey>>);

impl HintSink for Markers {
    fn mark(&self, _: &mut Batch, key: &ObjectKey, _: NodeId) {
        self.0.lock().insert(key.clone());
    }

    fn is_marked(&self, key: &ObjectKey) -> Result<bool, Error> {
        Ok(self.0.lock().contains(key))
    }
}

#[tokio::test]
async fn peers_conform() {
    let ring = Arc::new(PartitionRing::new(1, 1, [Member::new(NODE)]).unwrap());
    let members = Arc::new(Alone(Arc::new(View::fixed(NODE, ring))));
    let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
    let store = ObjectStore::open(engine, StoreOptions::new(NODE.0, 1)).unwrap();
    let replica = Arc::new(Replica::new(store, members, Arc::default()));
    let fake = FakePeer {
        replica: Some(Arc::clone(&replica)),
        ..FakePeer::default()
    };
    let (_, peers, _server) = start(fake).await;
    testing::check_transport(Arc::new(peers), (&replica, NodeId(NODE.0 + 1))).await;
}
