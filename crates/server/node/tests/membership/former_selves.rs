//! A node that returns with an empty disk at the address of a member.

use std::time::Duration;

use dynamokv::NodeConfig;
use dynamokv_testkit::{
    TestNode, by_tier, cluster, cluster_with, eventually, http, memory, on_all_replicas,
    set_keyspace, settle,
};
use futures_util::future::join_all;
use tokio::time::sleep;

/// Several rounds of the checks, each of which could have admitted the node.
const LONG_ENOUGH: Duration = Duration::from_secs(4);

/// Starts the stopped node on an empty disk, with all others as its seeds.
async fn start_empty(nodes: &mut [TestNode], at: usize, replace: Option<&str>) {
    let seeds = nodes
        .iter()
        .map(|node| node.config.listen.clone())
        .collect();
    let node = &mut nodes[at];
    node.config.seeds = seeds;
    node.config.replace = replace.map(str::to_owned);
    node.replace_disk(memory());
    node.restart().await.unwrap();
}

/// Waits until the node says why it is held, and checks that it stays so.
async fn is_held(node: &TestNode, words: &str) {
    let says_so = async || {
        let problems = node.client().status().await.problems;
        problems
            .iter()
            .any(|it| it.kind == "address-taken" && it.what.contains(words))
    };
    eventually(words, says_so).await;

    sleep(LONG_ENOUGH).await;
    let parts = node.running().parts();
    assert!(says_so().await && !parts.is_ready() && !parts.view().has_member(parts.id()));
}

async fn await_probe(node: &TestNode) {
    eventually("the next node may go", async || {
        node.running().parts().next_may_go()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_empty_node_waits_and_the_old_disk_finds_the_cluster_as_it_was() {
    let mut nodes = cluster(3).await;
    let ring = nodes[0].client().ring(None).await;
    let old = nodes[2].id();
    nodes[2].kill().await;
    let disk = nodes[2].disk();

    start_empty(&mut nodes, 2, None).await;
    is_held(&nodes[2], &old).await;

    nodes[2].kill().await;
    nodes[2].replace_disk(disk);
    nodes[2].restart().await.unwrap();
    for node in &nodes {
        eventually("nothing is left of the empty node", async || {
            let status = node.client().status().await;
            status.problems.is_empty() && (status.nodes_live, status.nodes_known) == (3, 3)
        })
        .await;
        assert_eq!(node.client().ring(None).await, ring);
        assert_eq!(node.client().members().await.len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn it_joins_once_the_member_is_removed_or_appears_elsewhere() {
    for is_removed in [true, false] {
        let mut nodes = cluster(3).await;
        let old = nodes[2].id();
        nodes[2].kill().await;
        let mut moved = TestNode::new(nodes[2].config.clone(), Some(nodes[2].disk()));
        start_empty(&mut nodes, 2, None).await;
        is_held(&nodes[2], &old).await;

        if is_removed {
            nodes[0].client().remove(&old).await;
        } else {
            moved.config.listen = "127.0.0.1:0".to_owned();
            moved.restart().await.unwrap();
        }
        await_probe(&nodes[2]).await;
        settle(&nodes, if is_removed { 3 } else { 4 }).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_with_another_name_joins_beside_the_member() {
    let mut nodes = cluster(3).await;
    nodes[2].kill().await;
    nodes[2].config.name = "other".to_owned();
    start_empty(&mut nodes, 2, Some("former-self")).await;

    await_probe(&nodes[2]).await;
    settle(&nodes, 4).await;
}

#[tokio::test(start_paused = true)]
async fn each_node_in_turn_replaces_its_former_self() {
    let size = by_tier(3, 5);
    let platform = |_, config: &mut NodeConfig| {
        config.replace = Some("former-self".to_owned());
        config.admin_listen = Some("127.0.0.1:0".to_owned());
        memory()
    };
    let mut nodes = cluster_with(size, platform).await;
    set_keyspace(&nodes, "exact", "linearizable").await;
    nodes[0].client().fill(20).await;

    for at in (0..size).cycle().take(by_tier(size, 2 * size)) {
        nodes[at].kill().await;
        start_empty(&mut nodes, at, Some("former-self")).await;

        let probe =
            async || http::get(nodes[at].running().admin_address().unwrap(), "/rolloutz").await;
        assert_eq!(probe().await.0, 503);
        eventually("the next node may go", async || probe().await.0 == 200).await;
    }

    settle(&nodes, size).await;
    on_all_replicas(&nodes[0].client(), 20).await;
    assert!(!nodes[0].client().has_problem("linearizable-loss").await);
}

#[tokio::test(start_paused = true)]
async fn a_former_self_is_replaced_although_no_member_has_met_it_since_its_start() {
    let mut nodes = cluster(3).await;
    for node in &mut nodes {
        node.stop().await;
    }
    for node in &mut nodes[..2] {
        node.restart().await.unwrap();
    }

    start_empty(&mut nodes, 2, Some("former-self")).await;
    await_probe(&nodes[2]).await;
    settle(&nodes, 3).await;
}

#[tokio::test(start_paused = true)]
async fn no_former_self_is_replaced_while_another_replica_is_empty_too() {
    let mut nodes = cluster(5).await;
    nodes[3].kill().await;
    nodes[4].kill().await;
    let disk = nodes[3].disk();
    start_empty(&mut nodes, 3, Some("former-self")).await;
    start_empty(&mut nodes, 4, Some("former-self")).await;
    let empty = nodes[3..].iter();
    join_all(empty.map(|node| is_held(node, "must be up and refilled"))).await;
    assert!(
        nodes[0].running().parts().next_may_go(),
        "it judges only itself"
    );

    nodes[3].kill().await;
    nodes[3].replace_disk(disk);
    nodes[3].restart().await.unwrap();
    await_probe(&nodes[4]).await;
    settle(&nodes, 5).await;
}

#[tokio::test(start_paused = true)]
async fn the_word_neither_gives_up_an_only_copy_nor_founds_a_zone() {
    for (replicas, zone, words) in [(1, "default", "has a copy"), (3, "east", "zone \"east\"")] {
        let mut nodes = cluster_with(3, |_, config| {
            config.replicas = replicas;
            memory()
        })
        .await;
        nodes[2].kill().await;
        nodes[2].config.zone = zone.to_owned();

        start_empty(&mut nodes, 2, Some("former-self")).await;
        is_held(&nodes[2], words).await;
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_without_a_disk_replace_their_former_selves_by_default() {
    let mut nodes = cluster(3).await;
    nodes[0].client().fill(5).await;
    let mut diskless = TestNode::new(nodes[2].config.clone(), None);
    nodes[2].kill().await;

    diskless.restart().await.unwrap();
    await_probe(&diskless).await;
    settle(&nodes, 3).await;
    on_all_replicas(&diskless.client(), 5).await;
}
