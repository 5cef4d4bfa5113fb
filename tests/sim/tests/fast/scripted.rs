//! Regressions whose situation is too rare for a seed. Each test sets it up step by step.

/// Checks that a scenario passes, and that it fails with a planted bug.
macro_rules! check {
    ($scenario:ident, $bug:ident) => {
        assert!(run($scenario()));
        #[cfg(feature = "planted-bugs")]
        {
            use dynamokv_sim::planted::{self, Bug};
            assert!(!planted::with(Some(Bug::$bug), || run($scenario())));
        }
    };
}

mod aborts;
mod carts;
mod copied_directories;
mod dead_ends;
mod fifty_nodes;
mod frozen_node;
mod full_replicas;
mod left_behind;
mod one_member_away;
mod repair_calls;
mod sites;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::Parts;
use dynamokv::api::{
    Failure, Get, KeyspaceSettings, Operation, Request, Response, Store, Trusted, Values, Watch,
    Write,
};
use dynamokv::coordinator::{Fence, ReplicaError, ReplicaRead};
use dynamokv::ring::{NodeId, ReadRing, WriteRings};
use dynamokv::rpc::PeerService;
use dynamokv::rpc::pb::{ChangeSettingsRequest, SetPlaceRequest, SettingChange};
use dynamokv::storage::{Batch, Family, ObjectKey, ObjectStore};
use dynamokv_sim::network::{Network, Place};
use dynamokv_sim::{EngineKind, Fault, Plan, SETTLING_MAX, World};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

/// Time in which a cluster does all that nothing blocks.
const A_WHILE: Duration = Duration::from_secs(10);

fn request_for(key: &ObjectKey, operation: impl Into<Operation>) -> Request {
    let mut request = Request::new(key.keyspace().as_str(), key.key().clone(), operation);
    request.sort = key.sort().cloned();
    request
}

/// A cluster without clients and nemesis, with three replicas of each key.
struct Cluster {
    world: Arc<World>,
}

impl Cluster {
    /// `faults` only choose the settings of the nodes.
    async fn form(nodes: usize, faults: &[Fault]) -> Self {
        Self::start(Self::plan(nodes).with(faults)).await
    }

    fn plan(nodes: usize) -> Plan {
        let mut plan = Plan::new(1, 0);
        plan.faults.clear();
        plan.nodes = nodes;
        plan.partitions = 32;
        plan.engine = EngineKind::Memory;
        plan.grace = None;
        plan
    }

    async fn start(plan: Plan) -> Self {
        let world = World::new(plan, false);
        for place in world.occupied() {
            world.start(place).unwrap();
        }
        let cluster = Self { world };
        cluster.rest().await;
        cluster
            .set(&KeyspaceSettings::name_of("app"), "create")
            .await;
        cluster
    }

    fn node(&self, place: usize) -> Arc<Parts> {
        let parts = self.world.host(place, |host| host.parts().cloned());
        parts.unwrap()
    }

    /// Returns the places in the order of their ids. The first one proposes membership changes.
    fn by_id<const NODES: usize>(&self) -> [usize; NODES] {
        let mut places = self.world.running();
        places.sort_by_key(|place| self.node(*place).id());
        places.try_into().unwrap()
    }

    /// Ends a process. Its disk keeps all writes.
    fn kill(&self, place: usize) {
        self.node(place).store().engine().sync().unwrap();
        self.world.crash(place, 0);
    }

    fn restart(&self, place: usize) {
        self.kill(place);
        self.world.start(place).unwrap();
    }

    /// Drops the messages of one direction.
    fn cut(&self, from: usize, to: usize) {
        self.world
            .network(|network| network.cut(Place::Node(from), Place::Node(to)));
    }

    fn mend(&self) {
        self.world.network(|network| network.mend());
    }

    async fn rest(&self) {
        until("the cluster is at rest", || self.world.at_rest().is_ok()).await;
    }

