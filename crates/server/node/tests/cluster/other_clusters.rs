//! Clients and gateways stay with their cluster when a node of another one takes over an address.

use std::time::Duration;

use dynamokv_client::{Client, Context, Error, Operation, Reason};
use dynamokv_testkit::http::{self, sample};
use dynamokv_testkit::{
    TestNode, cluster, config, eventually, gateway_config, network, setting_changes, start_gateway,
};
use futures_util::TryStreamExt;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::gateway::gateway;

const KEYS: &str = "/v1/keyspaces/default/keys";

/// Kills a member, and starts the only node of another cluster at its address.
async fn take_over(member: &mut TestNode) -> TestNode {
    let mut config = config("staging");
    config.single = true;
    config.cluster = "staging".to_owned();
    config.listen = member.address().to_owned();
    config.http_listen = Some("127.0.0.1:0".to_owned());

    member.kill().await;
    TestNode::start(config).await
}

async fn keys_of(node: &TestNode) -> usize {
    let client = network::connect([node.address()]).await.unwrap();
    client.keys().try_collect::<Vec<_>>().await.unwrap().len()
}

fn put(key: String) -> Operation {
    Operation::Put {
        key: key.into(),
        value: "v".into(),
        context: Context::new(),
    }
}

/// Writes by calls of their own, by shared streams, in a batch and in a pipeline.
async fn write_in_each_way(client: &Client, prefix: &str) {
    for n in 0..20 {
        client
            .put(format!("{prefix}-alone-{n}"), "v")
            .await
            .unwrap();
    }
    let shared = (0..20).map(|n| client.put(format!("{prefix}-shared-{n}"), "v"));
    assert!(join_all(shared).await.iter().all(Result::is_ok));

    let batch = client.batch((0..20).map(|n| put(format!("{prefix}-batch-{n}"))));
    assert!(batch.await.iter().all(Result::is_ok));

    let pipeline = client.pipeline(8);
    for n in 0..20 {
        let submitted = pipeline.submit(put(format!("{prefix}-piped-{n}"))).await;
        submitted.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn no_write_of_a_client_or_a_gateway_goes_to_a_foreign_node() {
    let mut nodes = cluster(3).await;
    let seeds = Vec::from_iter(nodes.iter().map(|node| node.address().to_owned()));
    let gateway = gateway(&nodes).await;
    let mut clients = Vec::new();
    for _ in 0..2 {
        clients.push(network::connect(&seeds).await.unwrap());
    }

    let foreign = take_over(&mut nodes[0]).await;
    clients.push(network::connect(&seeds).await.unwrap());

    // The first calls of a client meet the foreign node before it is avoided.
    let batch = clients[0].batch((0..20).map(|n| put(format!("first-{n}"))));
    assert!(batch.await.iter().all(Result::is_ok));
    for (number, client) in clients.iter().enumerate() {
        write_in_each_way(client, &number.to_string()).await;
        assert_eq!(client.stats().nodes_foreign, 1);
    }
    for n in 0..20 {
        let path = format!("{KEYS}/gateway-{n}?replace=true");
        let answer = http::send(gateway.http_address(), "PUT", &path, &[], "v").await;
        assert_eq!(answer.status, 204, "{}", answer.body);
    }

    assert_eq!(keys_of(&foreign).await, 0);
    assert_eq!(keys_of(&nodes[1]).await, 20 + 3 * 80 + 20);
    let (_, page) = http::get(gateway.admin_address().unwrap(), "/metrics").await;
    assert_eq!(sample(&page, "dynamokv_gateway_nodes_foreign"), 1.0);
}

#[tokio::test(start_paused = true)]
async fn http_names_its_cluster_and_refuses_only_requests_for_another() {
    let mut nodes = cluster(1).await;
    let former = nodes[0].client().status().await.cluster_id;
    let node = take_over(&mut nodes[0]).await;
    let own = node.client().status().await.cluster_id;
    let address = node.running().http_address().unwrap();
    let path = format!("{KEYS}/tea");

    let send = async |cluster: Option<&str>| {
        let headers = Vec::from_iter(cluster.map(|id| ("dynamokv-cluster", id)));
        let answer = http::send(address, "PUT", &path, &headers, "v").await;
        assert_eq!(answer.header("dynamokv-cluster"), own);
        answer
    };
    let refusal = send(Some(&former)).await;
    assert!(
        refusal.status == 503 && refusal.body.contains("wrong_cluster"),
        "{}",
        refusal.body
    );
    assert_eq!(send(Some("staging")).await.status, 400);
    assert_eq!(keys_of(&node).await, 0);

    assert_eq!(send(Some(&own)).await.status, 204);
    assert_eq!(send(None).await.status, 204);
}

#[tokio::test(start_paused = true)]
async fn a_client_changes_its_cluster_only_when_no_member_answers_and_another_one_replaces_it() {
    let mut nodes = cluster(3).await;
    let seed = nodes[0].address().to_owned();
    let client = network::connect([&seed]).await.unwrap();
    let with_silent_seed = network::connect([&seed, nodes[1].address()]).await.unwrap();
    let gateway = start_gateway(gateway_config([&seed])).await;
    eventually("it is connected", async || gateway.is_connected()).await;
    let behind = network::connect(gateway.grpc_address()).await.unwrap();
    let clients = [&client, &behind, &with_silent_seed];

    let former = nodes[0].client().status().await.cluster_id;
    let restored = take_over(&mut nodes[0]).await;
    let name_predecessor = async |id: &str| {
        let changes = setting_changes(&[("predecessor", Some(id))]);
        let mut admin = restored.client().admin();
        admin.change_settings(changes).await.unwrap();
    };
    name_predecessor(&former).await;
    nodes[1].kill().await;
    let changes_after_calls = async || {
        for _ in 0..3 {
            join_all(clients.map(|client| client.get("tea"))).await;
            sleep(Duration::from_secs(3)).await;
        }
        clients.map(|client| client.stats().cluster_changes)
    };
    assert_eq!(changes_after_calls().await, [0, 0, 0]);

    name_predecessor("none").await;
    nodes[2].kill().await;
    assert_eq!(changes_after_calls().await, [0, 0, 0]);

    // This write is still being retried when the client changes.
    name_predecessor(&former).await;
    let patient = client.with(dynamokv_client::Options {
        timeout: Some(Duration::from_secs(30)),
        ..Default::default()
    });
    let began_before = patient.put_with("old", "v", &Context::new()).await;
    assert!(matches!(
        began_before,
        Err(Error::NotApplied(_) | Error::Unknown(_))
    ));
    assert_eq!(changes_after_calls().await, [1, 1, 1]);

    let age = Some(Duration::from_secs(60));
    let repeat = client.settle("old", "attempt", age).await.unwrap_err();
    assert_eq!(repeat.details().unwrap().reason, Reason::Forgotten);

    client.put("direct", "v").await.unwrap();
    behind.put("behind", "v").await.unwrap();
    assert_eq!(keys_of(&restored).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_meets_only_a_foreign_node_waits_for_its_own() {
    let mut nodes = cluster(3).await;
    let seeds = Vec::from_iter(nodes.iter().map(|node| node.address().to_owned()));
    for node in &mut nodes[1..] {
        node.stop().await;
    }
    network::connect(&seeds).await.unwrap();

    let _foreign = take_over(&mut nodes[0]).await;
    let refusal = network::connect(&seeds).await.err().unwrap().to_string();
    assert!(refusal.contains("may be a foreign one"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_met_only_a_foreign_gateway_returns_when_most_seeds_answer() {
    let mut nodes = cluster(3).await;
    let mut seeds = Vec::from_iter(nodes.iter().map(|node| node.address().to_owned()));
    let foreign = take_over(&mut nodes[0]).await;
    let gateway = gateway(std::slice::from_ref(&foreign)).await;
    seeds[0] = gateway.grpc_address().unwrap().to_owned();
    for node in &mut nodes[1..] {
        node.stop().await;
    }
    let client = network::connect(&seeds).await.unwrap();

    for node in &mut nodes[1..] {
        node.restart().await.unwrap();
    }
    eventually("it changes", async || client.stats().cluster_changes == 1).await;
    client.put("tea", "v").await.unwrap();
    assert_eq!((keys_of(&foreign).await, keys_of(&nodes[1]).await), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn gateways_with_different_redis_databases_are_a_problem() {
    let nodes = cluster(2).await;
    let start = async |databases: &[&str]| {
        let mut config = gateway_config([nodes[0].address()]);
        config.redis_listen = Some("127.0.0.1:0".to_owned());
        config.redis_databases = databases.iter().map(|entry| (*entry).to_owned()).collect();
        start_gateway(config).await
    };
    let reported = async |node: &TestNode| {
        let mut problems = node.client().status().await.problems.into_iter();
        problems
            .find(|it| it.kind == "settings-differ")
            .map(|it| it.what)
    };

    let _alike = [
        start(&["1=locks"]).await,
        start(&["0=redis", "1=locks"]).await,
    ];
    sleep(Duration::from_secs(4)).await;
    assert_eq!(reported(&nodes[0]).await, None);

    let odd = start(&[]).await;
    for node in &nodes {
        eventually("it is reported", async || reported(node).await.is_some()).await;
        let what = reported(node).await.unwrap();
        assert!(what.contains("1=locks on the gateway") && what.contains("; unset on the gateway"));
    }

    odd.stop().await;
    eventually("it has ended", async || reported(&nodes[1]).await.is_none()).await;
}
