//! The data of earlier releases is migrated at the start, and their nodes are kept out.

use std::time::Duration;

use dynamokv::Error;
use dynamokv::gossip::KEY_FEATURES;
use dynamokv::rpc::pb::{CreateTokenRequest, GetRequest, PutRequest, TokensRequest};
use dynamokv::storage::ObjectStore;
use dynamokv_security::{Token, TokenRecord};
use dynamokv_testkit::{
    TestNode, bodies, eventually, grow, memory, quiet_cluster, setting_changes, settle,
    without_catalog,
};
use tokio::time::sleep;
use tonic::{Code, Status};

const NOTHING_SET: &str = "0 0000000000000000";
const WITH_TTL: &str = "5 0000000000000001\nkeyspace/carts=ttl-s=60";
const DROPPING: &str = "7 0000000000000002\nkeyspace/carts=dropped=7";
const DROPPED: &str = "8 0000000000000002\nlast-keyspace-drop=7";

/// The features that 0.1.0 and 0.1.1 announce, as far as they tell these releases apart.
const OF_0_1_0: &str = "catalog,format-9";
const OF_0_1_1: &str = "catalog,format-9,format-10";

/// Longer than any wait of a node that nothing blocks.
const A_WHILE: Duration = Duration::from_secs(30);

/// Returns three stopped members without a catalog, which have one key in `carts`.
async fn stopped_with(records: [&str; 3]) -> Vec<TestNode> {
    let mut nodes = quiet_cluster(3).await;
    set(&nodes[0], "keyspace/carts", "create").await.unwrap();
    put(&nodes[0], 3).await.unwrap();

    for (node, record) in nodes.iter_mut().zip(records) {
        node.stop().await;
        without_catalog(node.disk().as_ref(), record).unwrap();
    }
    nodes
}

async fn start(nodes: &mut [TestNode]) {
    for node in nodes {
        node.restart().await.unwrap();
    }
}

async fn put(node: &TestNode, w: u32) -> Result<(), Status> {
    let request = PutRequest {
        keyspace: "carts".to_owned(),
        key: "cart".into(),
        value: "tea".into(),
        w: Some(w),
        ..PutRequest::default()
    };
    node.client().put_request(request).await.map(drop)
}

async fn get(node: &TestNode) -> Result<Vec<String>, Status> {
    let request = GetRequest {
        keyspace: "carts".to_owned(),
        key: "cart".into(),
        ..GetRequest::default()
    };
    Ok(bodies(&node.client().get_request(request).await?.values))
}

async fn set(node: &TestNode, name: &str, value: &str) -> Result<(), Status> {
    let request = setting_changes(&[(name, Some(value))]);
    let mut admin = node.client().admin();
    admin.change_settings(request).await.map(drop)
}

async fn await_catalog(nodes: &[TestNode]) {
    for node in nodes {
        let has_it = async || node.running().parts().settled_catalog().is_some();
        eventually("the node votes in the catalog", has_it).await;
    }
}

