//! Nodes whose own data has filled their disks take writes again when it expires or is deleted.

use std::sync::{Arc, Weak};
use std::time::Duration;

use dynamokv::api::crdt::{Action, Crdt, Elements, Expiry, Kind};
use dynamokv::api::{Request, Store, Trusted};
use dynamokv::rpc::operator::cancel_call;
use dynamokv::rpc::pb::PutRequest;
use dynamokv::rpc::pb::cancel_request::Scope;
use dynamokv::storage::engine::log::Upkeep;
use dynamokv::storage::testing::SimDisk;
use dynamokv::storage::{Family, LogEngine, LogOptions};
use dynamokv_client::Client;
use dynamokv_testkit::{
    TestNode, by_tier, cluster_with, config, eventually, gossip_slowly, network, set_keyspace,
    settle,
};
use futures_util::stream::{self, StreamExt};
use tonic::Code;

use crate::virtual_time::survival::survival;

const RESERVE_BYTES: u64 = 512 << 10;
const KEYSPACE: &str = "data";
/// The number and size of values that fill the reserve several times.
const LARGE: (usize, usize) = (200, 8 << 10);

struct World {
    nodes: Vec<TestNode>,
    disks: Vec<SimDisk>,
    /// The keys that were written.
    keys: Vec<String>,
}

/// Compacts on the clock of the nodes. The engine's own thread keeps real time, so on a busy
/// machine dead data would fill the reserve, or a full disk would get room at any moment.
async fn run_upkeep(engine: Weak<LogEngine>) {
    while let Some(engine) = engine.upgrade() {
        let has_more = engine.run_upkeep().unwrap_or(false);
        tokio::time::sleep(Duration::from_millis(if has_more { 2 } else { 100 })).await;
    }
}

impl World {
    /// Starts a cluster, and writes values.
    async fn filled(
        size: usize,
        settings: &str,
        (values, bytes): (usize, usize),
        reserve_bytes: u64,
    ) -> Self {
        let disks: Vec<SimDisk> = (0..size).map(|seed| SimDisk::new(seed as u64)).collect();
        let nodes = cluster_with(size, |number, config| {
            gossip_slowly(config);
            config.replicas = size.min(3);
            if bytes == 1 {
                config.hint_age_max_s = 1;
                config.tombstone_grace_s = 2;
                config.tombstone_interval_ms = 50;
            }
            let options = LogOptions {
                segment_bytes_max: 16 << 10,
                free_space_bytes_min: reserve_bytes,
                upkeep: Upkeep::Manual,
                buffers_writes: true,
            };
            let disk = Arc::new(disks[number - 1].clone());
            let engine = Arc::new(LogEngine::open_on(disk, Family::CLUSTER, &options).unwrap());
            tokio::spawn(run_upkeep(Arc::downgrade(&engine)));
            engine
        })
        .await;
        set_keyspace(&nodes, KEYSPACE, settings).await;
        let keys = (0..values).map(|n| format!("key {n}")).collect();
        let world = Self { nodes, disks, keys };
        let client = world.client().await;
        let put = async |key: &String| client.put(key.clone(), vec![7; bytes]).await.is_ok();
        world.for_all_keys("a value is written", put).await;
        world
    }

    /// Starts a cluster, writes values, and then takes the room for further ones away.
    async fn full(size: usize, settings: &str) -> Self {
        let world = Self::filled(size, settings, LARGE, RESERVE_BYTES).await;
        world.take_room(RESERVE_BYTES).await;
        world
    }

    async fn take_room(&self, reserve_bytes: u64) {
        for (node, disk) in self.nodes.iter().zip(&self.disks) {
            disk.set_free_space(disk.used() + reserve_bytes * 9 / 16);
            let status = node.client().status().await;
            let mut problems = status.problems.iter();
            assert!(problems.any(|problem| problem.kind == "disk-full"));
            assert!(status.ready, "deletes must reach the node");
        }
        assert_eq!(self.write().await, Err(Code::ResourceExhausted));
    }

    async fn client(&self) -> Client {
        let addresses = self.nodes.iter().map(TestNode::address);
        let client = network::connect(addresses.collect::<Vec<_>>()).await;
        client.unwrap().in_keyspace(KEYSPACE)
    }

    async fn write(&self) -> Result<(), Code> {
        let request = PutRequest {
            key: "new".into(),
            ..PutRequest::default()
        };
        let written = self.nodes[0].client().put_request(request).await;
        written.map(drop).map_err(|status| status.code())
    }

    /// Repeats a request for each key until it succeeds.
    async fn for_all_keys(&self, what: &str, request: impl AsyncFn(&String) -> bool) {
        let all = self.keys.iter();
        let all = all.map(|key| eventually(what, async || request(key).await));
        stream::iter(all).buffer_unordered(16).count().await;
    }

