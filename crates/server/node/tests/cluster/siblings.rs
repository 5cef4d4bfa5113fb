//! Concurrent writes are all kept, and writes in sequence leave no siblings, also after a restart of their coordinator.

use dynamokv_testkit::{bodies, cluster, eventually};

#[tokio::test(start_paused = true)]
async fn concurrent_writes_through_one_coordinator_are_all_kept() {
    let nodes = cluster(3).await;
    let client = nodes[0].client();
    for pair in 0..200 {
        let key = format!("pair-{pair}");
        let (a, b) = tokio::join!(client.put(&key, "a", b""), client.put(&key, "b", b""));
        a.unwrap();
        b.unwrap();
        assert_eq!(client.values(&key).await, ["a", "b"], "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_in_sequence_through_two_coordinators_leave_no_siblings() {
    let nodes = cluster(3).await;
    let clients = [nodes[0].client(), nodes[1].client()];
    let mut context = Vec::new();
    for round in 0..50_usize {
        let client = &clients[round % 2];
        let value = round.to_string();
        context = client
            .put("k", &value, &context)
            .await
            .unwrap()
            .context
            .to_vec();
        assert_eq!(clients[(round + 1) % 2].values("k").await, [value]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_coordinator_reuses_no_dots() {
    let mut nodes = cluster(3).await;
    let mut context = nodes[0]
        .client()
        .put("k", "before", b"")
        .await
        .unwrap()
        .context;
    for round in 0..5 {
        nodes[0].kill().await;
        nodes[0].restart().await.unwrap();
        let client = nodes[0].client();
        eventually("the node is back", async || client.get("k").await.is_ok()).await;
        let value = format!("after {round}");
        client.put("k", &value, &context).await.unwrap();
        for node in &nodes {
            assert_eq!(
                node.client().values("k").await,
                [value.as_str()],
                "acknowledged and not thrown away"
            );
        }
        // A write without a context is concurrent with the other one, and neither may replace the
        // other.
        client.put("k", "blind", b"").await.unwrap();
        let read = client.get("k").await.unwrap();
        assert_eq!(bodies(&read.values), [value, "blind".to_owned()]);
        context = client
            .put("k", "merged", &read.context)
            .await
            .unwrap()
            .context;
        assert_eq!(client.values("k").await, ["merged"]);
    }
}