/// Makes a running node pass for one of an earlier release, until it starts again.
fn pose_as(node: &TestNode, features: &str) {
    let gossip = node.parts().gossip();
    let posed = gossip.with(|gossip| gossip.set_kv(KEY_FEATURES, features));
    posed.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_majority_serves_but_waits_for_the_member_with_the_newest_record() {
    let newest = "6 0000000000000003\nkeyspace/carts=strict";
    let mut nodes = stopped_with([WITH_TTL, WITH_TTL, newest]).await;

    start(&mut nodes[..2]).await;
    sleep(A_WHILE).await;
    assert_eq!(get(&nodes[0]).await.unwrap(), ["tea"]);
    assert!(nodes[0].client().has_problem("migration-waits").await);
    let refused = set(&nodes[1], "keyspace/tags", "create").await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("waits for n3"), "{refused}");

    start(&mut nodes[2..]).await;
    await_catalog(&nodes).await;
    grow(&mut nodes, 4).await;
    for node in &nodes {
        node.client().await_keyspace("carts", Some("strict")).await;
        assert!(!node.client().has_problem("migration-waits").await);
    }
    set(&nodes[1], "keyspace/tags", "create").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_removal_ends_the_wait_and_an_unfinished_drop_ends_with_it() {
    let mut nodes = quiet_cluster(4).await;
    set(&nodes[0], "keyspace/carts", "create").await.unwrap();
    put(&nodes[0], 3).await.unwrap();
    let lost = nodes[3].id();
    for node in &mut nodes {
        node.stop().await;
        without_catalog(node.disk().as_ref(), DROPPING).unwrap();
    }

    start(&mut nodes[..3]).await;
    sleep(A_WHILE).await;
    assert_eq!(
        get(&nodes[0]).await.unwrap_err().code(),
        Code::FailedPrecondition
    );
    let listed = nodes[0].client().setting("keyspace/carts").await;
    assert_eq!(listed.unwrap().unaware, [lost.as_str()]);

    nodes[0].client().remove(&lost).await;
    settle(&nodes[..3], 3).await;
    assert_eq!(get(&nodes[0]).await.unwrap(), [""; 0]);
    put(&nodes[1], 3).await.unwrap();
    assert_eq!(get(&nodes[2]).await.unwrap(), ["tea"]);
}

#[tokio::test(start_paused = true)]
async fn a_disk_from_before_a_finished_drop_is_refused_before_and_after_the_catalog() {
    for has_catalog in [false, true] {
        let mut nodes = stopped_with([DROPPED; 3]).await;
        start(&mut nodes[..2 + usize::from(has_catalog)]).await;
        sleep(A_WHILE).await;

        if has_catalog {
            nodes[2].stop().await;
        }
        without_catalog(nodes[2].disk().as_ref(), WITH_TTL).unwrap();
        nodes[2].restart().await.unwrap();
        let ended = nodes[2].ended().await;
        assert!(matches!(*ended, Error::OlderDisk { .. }), "{ended}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_emptied_member_fetches_the_catalog_of_a_cluster_that_had_no_settings() {
    let mut nodes = stopped_with([NOTHING_SET; 3]).await;
    start(&mut nodes).await;
    await_catalog(&nodes).await;
    set(&nodes[0], "keyspace/carts", "create strict")
        .await
        .unwrap();

    nodes[2].config.id = Some(nodes[2].id());
    nodes[2].kill().await;
    nodes[2].replace_disk(memory());
    nodes[2].restart().await.unwrap();

    // An empty catalog that passed for a whole one would let it serve without the keyspace.
    let client = nodes[2].client();
    eventually("it serves", async || get(&nodes[2]).await.is_ok()).await;
    assert_eq!(
        client.setting("keyspace/carts").await.unwrap().value,
        "strict"
    );
}

#[tokio::test(start_paused = true)]
async fn the_catalog_gets_the_tokens_of_all_members_and_a_revocation_wins() {
    let mut nodes = stopped_with([WITH_TTL; 3]).await;
    let hash = Token::create(1).unwrap().hash();
    let record = |id, hash| TokenRecord {
        id,
        identity: "shop read".parse().unwrap(),
        expires_s: u64::from(u32::MAX),
        hash,
    };
    let saved = [
        record(1, Some(hash)),
        record(1, None),
        record(2, Some(hash)),
    ];
    for (node, token) in nodes.iter().zip(saved) {
        node.tamper(|batch| ObjectStore::stage_meta(batch, "cluster/tokens", token.to_string()));
    }
    let revoked = async |node: &TestNode| {
        let mut admin = node.client().admin();
        let listed = admin.tokens(TokensRequest::default()).await.unwrap();
        Vec::from_iter(listed.into_inner().tokens.iter().map(|token| token.revoked))
    };

    start(&mut nodes[..2]).await;
    sleep(A_WHILE).await;
    assert_eq!(revoked(&nodes[0]).await, [true]);
    let new = CreateTokenRequest {
        name: "shop".to_owned(),
        roles: vec!["read".to_owned()],
        valid_for_s: 3_600,
        ..CreateTokenRequest::default()
    };
    let refused = nodes[0].client().admin().create_token(new).await;
    assert_eq!(refused.unwrap_err().code(), Code::FailedPrecondition);

    start(&mut nodes[2..]).await;
    await_catalog(&nodes).await;
    for node in &nodes {
        eventually("it has both", async || revoked(node).await == [true, false]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_leaves_its_directory_as_it_is_beside_a_member_that_is_too_old() {
    for (features, advice) in [(OF_0_1_0, "stop all nodes"), (OF_0_1_1, "catalog=on")] {
        let mut nodes = stopped_with([WITH_TTL; 3]).await;
        start(&mut nodes[..1]).await;
        pose_as(&nodes[0], features);

        nodes[1].restart().await.unwrap();
        let ended = nodes[1].ended().await;
        assert!(matches!(*ended, Error::OlderMembers { .. }), "{ended}");
        let said = ended.to_string();
        assert!(said.contains("n1") && said.contains(advice), "{said}");
        assert_eq!(nodes[1].data_format(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_with_too_old_a_release_is_refused_and_reported_until_it_is_upgraded() {
    let mut nodes = quiet_cluster(3).await;
    set(&nodes[0], "keyspace/carts", "create").await.unwrap();
    pose_as(&nodes[2], OF_0_1_1);

    for node in &nodes[..2] {
        let is_reported = async || node.client().has_problem("release-too-old").await;
        eventually("the member is reported", is_reported).await;
    }
    put(&nodes[2], 2).await.unwrap_err();
    sleep(A_WHILE).await;
    for _ in 0..30 {
        assert!(!nodes[2].client().status().await.ready);
        assert_eq!(nodes[0].running().parts().view().live.len(), 2);
        sleep(Duration::from_secs(1)).await;
    }
    put(&nodes[0], 2).await.unwrap();

    nodes[2].kill().await;
    nodes[2].restart().await.unwrap();
    eventually("it takes part", async || put(&nodes[2], 3).await.is_ok()).await;
    assert!(!nodes[0].client().has_problem("release-too-old").await);
}

#[tokio::test(start_paused = true)]
async fn earlier_switches_are_on_at_once_and_format_11_waits_for_all_members() {
    let mut nodes = stopped_with(["5 0000000000000001\nexpiry=off"; 3]).await;
    start(&mut nodes).await;
    await_catalog(&nodes).await;
    sleep(A_WHILE).await;

    // Nodes of 0.1.1 would read these entries.
    for node in &nodes {
        let gossip = node.parts().gossip();
        let text = gossip.with(|gossip| gossip.kv(gossip.id(), "settings").map(str::to_owned));
        let settings: dynamokv::api::ClusterSettings = text.unwrap().parse().unwrap();
        assert!(
            ["expiry", "receipts", "format-10"]
                .iter()
                .all(|name| settings.is_on(name))
        );
        assert_eq!(node.data_format(), 10);
    }
    for (name, value) in [("format-9", "on"), ("withhold-degraded", "off")] {
        set(&nodes[0], name, value).await.unwrap();
    }
    let refused = set(&nodes[0], "expiry", "off").await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);

    pose_as(&nodes[2], OF_0_1_1);
    sleep(A_WHILE).await;
    set(&nodes[0], "feature-delay-s", "1").await.unwrap();
    sleep(A_WHILE).await;
    let refused = set(&nodes[0], "format-11", "on").await.unwrap_err();
    assert!(refused.message().contains("n3"), "{refused}");
    assert!(nodes.iter().all(|node| node.data_format() == 10));

    nodes[2].stop().await;
    nodes[2].restart().await.unwrap();
    sleep(A_WHILE).await;
    assert!(nodes.iter().all(|node| node.data_format() == 11));
    set(&nodes[0], "format-11", "off").await.unwrap_err();
}
