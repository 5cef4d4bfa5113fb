//! `Peers` passes the suites of transports, with a real replica behind the server, and no gossip.

use std::collections::BTreeSet;
use std::sync::Arc;

use dynamokv_coordinator::{Coordinator, Fence, HintSink, Membership, Replica, View, testing};
use dynamokv_handoff::repair::{self, Hints, Host, Repair, Trees};
use dynamokv_ring::{Member, NodeId, PartitionRing};
use dynamokv_rpc::{
    AddressBook, BoxFuture, Peers, PeersConfig, ReplicaService, RunningServer, ServerBuilder,
};
use dynamokv_storage::{Batch, Error, Family, MemoryEngine, ObjectKey, ObjectStore, StoreOptions};
use dynamokv_testkit::Pipes;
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
pub(crate) struct KeptHints(Mutex<BTreeSet<ObjectKey>>);

impl HintSink for KeptHints {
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
    testing::check_transport(Arc::new(peers), &replica, NodeId(NODE.0 + 1)).await;
}

struct Fixed(String);

impl AddressBook for Fixed {
    fn address_of(&self, node: NodeId) -> Option<String> {
        (node == NODE).then(|| self.0.clone())
    }
}

impl Host for Alone {
    fn changed(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    fn removals(&self) -> BTreeSet<NodeId> {
        BTreeSet::new()
    }
}

#[tokio::test]
async fn peers_carry_the_repair_of_fixed_members() {
    let pipes = Pipes::default();
    let book = Arc::new(Fixed("node:1".to_owned()));
    let peers = Arc::new(Peers::over(book, PeersConfig::default(), pipes.clone()));

    let ring = Arc::new(PartitionRing::new(1, 1, [Member::new(NODE)]).unwrap());
    let members = Arc::new(Alone(Arc::new(View::fixed(NODE, ring))));
    let trees = Trees::default();
    let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
    let store =
        ObjectStore::open_observed(engine, StoreOptions::new(NODE.0, 1), trees.clone()).unwrap();
    let hints = Arc::new(Hints::open(store.clone(), Default::default()).unwrap());
    let replica = Arc::new(Replica::new(store, members.clone(), hints));
    let clock = Arc::new(|| 1);
    let coordinator = Coordinator::new(
        Default::default(),
        members.clone(),
        peers.clone(),
        replica,
        clock,
    );
    let repair = Repair::new(Default::default(), coordinator.clone(), trees, members).unwrap();

    let service = ReplicaService::new(coordinator).with_repair(repair.clone());
    let server = ServerBuilder::new(Default::default()).peer(Arc::new(service));
    let _server = RunningServer::spawn(server, pipes.bind("node:1").unwrap(), async {});
    repair::testing::check_transport(&*peers, &repair, NodeId(NODE.0 + 1)).await;
}

#[tokio::test]
async fn the_pipes_of_the_test_kit_conform() {
    let pipes = Pipes::default();
    let listener = pipes.bind("node:1").unwrap();
    dynamokv_rpc::testing::check_network(pipes, listener, "node:1")
        .await
        .unwrap();
}