    async fn put(&self, place: usize, key: &ObjectKey) -> Values {
        self.try_put(place, key).await.unwrap()
    }

    async fn try_put(&self, place: usize, key: &ObjectKey) -> Result<Values, Failure> {
        self.write(place, key, Some("value".into()), Bytes::new())
            .await
    }

    async fn write(
        &self,
        place: usize,
        key: &ObjectKey,
        value: Option<Bytes>,
        context: Bytes,
    ) -> Result<Values, Failure> {
        let mut write = value.map_or_else(Write::default, Write::put);
        write.context = context;
        write.return_values = write.value.is_some();
        let service = self.node(place).service();
        service.send(&Trusted, request_for(key, write)).await
    }

    /// Returns `None` if the read fails or is degraded.
    async fn read(&self, place: usize, request: Request) -> Option<Values> {
        let service = self.node(place).service();
        let read = service.send::<Values>(&Trusted, request).await;
        read.ok().filter(|read| !read.degraded)
    }

    async fn get(&self, place: usize, key: &ObjectKey) -> Values {
        self.read(place, request_for(key, Get::default()))
            .await
            .unwrap()
    }

    async fn put_keys(&self, place: usize, keyspace: &str) -> Vec<ObjectKey> {
        let key = |number: u32| ObjectKey::new(keyspace, number.to_string()).unwrap();
        let keys: Vec<ObjectKey> = (0..100).map(key).collect();
        for key in &keys {
            self.put(place, key).await;
        }
        sleep(A_WHILE).await;
        keys
    }

    async fn create_registers(&self) -> Vec<ObjectKey> {
        let name = KeyspaceSettings::name_of("locks");
        self.set(&name, "create linearizable").await;
        sleep(A_WHILE).await;
        self.put_keys(0, "locks").await
    }

    async fn leave(&self, place: usize) {
        let node = self.node(place);
        node.service().leave(Default::default()).await.unwrap();
        timeout(SETTLING_MAX, node.ended()).await.unwrap();
        self.world.crash(place, 0);
        self.world.host(place, |host| host.vacate());
    }

    fn fence(&self, place: usize) -> Fence {
        self.node(place).view().fence
    }

    /// Reads the copy of one replica, as a coordinator with this fence does.
    async fn read_copy(
        &self,
        place: usize,
        key: &ObjectKey,
        fence: Fence,
    ) -> Result<(), ReplicaError> {
        let read = ReplicaRead {
            fence,
            key: key.clone(),
            as_fallback: false,
            known: None,
        };
        self.node(place)
            .service()
            .internal_get(read)
            .await
            .map(drop)
    }

    async fn set(&self, name: &str, value: &str) {
        self.set_through(0, name, value).await;
    }

    async fn set_through(&self, place: usize, name: &str, value: &str) {
        let change = SettingChange {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let request = ChangeSettingsRequest {
            changes: vec![change],
            ..Default::default()
        };
        let service = self.node(place).service();
        service.change_settings(request).await.unwrap();
    }

    /// Asks for a membership change that moves data to this node.
    async fn raise_weight(&self, place: usize) {
        let request = SetPlaceRequest {
            weight: Some(400),
            zone: None,
        };
        self.node(place).service().set_place(request).await.unwrap();
    }

    /// Opens a change in which `gainer` waits for `source`, until other sources take over.
    async fn stall_transfer(&self, gainer: usize, source: usize) {
        let is_streaming = || self.node(gainer).view().writes == WriteRings::Both;
        self.cut(gainer, source);
        self.raise_weight(gainer).await;
        moment_when(is_streaming).await;

        sleep(A_WHILE / 10).await;
        assert!(is_streaming());
    }

    fn record(&self, place: usize, key: &ObjectKey) -> Option<bytes::Bytes> {
        let node = self.node(place);
        let engine = node.store().engine();
        engine.get(&Family::OBJECTS, &key.encode()).unwrap()
    }

    /// Writes to the disk without the node's knowledge.
    fn plant_record(&self, place: usize, key: &ObjectKey, record: &[u8]) {
        let mut batch = Batch::new();
        batch.put(&Family::OBJECTS, key.encode(), record.to_vec());
        self.node(place).store().engine().write(batch).unwrap();
    }

    fn plant_meta(&self, place: usize, entry: &str, value: &[u8]) {
        let mut batch = Batch::new();
        ObjectStore::stage_meta(&mut batch, entry, value);
        self.node(place).store().write(batch).unwrap();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.world.end();
    }
}

fn run(scenario: impl Future<Output = bool>) -> bool {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true);
    runtime.build().unwrap().block_on(scenario)
}

