//! A whole store over a transport that only carries bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dynamokv_handoff::coordinator::{self, Bytes, ErrorKind};
use dynamokv_handoff::gossip::{self, Gossip, GossipHandle, LocalNode, Status};
use dynamokv_handoff::store::{
    ByteTransport, Config, Departure, Error, OverBytes, Responder, Store, Versions,
};
use dynamokv_handoff::{NodeId, repair};
use dynamokv_storage::{
    DEFAULT_KEYSPACE, Engine, Family, FaultEngine, MemoryEngine, ObjectKey, ObjectStore,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

const MINUTE: Duration = Duration::from_secs(60);
const KEYS: u32 = 30;

type Set = BTreeSet<u32>;
type Node = Store<OverBytes<Network>>;

#[derive(Clone, Default)]
struct Network(Arc<Mutex<BTreeMap<String, Responder<Network>>>>);

impl ByteTransport for Network {
    async fn call(&self, address: &str, request: Bytes) -> io::Result<Bytes> {
        sleep(Duration::from_millis(1)).await;
        let node = self.0.lock().get(address).cloned();
        Ok(node
            .ok_or(io::ErrorKind::ConnectionRefused)?
            .answer(&request)
            .await)
    }
}

impl Network {
    fn start(&self, config: Config, engine: Arc<dyn Engine>) -> Result<Node, Error> {
        let address = config.address.clone();
        let node = Store::start(config, engine, |gossip| {
            OverBytes::new(gossip, self.clone())
        })?;
        self.0.lock().insert(address, node.responder());
        tokio::spawn(sync_in_time(Arc::downgrade(
            node.coordinator().replica().store(),
        )));
        Ok(node)
    }
}

/// The paused clock does not wait for the thread that syncs, so on a busy machine a sync would seem
/// to take seconds.
async fn sync_in_time(store: Weak<ObjectStore>) {
    while store.upgrade().map(|it| it.run_pending_syncs()).is_some() {
        sleep(Duration::from_millis(10)).await;
    }
}

fn config(name: &str) -> Config {
    let mut config = Config::new("test", name, vec!["a".to_owned(), "b".to_owned()]);
    config.bootstrap = name == "a";
    config
}

fn memory() -> Arc<dyn Engine> {
    Arc::new(MemoryEngine::new(Family::CLUSTER))
}

#[derive(Default)]
struct Cluster {
    network: Network,
    disks: BTreeMap<&'static str, FaultEngine>,
    nodes: BTreeMap<&'static str, Node>,
    acknowledged: BTreeMap<String, Set>,
    writes: u32,
}

impl Cluster {
    async fn of(names: &[&'static str]) -> Self {
        let mut cluster = Self::default();
        names.iter().for_each(|name| cluster.start(name, None));
        cluster.settle().await;
        cluster
    }

    fn start(&mut self, name: &'static str, replaces: Option<NodeId>) {
        let disk = self
            .disks
            .entry(name)
            .or_insert_with(|| FaultEngine::new(Family::CLUSTER));
        let mut config = config(name);
        config.replaces = replaces;

        let node = self.network.start(config, Arc::new(disk.clone())).unwrap();
        self.nodes.insert(name, node);
    }

    /// Cuts the power of a node.
    fn kill(&mut self, name: &'static str) -> NodeId {
        self.network.0.lock().remove(name);
        self.disks.insert(name, self.disks[name].crash());
        self.nodes.remove(name).unwrap().view().me
    }

    /// Adds a number to half of the keys. The others reach a new owner only if they are moved
    /// there.
    async fn write(&mut self, through: &str) {
        let keys = if self.writes == 0 { KEYS } else { KEYS / 2 };
        for key in (0..keys).map(|key| key.to_string()) {
            self.writes += 1;
            let add = |set: &mut Set| set.extend([self.writes]);
            self.nodes[through].update(&key, add).await.unwrap();
            self.acknowledged
                .entry(key)
                .or_default()
                .insert(self.writes);
        }
    }

    /// Waits until the running nodes are the members, and each has exactly what it owns.
    async fn settle(&self) {
        let is_settled = |node: &Node| {
            let members = node.members();
            let are_up = members
                .iter()
                .all(|it| it.is_live && it.status == Status::Up);
            let has = |(key, set): (&String, &Set)| {
                let key = ObjectKey::new(DEFAULT_KEYSPACE, key.clone()).unwrap();
                let state = node.coordinator().replica().store().get(&key).unwrap();
                let found: Option<Set> = Versions::of(&state.unwrap_or_default()).merged().unwrap();
                found.as_ref()
                    == node
                        .view()
                        .stores(node.view().me, key.token())
                        .then_some(set)
            };

            // A node lists a new member at once, but routes to it only after it has saved the ring.
            let routes_to_all = members.iter().all(|it| node.view().current.contains(it.id));
            let are_all = members.len() == self.nodes.len();
            are_up && are_all && routes_to_all && self.acknowledged.iter().all(has)
        };

        let deadline = Instant::now() + MINUTE;
        while !self.nodes.values().all(is_settled) {
            assert!(
                Instant::now() < deadline,
                "{:#?}",
                self.nodes["b"].members()
            );
            sleep(Duration::from_millis(100)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_write_is_lost_by_a_join_a_kill_a_leave_or_a_lost_disk() {
    let mut cluster = Cluster::of(&["a", "b", "c", "d"]).await;
    cluster.write("a").await;

    cluster.start("e", None);
    cluster.write("b").await;
    cluster.settle().await;

    cluster.kill("c");
    cluster.write("d").await;
    cluster.start("c", None);
    cluster.settle().await;

    cluster.nodes["a"].leave(MINUTE).await.unwrap();
    cluster.kill("a");
    cluster.write("e").await;
    cluster.settle().await;

    // The new node has the address of the lost one, and must not answer for it.
    let lost = cluster.kill("d");
    cluster.disks.remove("d");
    cluster.start("d", Some(lost));
    cluster.write("c").await;
    cluster.settle().await;
}

#[tokio::test(start_paused = true)]
async fn a_value_is_deleted_and_one_of_another_type_is_not_overwritten() {
    let cluster = Cluster::of(&["a", "b"]).await;
    let node = &cluster.nodes["a"];
    node.write("key", Some("text".into()), Default::default())
        .await
        .unwrap();

    let updated = node.update("key", |set: &mut Set| set.clear()).await;
    assert!(matches!(updated, Err(Error::Value(_))), "{updated:?}");
    assert_eq!(node.read("key").await.unwrap().siblings, ["text"]);

    for _ in 0..2 {
        node.delete("key").await.unwrap();
        assert_eq!(cluster.nodes["b"].get::<Set>("key").await.unwrap(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_forwarded_write_keeps_its_kind_and_text() {
    let cluster = Cluster::of(&["a", "b", "c", "d"]).await;
    let node = &cluster.nodes["a"];
    let is_elsewhere = |key: &String| {
        let token = ObjectKey::new(DEFAULT_KEYSPACE, key.clone())
            .unwrap()
            .token();
        !node.view().stores(node.view().me, token)
    };
    let key = (0..).map(|key| key.to_string()).find(is_elsewhere).unwrap();

    let written = node.write(key, Some(vec![0; 5 << 20].into()), Default::default());
    let Err(Error::Request(error)) = written.await else {
        panic!("the value is too large");
    };
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(error.to_string().contains("4194304"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn wrong_settings_and_missing_seeds_are_named() {
    let network = Network::default();
    let mut odd = config("a");
    odd.partitions = 100;
    let refusal = network.start(odd, memory()).err().unwrap().to_string();
    assert!(refusal.contains("100"), "{refusal}");

    for (name, cause) in [
        ("a", "founds a cluster: b fails"),
        ("c", "a knows no cluster; b fails"),
    ] {
        let node = network.start(config(name), memory()).unwrap();
        let waiting = node.ready(MINUTE).await.unwrap_err().to_string();
        assert!(waiting.contains(cause), "{waiting}");
    }
}

#[tokio::test(start_paused = true)]
async fn data_of_another_cluster_is_refused() {
    let mut cluster = Cluster::of(&["a", "b"]).await;
    cluster.kill("b");

    let mut other = config("b");
    other.cluster = "other".to_owned();
    let started = cluster
        .network
        .start(other, Arc::new(cluster.disks["b"].clone()));
    assert!(matches!(started, Err(Error::OtherCluster(name)) if name == "test"));
}

#[tokio::test(start_paused = true)]
async fn a_replacement_neither_founds_a_cluster_nor_waits_for_a_live_member_to_restart() {
    let mut cluster = Cluster::of(&["a", "b", "c"]).await;
    cluster.start("d", Some(cluster.nodes["c"].view().me));
    let ready = cluster.nodes["d"].ready(MINUTE).await;
    assert!(
        matches!(ready, Err(Error::Departed(Departure::Refused))),
        "{ready:?}"
    );

    cluster.kill("c");
    sleep(MINUTE).await;
    cluster.start("c", None);
    cluster.kill("d");
    cluster.settle().await;

    let mut founder = config("a");
    founder.seeds.clear();
    founder.replaces = Some(NodeId(1));
    let node = Network::default().start(founder, memory()).unwrap();
    let waiting = node.ready(MINUTE).await.unwrap_err().to_string();
    assert!(waiting.contains("has no seed"), "{waiting}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_be_called_is_admitted_only_once_it_can() {
    let mut cluster = Cluster::of(&["a", "b", "c"]).await;
    cluster.start("d", None);
    let responder = cluster.network.0.lock().remove("d").unwrap();

    let waiting = cluster.nodes["d"]
        .ready(MINUTE)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        waiting.contains("must be able to call it at d"),
        "{waiting}"
    );

    cluster.network.0.lock().insert("d".to_owned(), responder);
    cluster.settle().await;
}

#[tokio::test(start_paused = true)]
async fn a_change_names_the_node_whose_disk_is_full() {
    let mut cluster = Cluster::of(&["a", "b", "c", "d"]).await;
    cluster.write("a").await;
    cluster.disks["c"].set_full(true);

    let waiting = cluster.nodes["a"]
        .leave(MINUTE)
        .await
        .unwrap_err()
        .to_string();
    assert!(waiting.contains(" at c; if that lasts"), "{waiting}");
    let waiting = cluster.nodes["c"]
        .leave(MINUTE)
        .await
        .unwrap_err()
        .to_string();
    assert!(waiting.contains("full"), "{waiting}");
}

#[tokio::test(start_paused = true)]
async fn the_transport_conforms() {
    let network = Network::default();
    let mut alone = config("a");
    alone.seeds.clear();
    alone.replicas = 1;
    let node = network.start(alone, memory()).unwrap();
    node.ready(MINUTE).await.unwrap();

    let transport = node.coordinator().transport();
    let replica = node.coordinator().replica();
    coordinator::testing::check_transport(transport.clone(), replica, NodeId(0)).await;
    repair::testing::check_transport(&**transport, node.repair(), NodeId(0)).await;

    let response = node.responder().answer(b"nonsense").await;
    assert!(String::from_utf8_lossy(&response).contains("unreadable request"));
}

#[tokio::test(start_paused = true)]
async fn a_write_is_refused_if_all_owners_are_full() {
    let cluster = Cluster::of(&["a", "b", "c", "d", "e"]).await;
    let key = ObjectKey::new(DEFAULT_KEYSPACE, "cart").unwrap();
    let view = cluster.nodes["a"].view();
    let is_owner = |node: &Node| view.current.owners(key.token()).contains(&node.view().me);
    for (name, node) in &cluster.nodes {
        cluster.disks[name].set_full(is_owner(node));
    }

    // The other two nodes would make a quorum of fallbacks, which no read asks.
    let other = cluster.nodes.values().find(|node| !is_owner(node)).unwrap();
    let written = other.write("cart", Some("milk".into()), Default::default());
    let error = written.await.unwrap_err().to_string();
    assert!(error.contains("full"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_gossip_of_the_transport_conforms() {
    let network = Network::default();
    let node = network.start(config("b"), memory()).unwrap();
    let first = (
        node.gossip().clone(),
        node.coordinator().transport().clone(),
    );
    // The suite runs the gossip, and the responder goes on answering.
    drop(node);

    let local = LocalNode::new(NodeId(1), 1, "c");
    let now = Instant::now().into_std();
    let second = Gossip::new(gossip::Config::new("test"), local, vec!["b".into()], 1, now);
    let second = GossipHandle::new(second.unwrap());
    let transport = Arc::new(OverBytes::new(second.clone(), network));
    gossip::testing::check_transport([first, (second, transport)]).await;
}
