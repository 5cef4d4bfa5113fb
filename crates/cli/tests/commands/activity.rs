//! `top` and `events`, and the metrics beneath them.

use serde_json::{Value, json};

use crate::program::Dynamokv;
use crate::support::{TestNode, cluster, cluster_with, eventually, http, memory, set_keyspace};

fn through(nodes: &[TestNode]) -> Dynamokv {
    Dynamokv::through(nodes.iter().map(TestNode::address))
}

#[tokio::test(flavor = "multi_thread")]
async fn top_names_the_hot_and_the_large_keys_also_after_a_restart() {
    let nodes = cluster_with(4, |_, config| {
        config.admin_listen = Some("127.0.0.1:0".to_owned());
        memory()
    });
    let mut nodes = nodes.await;
    set_keyspace(&nodes, "locks", "linearizable").await;
    let shell = through(&nodes);
    let client = nodes[0].client();
    client.fill(100).await;
    for _ in 0..200 {
        client.get("hot").await.unwrap();
    }
    let top = shell.json(&["top"]).await;
    assert_eq!(top["hottest"][0]["key"]["text"], "hot", "{top}");
    let (_, page) = http::get(nodes[0].running().admin_address().unwrap(), "/metrics").await;
    let reads = r#"dynamokv_keyspace_requests_total{keyspace="default",operation="read"}"#;
    assert_eq!(http::sample(&page, reads), 200.0);

    // Only now, since they read first, at any node.
    shell
        .json(&["put", "-k", "locks", "big", &"x".repeat(900)])
        .await;
    shell
        .json(&["put", "room", &"x".repeat(500), "--sort", "1"])
        .await;
    let is_counted = async |shell: &Dynamokv| {
        let top = shell.json(&["top", "--limit", "2"]).await;
        let keyspaces = top["keyspaces"].as_array().unwrap().iter();
        let keys: u64 = keyspaces.filter_map(|of| of["keys"].as_u64()).sum();
        let largest = top["largest"].as_array().unwrap().iter();
        keys == 102 && Value::from_iter(largest.map(|of| of["bytes"].clone())) == json!([903, 505])
    };
    eventually("all is counted", async || is_counted(&shell).await).await;
    for node in &mut nodes {
        node.stop().await;
        node.restart().await.unwrap();
    }
    let shell = through(&nodes);
    eventually("all is found again", async || is_counted(&shell).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_tell_each_thing_once_and_outlive_their_node() {
    let mut nodes = cluster(3).await;
    let shell = through(&nodes[..1]);
    let seen_by = async |text: &str| {
        let all = shell.json(&["events", "--since", "1h"]).await;
        let all = all["events"].as_array().unwrap().iter();
        let wanted = all.filter(|event| event["text"].as_str().unwrap().starts_with(text));
        Value::from_iter(wanted.map(|event| event["seen_by"].clone()))
    };
    let third = through(&nodes[2..]);
    third.json(&["keyspace", "create", "carts"]).await;
    let has_order = async || seen_by("keyspace carts: create").await == json!([["n1", "n2", "n3"]]);
    eventually("the order is an event", has_order).await;

    nodes[2].kill().await;
    let is_told = async |text| seen_by(text).await == json!([["n1", "n2"]]);
    eventually("both have seen the crash", async || {
        is_told("n3 is down").await
    })
    .await;
    assert_eq!(
        shell.json(&["events"]).await["unreachable"][0]["name"],
        "n3"
    );
    assert!(is_told("keyspace carts: create").await);
    nodes[2].restart().await.unwrap();
    eventually("both have seen it back", async || {
        is_told("n3 is back").await
    })
    .await;
    eventually("the order is kept", has_order).await;
}