/// Completes within a millisecond after the condition begins to hold.
async fn moment_when(holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(SETTLING_MAX, waiting).await.unwrap();
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + SETTLING_MAX;
    while !holds() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        sleep(Duration::from_millis(50)).await;
    }
}

fn key_where(holds: impl Fn(&ObjectKey) -> bool) -> ObjectKey {
    let mut keys = (0..1_000).map(|number| ObjectKey::new("app", number.to_string()).unwrap());
    keys.find(holds).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_saved_peer_that_is_in_no_ring_does_not_count_as_live() {
    let cluster = Cluster::form(3, &[]).await;
    let member = cluster.node(1).id();
    let removed = NodeId(9);

    let peers = format!("{member} n1:7000\n{removed} n9:7000");
    cluster.plant_meta(0, "cluster/peers", peers.as_bytes());
    cluster.restart(0);

    let view = cluster.node(0).view();
    assert!(view.live.contains(&member));
    assert!(!view.live.contains(&removed));
}

#[tokio::test(start_paused = true)]
async fn a_new_owner_returns_no_values_before_its_transfer_has_ended() {
    let cluster = Cluster::form(5, &[]).await;
    cluster.stall_transfer(0, 1).await;

    let view = cluster.node(0).view();
    let gained = key_where(|key| !view.current.owners(key.token()).contains(&view.me));
    let reply = cluster.put(0, &gained).await;

    assert_eq!(reply.coordinator, view.me);
    assert!(reply.values.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_proposer_that_streams_from_a_dead_node_lets_another_one_replace_it() {
    let cluster = Cluster::form(5, &[]).await;
    let [proposer, source, seed, _, _] = cluster.by_id();
    cluster.stall_transfer(proposer, source).await;

    let world = &cluster.world;
    let dead = cluster.node(source).id();
    let seeds = vec![world.host(seed, |host| host.address().to_owned())];
    cluster.kill(source);
    cluster.mend();
    world.host(source, |host| host.replace_disk(seeds, Some(dead)));
    world.start(source).unwrap();

    cluster.rest().await;
    assert!(!cluster.node(proposer).view().has_member(dead));
}

/// A node that still expected its earlier ticket there would take its disk for an old copy.
#[tokio::test(start_paused = true)]
async fn a_restart_ticket_may_be_replaced_without_an_answer() {
    let cluster = Cluster::form(3, &[]).await;
    let world = &cluster.world;
    let keeper = cluster.node(1);
    let entry = format!("restart-ticket/{}", cluster.node(0).id());
    let generation = cluster.node(0).store().generation();

    let earlier = [keeper.id().0, 7].map(u64::to_be_bytes);
    cluster.plant_meta(0, "cluster/restart-ticket-pending", earlier.as_flattened());
    cluster.cut(1, 0);
    cluster.cut(2, 0);
    world.stop(0);
    until("the node has stopped", || !world.running().contains(&0)).await;
    assert!(keeper.store().meta_get(&entry).unwrap().is_some());

    cluster.mend();
    world.start(0).unwrap();
    sleep(A_WHILE).await;
    let node = cluster.node(0);
    let gossiped = node.gossip().with(|gossip| gossip.local().generation);
    assert_eq!(gossiped, generation + 1);
}

#[tokio::test(start_paused = true)]
async fn cleanup_deletes_a_damaged_record_of_a_partition_that_was_given_up() {
    let cluster = Cluster::form(4, &[Fault::DamagedRecord]).await;
    let view = cluster.node(0).view();
    let unowned = key_where(|key| !view.stores(view.me, key.token()));
    cluster.put(1, &unowned).await;

    cluster.plant_record(0, &unowned, b"damaged");
    cluster.restart(0);

    assert!(cluster.record(0, &unowned).is_some());
    until("it is deleted", || cluster.record(0, &unowned).is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_record_that_a_write_has_replaced_is_completed_after_a_restart() {
    let cluster = Cluster::form(3, &[Fault::DamagedRecord]).await;
    let key = ObjectKey::new("app", "key").unwrap();
    let is_complete = || cluster.node(0).store().incomplete_keys().is_empty();
    cluster.put(0, &key).await;

    // The key stays incomplete while an owner does not answer.
    cluster.cut(0, 2);
    cluster.plant_record(0, &key, b"damaged");
    cluster.put(0, &key).await;
    cluster.restart(0);
    cluster.mend();
    assert!(!is_complete());

    cluster.rest().await;
    assert!(is_complete());
}

#[tokio::test(start_paused = true)]
async fn a_damaged_key_waits_for_no_owner_whose_transfer_may_need_it() {
    let cluster = Cluster::form(4, &[Fault::DamagedRecord]).await;
    let receiver = cluster.node(3).id();
    let source = cluster.node(0);
    let key = key_where(|key| !source.view().stores(receiver, key.token()));
    let is_complete = || source.store().incomplete_keys().is_empty();
    let hold_transfer = |network: &mut Network| {
        for owner in 0..3 {
            network.block_calls(Place::Node(3), Place::Node(owner));
        }
    };
    cluster.put(0, &key).await;

    cluster.world.network(hold_transfer);
    cluster.raise_weight(3).await;
    let has_begun = || source.view().stores(receiver, key.token());
    until("the change has begun", has_begun).await;

    cluster.cut(0, 2);
    cluster.plant_record(0, &key, b"damaged");
    cluster.put(0, &key).await;
    assert!(!is_complete());

    // The receiver fails each read of the key, even after another owner has sent it a copy.
    sleep(A_WHILE / 10).await;
    cluster.mend();
    cluster.world.network(hold_transfer);
    moment_when(|| {
        cluster.plant_record(3, &key, b"damaged");
        is_complete()
    })
    .await;
    assert!(source.view().next.is_some());
}

/// A delivery that waits for a lost message must not send what it has read before the drop.
#[tokio::test(start_paused = true)]
async fn hints_bring_no_dropped_keyspace_back() {
    let cluster = Cluster::form(3, &[]).await;
    let node = cluster.node(0);
    let key = ObjectKey::new("app", "key").unwrap();

    cluster.cut(0, 2);
    cluster.put(0, &key).await;
    until("a hint waits", || node.hints().unwrap() > 0).await;
    cluster.set(&KeyspaceSettings::name_of("app"), "drop").await;

    cluster.mend();
    cluster.rest().await;
    assert!((0..3).all(|place| cluster.record(place, &key).is_none()));
}

/// The clone took the silence of the members for their consent.
#[tokio::test(start_paused = true)]
async fn a_refused_clone_serves_nothing_until_a_member_accepts_it() {
    let cluster = Cluster::form(3, &[Fault::ClonedDisk]).await;
    let world = &cluster.world;
    let key = ObjectKey::new("app", "key").unwrap();
    let clone = 3;

    cluster.put(2, &key).await;
    let disk = world.host(2, |host| host.snapshot());
    let seed = world.host(0, |host| host.address().to_owned());
    world.host(clone, |host| host.become_clone(disk, vec![seed]));
    world.start(clone).unwrap();
    sleep(A_WHILE).await;

    for place in 0..3 {
        cluster.kill(place);
    }
    sleep(A_WHILE * 3).await;

    let mut request = request_for(&key, Get::default());
    request.quorum = Some(1);
    assert_eq!(cluster.read(clone, request.clone()).await, None);

    world.start(0).unwrap();
    world.start(1).unwrap();
    until("the clone takes over", || cluster.node(clone).is_ready()).await;
    cluster.read(clone, request).await.unwrap();
}

/// A write that began before the clear can store its own copy after the first deletion.
#[tokio::test(start_paused = true)]
async fn a_late_copy_of_a_cleared_keyspace_is_deleted_too() {
    let cluster = Cluster::form(3, &[]).await;
    let key = ObjectKey::new("app", "key").unwrap();
    let is_deleted = || cluster.record(0, &key).is_none();
    cluster.put(0, &key).await;
    let copy = cluster.record(0, &key).unwrap();

    let keyspace = KeyspaceSettings::name_of("app");
    cluster.set(&keyspace, "clear").await;
    until("the first deletion", is_deleted).await;

    cluster.plant_record(0, &key, &copy);
    until("the second deletion", is_deleted).await;
}

/// The emptied node is no owner, so it is never refilled. It must still say that it has no copy.
#[tokio::test(start_paused = true)]
async fn a_watch_goes_on_after_a_fallback_has_lost_the_only_copy() {
    const FALLBACK: usize = 3;
    let cluster = Cluster::form(4, &[]).await;
    let view = cluster.node(FALLBACK).view();
    let key = key_where(|key| !view.stores(view.me, key.token()));
    let watch = async |place: usize, token: bytes::Bytes| {
        let mut watch = Watch::new(Get::default(), token);
        watch.wait = Duration::ZERO;
        let mut request = Request::new("app", key.key().clone(), watch);
        request.quorum = Some(1);
        let service = cluster.node(place).service();
        match service.send(&Trusted, request).await {
            Ok(Response::Watched(watched)) => *watched,
            other => panic!("{other:?}"),
        }
    };

    // The write lacks its quorum, but the watcher sees it.
    let world = &cluster.world;
    world.network(|network| network.isolate(&[FALLBACK]));
    cluster.try_put(FALLBACK, &key).await.unwrap_err();
    assert!(cluster.record(FALLBACK, &key).is_some());
    let seen = watch(FALLBACK, bytes::Bytes::new()).await;

    cluster.kill(FALLBACK);
    world.host(FALLBACK, |host| host.empty_disk());
    world.network(|network| network.isolate(&[]));
    world.start(FALLBACK).unwrap();
    cluster.rest().await;

    let next = watch(0, seen.token).await;
    assert!(next.changed.is_some() && !next.behind, "{next:?}");
}

#[tokio::test(start_paused = true)]
async fn requests_that_time_out_after_a_cut_do_not_mark_a_node_down() {
    let cluster = Cluster::form(3, &[]).await;
    let key = |number: u32| ObjectKey::new("app", number.to_string()).unwrap();
    let keys: Vec<ObjectKey> = (0..8).map(key).collect();

    cluster.cut(0, 1);
    join_all(keys.iter().map(|key| cluster.put(0, key))).await;
    cluster.mend();

    let node = cluster.node(0);
    let misses_a_node = moment_when(|| node.view().live.len() < 3);
    assert!(timeout(A_WHILE, misses_a_node).await.is_err());
}

/// The checkers took R = W = 2 for overlapping quorums until the change to N = 4 had finished.
#[tokio::test(start_paused = true)]
async fn the_checkers_know_a_greater_n_as_soon_as_reads_use_it() {
    let cluster = Cluster::form(4, &[]).await;
    let views = || (0..4).map(|place| cluster.node(place).view());

    let measured = async {
        moment_when(|| views().any(|view| view.reads == ReadRing::Next)).await;
        assert!(views().all(|view| view.current.replication_factor() == 3));
        cluster.world.measure_nodes();
    };
    tokio::join!(biased; cluster.set("replicas", "4"), measured);

    assert_eq!(cluster.world.counts()["most copies of a key"], 4);
}
