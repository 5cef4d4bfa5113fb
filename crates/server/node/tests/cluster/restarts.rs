//! A member finds the others again after a restart, without seeds.

use dynamokv_testkit::{bodies, cluster, eventually};

#[tokio::test(start_paused = true)]
async fn a_member_that_restarts_alone_more_than_once_still_knows_the_others() {
    let mut nodes = cluster(2).await;
    for node in &mut nodes {
        node.kill().await;
        node.config.seeds.clear();
    }
    for _ in 0..2 {
        nodes[0].restart().await.unwrap();
        nodes[0].stop().await;
    }
    nodes[0].restart().await.unwrap();
    nodes[1].restart().await.unwrap();
    let client = nodes[0].client();
    eventually("the two find each other", async || {
        client.put("k", "v", b"").await.is_ok()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_serves_requests_before_the_first_gossip_round() {
    let mut nodes = cluster(3).await;
    let client = nodes[0].client();
    client.put("k", "v", b"").await.unwrap();
    for node in &mut nodes {
        node.kill().await;
        node.config.seeds.clear();
        // No node listens yet in the first gossip round, and the second one is far away.
        node.config.gossip_interval_ms = 60_000;
    }
    for node in &mut nodes {
        node.restart().await.unwrap();
    }
    let client = nodes[0].client();
    let read = client.get("k").await.unwrap();
    assert_eq!(bodies(&read.values), ["v"]);
    client.put("k", "w", &read.context).await.unwrap();
    assert_eq!(client.values("k").await, ["w"]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_closed_reports_no_failed_task() {
    let nodes = cluster(1).await;
    nodes[0].running().parts().close().await.unwrap();
    let reason = nodes[0].ended().await;
    assert!(matches!(*reason, dynamokv::Error::Stopped), "{reason}");
}
