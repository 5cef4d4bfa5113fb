//! No acknowledged write is lost or hidden while members join, leave and are removed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dynamokv::rpc::pb::QuorumMode;

use dynamokv_testkit::{
    Client, TestNode, bodies, by_tier, cluster, config, eventually, grow, on_all_replicas, settle,
};

#[tokio::test(start_paused = true)]
#[ignore = "not checked: too slow for CI; `make verify-all` runs it"]
async fn growing_from_three_to_twelve_nodes_hides_no_acknowledged_write() {
    let mut nodes = cluster(3).await;
    let client = nodes[0].client();
    for n in 0..1_000 {
        client
            .put(&format!("key-{n}"), &format!("value-{n}"), b"")
            .await
            .unwrap();
    }
    for size in [6, 9, 12] {
        // Reads continue while the ring grows.
        let grown = Arc::new(AtomicBool::new(false));
        let reader = tokio::spawn(read_until(client.clone(), Arc::clone(&grown)));
        grow(&mut nodes, size).await;
        grown.store(true, Ordering::Relaxed);
        let (reads, wrong) = reader.await.unwrap();
        assert!(
            wrong.is_empty(),
            "{} of {reads} reads while growing to {size}: {:?}",
            wrong.len(),
            wrong.first()
        );
        let newest = nodes.last().unwrap().client();
        for n in 0..1_000 {
            assert_eq!(
                newest.values(&format!("key-{n}")).await,
                [format!("value-{n}")],
                "at {size} nodes"
            );
        }
    }
    wait_for_cleanup(&nodes).await;
}

/// Reads the thousand keys again and again, at least once each. Returns the number of reads, and
/// every result that is not the written value.
async fn read_until(client: Client, stop: Arc<AtomicBool>) -> (usize, Vec<String>) {
    let mut wrong = Vec::new();
    for reads in 0.. {
        if reads >= 1_000 && stop.load(Ordering::Relaxed) {
            return (reads, wrong);
        }
        let n = reads % 1_000;
        match client.get(&format!("key-{n}")).await {
            Ok(reply) if bodies(&reply.values) == [format!("value-{n}")] => {}
            Ok(reply) => wrong.push(format!("key-{n}: {:?}", bodies(&reply.values))),
            Err(error) => wrong.push(format!("key-{n}: {error}")),
        }
    }
    (0, wrong)
}

/// Waits until every key is on its three replicas and on no other node.
async fn wait_for_cleanup(nodes: &[TestNode]) {
    for n in (0..1_000).step_by(50) {
        let key = format!("key-{n}");
        let owners = nodes[0].client().owners(&key).await;
        for node in nodes {
            let owned = owners.contains(&node.id());
            eventually(
                &format!(
                    "{key} is on {} only if that owns it ({owned})",
                    node.config.name
                ),
                async || node.client().own(&key).await.values.is_empty() != owned,
            )
            .await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn writes_during_a_change_reach_the_new_ring() {
    let puts = by_tier(150, 1_500);
    let mut nodes = cluster(3).await;
    let client = nodes[0].client();
    let writer = tokio::spawn({
        let client = client.clone();
        async move {
            let mut acknowledged = Vec::new();
            for n in 0..puts {
                let key = format!("during-{n}");
                if client.put(&key, "v", b"").await.is_ok() {
                    acknowledged.push(key);
                }
            }
            acknowledged
        }
    });
    grow(&mut nodes, 5).await;
    let acknowledged = writer.await.unwrap();
    assert!(
        acknowledged.len() > puts * 14 / 15,
        "only {} of {puts} puts went through",
        acknowledged.len()
    );
    for key in &acknowledged {
        // Two of three replicas have each write, so any two answers include one of them.
        let values = client.read(key, 2, QuorumMode::Strict).await.unwrap();
        assert_eq!(values, ["v"], "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leaving_node_sends_all_its_data_to_the_others_first() {
    let keys = by_tier(30, 300);
    let mut nodes = cluster(4).await;
    let client = nodes[0].client();
    client.fill(keys).await;
    let mut leaver = nodes.remove(3);
    leaver.client().leave().await;
    let reason = leaver.ended().await;
    assert!(matches!(*reason, dynamokv::Error::Left), "{reason}");
    let mut left = 0;
    for n in 0..keys {
        left += leaver.client().own(&format!("key-{n}")).await.values.len();
    }
    assert_eq!(left, 0, "it let go of everything");
    let id = leaver.id();
    leaver.stop().await;
    settle(&nodes, 3).await;
    for node in &nodes {
        eventually("nobody lists the node any more", async || {
            let members = node.client().members().await;
            members.iter().all(|member| member.node != id)
        })
        .await;
    }
    for n in 0..keys {
        for node in &nodes {
            assert_eq!(
                bodies(&node.client().own(&format!("key-{n}")).await.values),
                ["v"],
                "key-{n}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leaving_node_delivers_its_hints_and_continues_to_leave_after_a_restart() {
    let mut nodes = cluster(5).await;
    let client = nodes[0].client();
    let dead = nodes[1].id();
    nodes[1].kill().await;
    for n in 0..200 {
        let key = format!("key-{n}");
        eventually("the put is acknowledged", async || {
            client.put(&key, "v", b"").await.is_ok()
        })
        .await;
    }
    let leaver = nodes[4].client();
    eventually("the leaver holds hints", async || leaver.hints().await > 0).await;
    leaver.leave().await;
    nodes[4].kill().await;
    nodes[4].restart().await.unwrap();
    client.remove(&dead).await;
    let reason = nodes[4].ended().await;
    assert!(matches!(*reason, dynamokv::Error::Left), "{reason}");
    assert_eq!(nodes[4].client().hints().await, 0);
    nodes[4].stop().await;
    settle(&nodes, 3).await;
    on_all_replicas(&client, 200).await;
}

#[tokio::test(start_paused = true)]
async fn new_owners_have_all_data_of_a_removed_member() {
    let mut nodes = cluster(4).await;
    let client = nodes[0].client();
    client.fill(200).await;
    let dead = nodes[3].id();
    nodes[3].kill().await;
    let mut dead_node = nodes.remove(3);
    client.remove(&dead).await;
    settle(&nodes, 3).await;
    on_all_replicas(&client, 200).await;
    // The removed node must not return with its old data.
    dead_node.restart().await.unwrap();
    let reason = dead_node.ended().await;
    let told = reason.to_string();
    assert!(
        told.contains("removed") || told.contains("left the cluster"),
        "{told}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_join_continues_after_the_removal_of_a_dead_source() {
    let keys = by_tier(30, 200);
    let mut nodes = cluster(5).await;
    let client = nodes[0].client();
    client.fill(keys).await;
    let dead = nodes[1].id();
    nodes[1].kill().await;
    // One dead owner alone would not hold the join up.
    nodes[2].kill().await;
    let mut joiner = config("n6");
    joiner.seeds = vec![nodes[0].address().to_owned()];
    nodes.push(TestNode::start(joiner).await);
    eventually("the join waits for the dead member", async || {
        let open = client.ring(None).await.open;
        open.is_some_and(|open| open.blocked_by.contains(&dead))
    })
    .await;
    client.remove(&dead).await;
    nodes[2].restart().await.unwrap();
    settle(&nodes, 5).await;
    on_all_replicas(&client, keys).await;
}
