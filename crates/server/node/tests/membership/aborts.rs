//! Changes that are cancelled, or that lose their joiner.

use std::time::Duration;

use dynamokv::rpc::operator::cancel_call;
use dynamokv::rpc::pb::cancel_request::Scope;
use dynamokv::rpc::pb::control_reply::Outcome;
use dynamokv::rpc::pb::{CancelResponse, RingResponse};
use dynamokv::{AdminError, Error, NodeConfig};
use dynamokv_testkit::{TestNode, cluster_with, eventually, gossip_slowly, memory, settle};

use super::changes::{joiner, order, order_replicas, transfers};

const KEYS: usize = 64;

/// Returns members whose transfers take about a second.
async fn loaded(size: usize) -> Vec<TestNode> {
    let nodes = cluster_with(size, |_, config| {
        slow(config);
        gossip_slowly(config);
        memory()
    })
    .await;
    let value = "v".repeat(100_000);
    nodes[0].client().fill_with(KEYS, &value).await;
    nodes
}

fn slow(config: &mut NodeConfig) {
    config.transfer_mib_per_second = 1;
    config.transfer_page_kib = 16;
}

async fn start_joiner(nodes: &[TestNode], replace: Option<String>) -> TestNode {
    let mut config = joiner("new", nodes);
    config.replace = replace;
    slow(&mut config);

    let node = TestNode::start(config).await;
    await_transfer(&node).await;
    node
}

async fn await_transfer(node: &TestNode) {
    eventually("data arrives", async || {
        let transfer = transfers(&node.client()).await;
        transfer.running && transfer.items > 0
    })
    .await;
}

async fn cancel(through: &TestNode, scope: Scope) -> Result<CancelResponse, AdminError> {
    let service = through.running().parts().service();
    match service.control(cancel_call(scope, false)).await?.outcome {
        Some(Outcome::Cancel(cancelled)) => Ok(cancelled),
        other => panic!("{other:?}"),
    }
}

async fn ring(node: &TestNode) -> RingResponse {
    node.client().ring(None).await
}

fn copies(nodes: &[TestNode]) -> usize {
    let of_key = |n| {
        nodes
            .iter()
            .filter_map(move |node| node.record(&format!("key-{n}")))
    };
    (0..KEYS).flat_map(of_key).count()
}

/// Waits until one change was aborted since `before`, and nothing is left of it.
async fn await_abort(nodes: &[TestNode], before: &RingResponse) {
    for node in nodes {
        eventually("the old ring is back", async || {
            let now = ring(node).await;
            now.change == before.change + 1 && now.open.is_none() && now.pending.is_empty()
        })
        .await;
        assert_eq!(ring(node).await.shares, before.shares);
    }
    eventually("no stray copy remains", async || copies(nodes) == 3 * KEYS).await;
}