    async fn delete_all(&self) {
        let client = self.client().await;
        let delete = async |key: &String| client.delete(key.clone()).await.is_ok();
        self.for_all_keys("a key is deleted", delete).await;
    }

    /// Starts three nodes and a joiner. The last member is full, and has missed linearizable writes.
    async fn joining_beside_a_full_member() -> Self {
        // A catch-up writes its promises in one burst, which can exceed a small reserve.
        let reserve_bytes = LogOptions::default().free_space_bytes_min;
        let values = (by_tier(50, LARGE.0), LARGE.1);
        let mut world = Self::filled(3, "linearizable", values, reserve_bytes).await;
        let full = &world.disks[2];
        full.set_free_space(full.used() + reserve_bytes * 9 / 16);

        // An engine that last found free space would not look again before 64 KiB of writes.
        let engine = world.nodes[2].parts().store().engine();
        engine.check_free_space().unwrap_err();

        let client = world.client().await;
        let put = async |key: &String| client.put(format!("new {key}"), "tea").await.is_ok();
        world.for_all_keys("a majority takes a write", put).await;

        let mut joiner = config("n4");
        gossip_slowly(&mut joiner);
        joiner.seeds = vec![world.nodes[0].address().to_owned()];
        world.nodes.push(TestNode::start(joiner).await);
        world
    }

