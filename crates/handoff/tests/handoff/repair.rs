//! Repair with a transport and a host of the test's own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{
    Bytes, Config, Coordinator, Error, Fence, Forwarded, Membership, PutReply, Replica,
    ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaState, ReplicaTransport, ReplicaWrite, View,
};
use dynamokv_handoff::HintBounds;
use dynamokv_handoff::repair::node::replace_damaged;
use dynamokv_handoff::repair::{
    self, BoxFuture, Hints, Host, Repair, Request, Response, Transport, Trees,
};
use dynamokv_ring::{Member, NodeId, PartitionRing};
use dynamokv_storage::{
    Family, FaultEngine, MemoryEngine, ObjectKey, ObjectStore, State, StoreOptions, Value,
};
use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

/// Virtual time in which repair gets as far as it can.
const A_WHILE: Duration = Duration::from_secs(5);

type Sent<T> = Result<T, ReplicaError>;

/// Carries only the calls of repair.
#[derive(Default)]
struct Network(Mutex<BTreeMap<NodeId, Arc<Repair>>>);

fn down() -> ReplicaError {
    ReplicaError::Unreachable("down".into())
}

impl Network {
    fn reach(&self, to: NodeId) -> Sent<Arc<Repair>> {
        self.0.lock().get(&to).cloned().ok_or_else(down)
    }
}

impl ReplicaTransport for Network {
    async fn write(&self, _: NodeId, _: ReplicaWrite, _: Duration) -> Sent<()> {
        Err(down())
    }

    /// Each node has a value of each key.
    async fn read(&self, _: NodeId, read: ReplicaRead, _: Duration) -> Sent<ReplicaAnswer> {
        let state = state(read.key.key().clone());
        Ok(ReplicaAnswer::Copy(ReplicaState {
            state,
            marked: false,
        }))
    }

    async fn forward(&self, _: NodeId, _: Forwarded, _: Duration) -> Sent<Result<PutReply, Error>> {
        Err(down())
    }
}

impl Transport for Network {
    fn call(
        &self,
        to: NodeId,
        fence: Fence,
        request: Request,
        _: Duration,
    ) -> BoxFuture<'_, Sent<Response>> {
        Box::pin(async move { self.reach(to)?.answer(fence, request).await })
    }
}

struct Members(watch::Sender<Arc<View>>);

impl Membership for Members {
    fn view(&self) -> Arc<View> {
        self.0.borrow().clone()
    }

    fn report(&self, _: NodeId, _: bool) {}

    async fn catch_up(&self, _: NodeId, _: Fence) {}
}

impl Host for Members {
    fn changed(&self) -> BoxFuture<'static, ()> {
        let mut views = self.0.subscribe();
        Box::pin(async move { views.changed().await.unwrap() })
    }

    fn removals(&self) -> BTreeSet<NodeId> {
        BTreeSet::new()
    }
}

/// Returns a view in which each member owns all keys.
fn view(me: NodeId, members: &[u64]) -> Arc<View> {
    let members = members.iter().map(|id| Member::new(NodeId(*id)));
    let ring = PartitionRing::new(8, 3, members).unwrap();
    Arc::new(View::fixed(me, Arc::new(ring)))
}

struct Node {
    members: Arc<Members>,
    store: Arc<ObjectStore>,
    hints: Arc<Hints>,
    trees: Trees,
}

impl Node {
    fn open(id: u64, members: &[u64]) -> Self {
        let trees = Trees::default();
        let store =
            ObjectStore::open_observed(engine(), StoreOptions::new(id, id), trees.clone()).unwrap();
        Self {
            members: Arc::new(Members(watch::Sender::new(view(NodeId(id), members)))),
            hints: Arc::new(Hints::open(store.clone(), HintBounds::default()).unwrap()),
            store,
            trees,
        }
    }

    fn start(&self, config: repair::Config, network: &Arc<Network>) -> Result<(), repair::Error> {
        let members = || self.members.clone();
        let replica = Arc::new(Replica::new(
            self.store.clone(),
            members(),
            self.hints.clone(),
        ));
        let clock = Arc::new(|| 1);
        let coordinator = Coordinator::new(
            Config::default(),
            members(),
            network.clone(),
            replica,
            clock,
        );

        let repair = Repair::new(config, coordinator, self.trees.clone(), members())?;
        network.0.lock().insert(members().view().me, repair.clone());
        tokio::spawn(repair.run());
        Ok(())
    }

    fn write(&self, name: &str) -> ObjectKey {
        let name = Bytes::from(name.to_owned());
        let key = ObjectKey::new("default", name.clone()).unwrap();
        self.store.join(&key, &state(name), |_| {}).unwrap();
        key
    }