#[tokio::test(start_paused = true)]
async fn a_leave_is_cancelled_while_its_node_is_down_and_can_be_requested_again() {
    let mut nodes = loaded(4).await;
    let before = ring(&nodes[0]).await;
    let leaver = nodes[3].id();
    nodes[3].client().leave().await;
    await_transfer(&nodes[0]).await;

    nodes[3].kill().await;
    let cancelled = cancel(&nodes[1], Scope::Node(leaver.clone()))
        .await
        .unwrap();
    assert_eq!(cancelled.aborted, Some(before.change + 1));
    nodes[3].restart().await.unwrap();
    await_abort(&nodes, &before).await;

    // The withdrawal is spent, also after a restart.
    nodes[3].client().leave().await;
    nodes[3].kill().await;
    nodes[3].restart().await.unwrap();
    assert!(matches!(*nodes[3].ended().await, Error::Left));

    let refusal = cancel(&nodes[0], Scope::Node(leaver)).await.unwrap_err();
    assert!(refusal.to_string().contains("too late"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn a_join_and_the_requests_behind_it_stay_cancelled_after_a_restart_of_all() {
    let mut nodes = loaded(4).await;
    let before = ring(&nodes[0]).await;
    let mut new = start_joiner(&nodes, None).await;
    order(&nodes[0].client(), Some(50), Some("east")).await;
    order_replicas(&nodes[0].client(), 4).await.unwrap();

    let cancelled = cancel(&nodes[0], Scope::All(true)).await.unwrap();
    assert_eq!(cancelled.withdrawn.len(), 3, "{cancelled:?}");
    assert!(matches!(*new.ended().await, Error::Left));
    new.stop().await;
    new.restart().await.unwrap();
    assert!(matches!(*new.ended().await, Error::Left));
    assert_eq!(copies(&[new]), 0);

    for node in &mut nodes {
        node.kill().await;
    }
    for node in &mut nodes {
        node.restart().await.unwrap();
    }
    settle(&nodes, 4).await;
    await_abort(&nodes, &before).await;
    nodes[1].client().await_setting("replicas", Some("3")).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_number_of_replicas_is_cancelled_and_can_be_set_again() {
    let nodes = loaded(4).await;
    let before = ring(&nodes[0]).await;
    order_replicas(&nodes[0].client(), 4).await.unwrap();
    await_transfer(&nodes[0]).await;

    cancel(&nodes[2], Scope::Replicas(true)).await.unwrap();
    await_abort(&nodes, &before).await;

    order_replicas(&nodes[0].client(), 4).await.unwrap();
    eventually("it is applied", async || {
        ring(&nodes[0]).await.replicas == 4
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_joiner_that_keeps_restarting_is_put_off_and_joins_once_it_stays_up() {
    let mut nodes = loaded(3).await;
    let before = ring(&nodes[0]).await;
    let mut new = start_joiner(&nodes, None).await;

    let mut restarts = 0;
    while ring(&nodes[0]).await.change == before.change {
        new.kill().await;
        new.restart().await.unwrap();
        restarts += 1;
        tokio::time::sleep(Duration::from_millis(2 * new.config.gossip_interval_ms)).await;
    }
    assert!(restarts > 5, "{restarts}");
    assert_eq!(ring(&nodes[0]).await.shares, before.shares);

    eventually("it is put off", async || {
        let pending = ring(&nodes[0]).await.pending;
        pending.iter().any(|it| it.waits_for.contains("stay up"))
    })
    .await;
    nodes.push(new);
    settle(&nodes, 4).await;
}

#[tokio::test(start_paused = true)]
async fn a_replacement_at_the_same_address_does_not_displace_the_dead_node() {
    let mut nodes = loaded(4).await;
    let before = ring(&nodes[0]).await;
    let dead = nodes[3].id();

    nodes[3].kill().await;
    nodes[3].config.id = None;
    nodes[3].config.replace = Some(dead);
    nodes[3].replace_disk(memory());
    nodes[3].restart().await.unwrap();

    eventually("the replacement is finished", async || {
        assert!(!nodes[0].client().has_problem("displaced").await);
        let now = ring(&nodes[0]).await;
        now.change > before.change && now.open.is_none()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_replacement_waits_for_the_operator() {
    let mut nodes = loaded(4).await;
    let dead = nodes[3].id();
    nodes.pop().unwrap().kill().await;
    let mut new = start_joiner(&nodes, Some(dead.clone())).await;
    let failed = new.id();
    new.kill().await;
    nodes[0].client().remove(&failed).await;

    eventually("the removal waits", async || {
        let pending = ring(&nodes[0]).await.pending;
        pending
            .iter()
            .any(|it| it.waits_for.contains("another replacement"))
    })
    .await;
    let problems = nodes[0].client().status().await.problems;
    assert!(problems.iter().all(|it| it.kind != "down"), "{problems:?}");
    let refusal = cancel(&nodes[0], Scope::All(true)).await.unwrap_err();
    assert!(
        refusal.to_string().contains("cannot be taken back"),
        "{refusal}"
    );

    nodes[1].client().remove(&dead).await;
    settle(&nodes, 3).await;
    assert_eq!(copies(&nodes), 3 * KEYS);
}

#[tokio::test(start_paused = true)]
async fn a_dead_joiner_is_no_longer_listed_once_its_join_is_cancelled() {
    let nodes = loaded(3).await;
    start_joiner(&nodes, None).await.kill().await;
    cancel(&nodes[0], Scope::All(true)).await.unwrap();

    for node in &nodes {
        eventually("it is gone", async || {
            node.client().status().await.nodes_known == 3
        })
        .await;
    }
}