    async fn recovers(&self) {
        for node in &self.nodes {
            eventually("the disk has room again", async || {
                !node.client().has_problem("disk-full").await
            })
            .await;
        }
        eventually("writes go on", async || self.write().await.is_ok()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn expiry_empties_a_full_disk() {
    let mut world = World::full(1, "ttl-s=120").await;
    let node = &mut world.nodes[0];
    node.stop().await;
    // After a stop of over three minutes, deletion would wait for the clock to be trusted.
    node.ahead = Duration::from_secs(125);
    node.restart().await.unwrap();
    world.recovers().await;
}

#[tokio::test(start_paused = true)]
async fn the_forecast_names_full_nodes() {
    let mut world = World::full(3, "strict").await;
    world.nodes[2].stop().await;

    eventually("the forecast names them", async || {
        let node = world.nodes[0].parts();
        let summary = survival(node, None).await.summary;
        let now = summary.first().map(|paragraph| paragraph.lines.join("|"));
        now.is_some_and(|lines| lines.ends_with(" are full") && !lines.contains("commands go on"))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn deletes_empty_the_full_disks_of_all_replicas() {
    let world = World::full(3, "strict").await;
    world.delete_all().await;
    world.recovers().await;
}

#[tokio::test(start_paused = true)]
async fn deletes_of_linearizable_keys_empty_the_full_disks_of_all_replicas() {
    let world = World::full(3, "linearizable").await;
    world.delete_all().await;
    world.recovers().await;
}

#[tokio::test(start_paused = true)]
async fn a_drop_empties_a_full_disk_after_tombstones_have_taken_their_share_of_the_reserve() {
    let world = World::full(1, "strict").await;
    let disk = &world.disks[0];
    let client = world.nodes[0].client();
    disk.set_free_space(u64::MAX);
    let small = client.put("small", "v", b"").await.unwrap();
    disk.set_free_space(disk.used() + RESERVE_BYTES * 12 / 32);
    assert!(!client.status().await.problems.is_empty());
    let refused = client.delete("small", &small.context).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    client.order_keyspace(KEYSPACE, Some("drop")).await.unwrap();
    world.recovers().await;
}

#[tokio::test(start_paused = true)]
async fn deletes_of_values_that_are_smaller_than_their_tombstones_empty_a_full_disk() {
    // Their tombstones fill the reserve several times.
    let (values, reserve_bytes) = by_tier((2_000, RESERVE_BYTES / 4), (8_000, RESERVE_BYTES));
    let world = World::filled(1, "strict", (values, 1), reserve_bytes).await;
    world.take_room(reserve_bytes).await;
    world.delete_all().await;
    world.recovers().await;
}

#[tokio::test(start_paused = true)]
async fn a_full_replica_gets_the_deletes_that_it_has_missed_among_writes_that_it_refuses() {
    let mut world = World::full(3, "strict").await;
    world.disks[0].set_free_space(u64::MAX);
    world.disks[1].set_free_space(u64::MAX);
    let client = world.client().await;
    world.nodes[2].stop().await;
    let exchange = async |key: &String| {
        let put = client.put(format!("next {key}"), "v").await;
        put.is_ok() && client.delete(key.clone()).await.is_ok()
    };
    world.for_all_keys("a key is exchanged", exchange).await;
    world.nodes[2].restart().await.unwrap();
    world.recovers().await;
}

#[tokio::test(start_paused = true)]
async fn a_full_node_passes_writes_on_to_owners_with_room() {
    let world = World::full(3, "strict").await;
    world.disks[1].set_free_space(u64::MAX);
    world.disks[2].set_free_space(u64::MAX);
    assert_eq!(world.write().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_linearizable_write_is_refused_like_any_other() {
    let world = World::full(3, "linearizable").await;
    let request = PutRequest {
        keyspace: KEYSPACE.into(),
        key: "new".into(),
        ..PutRequest::default()
    };
    let refused = world.nodes[0].client().put_request(request).await;
    assert_eq!(refused.unwrap_err().code(), Code::ResourceExhausted);
}

#[tokio::test(start_paused = true)]
async fn a_full_member_that_receives_no_data_does_not_block_a_join() {
    let world = World::joining_beside_a_full_member().await;
    settle(&world.nodes, 4).await;

    let client = world.client().await;
    let is_kept = async |key: &String| {
        let read = client.get(format!("new {key}")).await;
        read.is_ok_and(|read| read.values.len() == 1)
    };
    world.for_all_keys("a write is kept", is_kept).await;

    eventually("no transfer is reported", async || {
        !world.nodes[2].client().has_problem("transfers").await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_cancel_empties_the_disks_that_a_leave_has_filled() {
    // A transfer writes whole pages, and the last one can exceed a small reserve.
    let reserve_bytes = LogOptions::default().free_space_bytes_min;

    for settings in by_tier(&["strict"][..], &["strict", "linearizable"]) {
        let world = World::filled(
            4,
            settings,
            by_tier((75, 64 << 10), (600, 8 << 10)),
            reserve_bytes,
        )
        .await;
        let free_space_of = |disk: &SimDisk| disk.used() + reserve_bytes + (256 << 10);
        let rooms = Vec::from_iter(world.disks.iter().map(free_space_of));
        for (disk, room) in world.disks.iter().zip(&rooms) {
            disk.set_free_space(*room);
        }

        world.nodes[3].client().leave().await;
        eventually("three full disks name the way out", async || {
            let mut problems = world.nodes[3].client().status().await.problems;
            problems.retain(|of| of.kind == "change-room" && of.help.contains("dynamokv cancel"));
            problems.len() == 3
        })
        .await;

        // The leaver keeps hints of these writes, also for replicas of the next ring. The room that
        // compaction may free is taken away until they are refused.
        let leaver = world.nodes[3].client();
        for key in &world.keys[..20] {
            for ((node, disk), room) in world.nodes[..3].iter().zip(&world.disks).zip(&rooms) {
                disk.set_free_space((disk.used() + reserve_bytes * 9 / 16).min(*room));

                // An engine that last found free space would not look again before 64 KiB of writes.
                let engine = node.parts().store().engine();
                engine.check_free_space().unwrap_err();
            }
            leaver.put(key, "refused", b"").await.unwrap_err();
        }
        eventually("the hints are refused", async || {
            leaver.has_problem("hints").await
        })
        .await;
        for (disk, room) in world.disks.iter().zip(rooms) {
            disk.set_free_space(room);
        }

        let service = world.nodes[0].running().parts().service();
        service
            .control(cancel_call(Scope::All(true), false))
            .await
            .unwrap();
        world.recovers().await;
        eventually("only the small disk remains as a problem", async || {
            let problems = leaver.status().await.problems;
            problems.iter().map(|it| &it.kind).eq(["disk-low"])
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn two_full_replicas_hide_no_write_from_a_read_or_a_delete() {
    let world = World::filled(5, "value-bytes-max=999", (0, 8), RESERVE_BYTES).await;
    for disk in &world.disks[3..] {
        disk.set_free_space(disk.used() + RESERVE_BYTES * 9 / 16);
    }
    tokio::time::sleep(Duration::from_secs(10)).await;

    let service = world.nodes[0].running().parts().service();
    for number in 0..60 {
        let send = async |action| {
            let counter = Crdt::new(Kind::Counter, action);
            let request = Request::new(KEYSPACE, format!("limit {number}"), counter);
            service.send::<Elements>(&Trusted, request).await.unwrap()
        };

        for count in 1..=2 {
            let name = "".into();
            let added = send(Action::Add { name, amount: 1 }).await;
            assert_eq!(added.elements[0].number, Some(count), "{number}");
        }
        let expiry = Expiry::After(Duration::from_secs(900));
        assert_eq!(send(Action::Expire(expiry)).await.count, 1, "{number}");
        assert_eq!(send(Action::Delete { from: "".into() }).await.count, 1);
    }
}