    fn has(&self, key: &ObjectKey) -> bool {
        self.store.get(key).unwrap().is_some()
    }
}

fn state(body: Bytes) -> State {
    let dot = Dot::new(ActorId::new(9, Epoch(1)), 1);
    State::delta(dot, Value::new(HybridTime(1), body), &CausalContext::new())
}

fn engine() -> Arc<MemoryEngine> {
    Arc::new(MemoryEngine::new(Family::CLUSTER))
}

#[tokio::test(start_paused = true)]
async fn replicas_converge_in_both_directions() {
    let network = Arc::default();
    let nodes = [1, 2].map(|id| Node::open(id, &[1, 2]));
    let keys = [nodes[0].write("one"), nodes[1].write("two")];

    for node in &nodes {
        node.start(repair::Config::default(), &network).unwrap();
    }
    sleep(A_WHILE).await;

    for node in &nodes {
        assert!(keys.iter().all(|key| node.has(key)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_knows_no_members_keeps_its_data_until_it_learns_the_owners() {
    let network = Arc::default();
    let former = Node::open(1, &[]);
    let owner = Node::open(2, &[2]);
    let keys = [former.write("plain"), former.write("hinted")];
    former.hints.hold(&keys[1], NodeId(2)).unwrap();

    for node in [&former, &owner] {
        node.start(repair::Config::default(), &network).unwrap();
    }
    sleep(A_WHILE).await;
    assert_eq!(keys.each_ref().map(|key| former.has(key)), [true; 2]);

    former.members.0.send_replace(view(NodeId(1), &[2]));
    sleep(A_WHILE * 3).await;
    assert_eq!(keys.each_ref().map(|key| owner.has(key)), [true; 2]);
    assert_eq!(keys.each_ref().map(|key| former.has(key)), [false; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_node_fetches_its_hints_at_its_start_and_only_their_delivery_releases_them() {
    let network = Arc::default();
    let [holder, target] = [1, 2].map(|id| Node::open(id, &[1, 2]));
    let keys = Vec::from_iter((0..300).map(|number| holder.write(&number.to_string())));
    for key in &keys {
        holder.hints.hold(key, NodeId(2)).unwrap();
    }

    // Gossip has not told the holder that the target is back.
    let all_live = holder.members.view();
    let mut alone = View::clone(&all_live);
    alone.live = Arc::new([NodeId(1)].into());
    holder.members.0.send_replace(Arc::new(alone));

    // Anti-entropy would bring the keys too.
    let mut config = repair::Config::default();
    config.exchange_interval = A_WHILE * 1_000;
    holder.start(config.clone(), &network).unwrap();
    target.start(config, &network).unwrap();
    sleep(A_WHILE).await;
    assert!(keys.iter().all(|key| target.has(key)));
    assert!(keys.iter().all(|key| holder.hints.is_marked(key).unwrap()));

    holder.members.0.send_replace(all_live);
    sleep(A_WHILE).await;
    assert!(!keys.iter().any(|key| holder.hints.is_marked(key).unwrap()));
}

#[tokio::test]
async fn a_record_that_counts_as_mended_outlasts_a_power_loss() {
    let disk = FaultEngine::new(Family::CLUSTER);
    let mut node = Node::open(1, &[1, 2]);
    let options = StoreOptions::new(1, 1);
    node.store =
        ObjectStore::open_observed(Arc::new(disk.clone()), options, node.trees.clone()).unwrap();
    let network = Arc::default();
    node.start(repair::Config::default(), &network).unwrap();

    let keys = [ObjectKey::new("default", "lost").unwrap()];
    let repair = network.reach(NodeId(1)).unwrap();
    assert!(
        replace_damaged(&repair, &node.members.view(), &keys)
            .await
            .unwrap()
    );
    assert!(
        ObjectStore::peek(&disk.crash(), &keys[0])
            .unwrap()
            .is_some()
    );
}

#[tokio::test]
async fn a_store_without_the_trees_and_an_interval_of_zero_are_refused() {
    let network = Arc::default();
    let mut node = Node::open(1, &[1]);

    let mut config = repair::Config::default();
    config.exchange_interval = Duration::ZERO;
    let refusal = node.start(config, &network).unwrap_err().to_string();
    assert!(refusal.contains("`exchange_interval`"), "{refusal}");

    node.store = ObjectStore::open(engine(), StoreOptions::new(1, 1)).unwrap();
    let started = node.start(repair::Config::default(), &network);
    assert!(matches!(started, Err(repair::Error::NotObserved)));
}
