//! Members of a cluster on an engine that fails on request.

use std::sync::Arc;

use dynamokv::rpc::pb::QuorumMode;
use dynamokv::storage::{Engine, Failing, Family, FaultEngine, FaultPoint, ObjectKey};
use futures_util::FutureExt;

use dynamokv_testkit::{TestNode, bodies, cluster, config, eventually, settle};

/// Starts two members, and a third on a disk that can fail.
async fn cluster_on(disk: &FaultEngine) -> Vec<TestNode> {
    let mut nodes = cluster(2).await;
    let mut third = config("n3");
    // Not the lowest id: that node proposes changes, and none would be opened.
    third.id = Some("ffffffffffffffff".to_owned());
    third.seeds = vec![nodes[0].address().to_owned()];
    nodes.push(
        TestNode::try_start(third, Arc::new(disk.clone()))
            .await
            .unwrap(),
    );
    settle(&nodes, 3).await;
    nodes
}

async fn warnings(node: &TestNode) -> String {
    node.client().status().await.warnings.join("; ")
}

#[tokio::test(start_paused = true)]
async fn a_member_with_a_full_disk_serves_reads_passes_writes_on_and_recovers() {
    let disk = FaultEngine::new(Family::CLUSTER);
    let nodes = cluster_on(&disk).await;
    let client = nodes[2].client();
    client.put("before", "v", b"").await.unwrap();
    disk.set_full(true);
    let passed_on = client.put("during", "v", b"").await.unwrap();
    assert_ne!(passed_on.coordinator, nodes[2].id());
    assert_eq!(client.values("before").await, ["v"]);
    assert!(warnings(&nodes[2]).await.contains("disk is full"));
    // The others have room, and W of them are enough.
    nodes[0].client().put("elsewhere", "v", b"").await.unwrap();
    assert_eq!(client.values("elsewhere").await, ["v"]);
    assert_eq!(client.values("during").await, ["v"]);
    disk.set_full(false);
    let own = client.put("after", "v", b"").await.unwrap();
    assert_eq!(own.coordinator, nodes[2].id());
    assert!(!warnings(&nodes[2]).await.contains("disk is full"));
}

#[tokio::test(start_paused = true)]
async fn a_member_with_a_full_disk_blocks_a_change_but_keeps_running() {
    let disk = FaultEngine::new(Family::CLUSTER);
    let mut nodes = cluster_on(&disk).await;
    nodes[2].client().put("k", "v", b"").await.unwrap();
    disk.set_full(true);
    let mut fourth = config("n4");
    fourth.seeds = vec![nodes[0].address().to_owned()];
    nodes.push(TestNode::start(fourth).await);
    let blocked = nodes[2].id();
    eventually("the change waits for the full one", async || {
        let open = nodes[0].client().ring(None).await.open;
        open.is_some_and(|open| open.blocked_by.contains(&blocked))
    })
    .await;
    assert!(nodes[2].running().ended().now_or_never().is_none());
    assert_eq!(nodes[2].client().values("k").await, ["v"]);
    disk.set_full(false);
    settle(&nodes, 4).await;
}

#[tokio::test(start_paused = true)]
async fn a_sync_on_a_full_disk_leaves_a_write_unknown_and_the_node_running() {
    let disk = FaultEngine::new(Family::CLUSTER);
    let nodes = cluster_on(&disk).await;
    let client = nodes[2].client();
    client.put("k", "before", b"").await.unwrap();
    disk.fail(FaultPoint::SyncWithoutSpace, Failing::Always);
    disk.set_full(true);
    // Any write makes the node sync, such as a copy of one that the others acknowledge.
    eventually("the disk is found full", async || {
        nodes[0].client().put("other", "v", b"").await.unwrap();
        warnings(&nodes[2]).await.contains("disk is full")
    })
    .await;
    let passed_on = client.put("during", "v", b"").await.unwrap();
    assert_ne!(passed_on.coordinator, nodes[2].id());
    assert_eq!(client.values("k").await, ["before"]);
    disk.fail(FaultPoint::SyncWithoutSpace, Failing::Never);
    disk.set_full(false);
    eventually("it takes writes again", async || {
        let put = client.put("after", "v", b"").await;
        put.is_ok_and(|put| put.coordinator == nodes[2].id())
    })
    .await;
    assert!(nodes[2].running().ended().now_or_never().is_none());
}

/// Returns the values of a key that all three owners agree on, once all of them answer.
async fn of_all_owners(node: &TestNode, key: &str) -> Vec<String> {
    let mut found = Vec::new();
    eventually("all owners answer", async || {
        let read = node.client().read(key, 3, QuorumMode::Sloppy).await;
        read.map(|values| found = values).is_ok()
    })
    .await;
    found
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lacks_synced_writes_reports_it_until_it_is_refilled() {
    let disk = FaultEngine::new(Family::CLUSTER);
    let mut nodes = cluster_on(&disk).await;
    nodes[0].client().put("k", "v", b"").await.unwrap();
    assert_eq!(of_all_owners(&nodes[0], "k").await, ["v"]);
    nodes[2].kill().await;
    nodes[2].replace_disk(Arc::new(disk.crash_losing_synced()));
    nodes[2].config.exchange_interval_ms = 1_000;
    nodes[2].restart().await.unwrap();
    assert!(warnings(&nodes[2]).await.contains("synced writes"));
    assert_eq!(of_all_owners(&nodes[0], "k").await, ["v"]);
    eventually("nothing is missing any more", async || {
        !warnings(&nodes[2]).await.contains("synced writes")
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_record_is_read_from_other_owners_and_repaired() {
    let disk = FaultEngine::new(Family::CLUSTER);
    let mut nodes = cluster_on(&disk).await;
    nodes[0].client().put("k", "v", b"").await.unwrap();
    assert_eq!(of_all_owners(&nodes[0], "k").await, ["v"]);
    nodes[2].kill().await;
    let disk = disk.kill();
    let key = ObjectKey::new("default", "k").unwrap().encode();
    disk.damage(&Family::OBJECTS, key.clone());
    nodes[2].replace_disk(Arc::new(disk.clone()));
    nodes[2].config.exchange_interval_ms = 1_000;
    nodes[2].restart().await.unwrap();
    assert!(disk.get(&Family::OBJECTS, &key).is_err());
    eventually("the others answer", async || {
        let read = nodes[2].client().get("k").await;
        read.is_ok_and(|read| bodies(&read.values) == ["v"])
    })
    .await;
    assert_eq!(of_all_owners(&nodes[0], "k").await, ["v"]);
    assert!(disk.get(&Family::OBJECTS, &key).unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_member_stops_when_its_engine_fails_and_can_be_restarted() {
    let disk = FaultEngine::new(Family::CLUSTER);
    let mut nodes = cluster_on(&disk).await;
    assert!(nodes[2].running().ended().now_or_never().is_none());
    disk.give_up();
    let reason = nodes[2].ended().await;
    assert!(matches!(*reason, dynamokv::Error::Storage(_)), "{reason}");
    nodes[2].kill().await;
    nodes[2].replace_disk(Arc::new(disk.kill()));
    nodes[2].restart().await.unwrap();
    eventually("it serves", async || nodes[2].running().parts().is_ready()).await;
    nodes[2].client().put("k", "v", b"").await.unwrap();
    assert_eq!(of_all_owners(&nodes[2], "k").await, ["v"]);
}
