//! A deleted key stays deleted, and its tombstone is deleted once every owner has it.

use dynamokv_testkit::{TestNode, cluster, eventually, forgetful};

/// Writes `k`, kills a replica that has it, and deletes it through the first node. Returns the
/// index of that replica.
async fn delete_while_a_replica_is_away(nodes: &mut [TestNode]) -> usize {
    let client = nodes[0].client();
    let context = client.put("k", "v", b"").await.unwrap().context;
    let owners = client.owners("k").await;
    let away = (1..4)
        .find(|index| owners.contains(&nodes[*index].id()))
        .unwrap();
    let returning = nodes[away].client();
    eventually("the replica has the value", async || {
        !returning.own("k").await.values.is_empty()
    })
    .await;
    nodes[away].kill().await;
    eventually("the delete is acknowledged", async || {
        client.delete("k", &context).await.is_ok()
    })
    .await;
    away
}

#[tokio::test(start_paused = true)]
async fn a_deleted_key_stays_deleted_when_a_replica_that_was_away_returns() {
    let mut nodes = cluster(4).await;
    let away = delete_while_a_replica_is_away(&mut nodes).await;
    nodes[away].restart().await.unwrap();
    let returning = nodes[away].client();
    eventually("the returned replica learns of it", async || {
        returning.own("k").await.values.is_empty()
    })
    .await;
    for node in &nodes {
        assert!(
            node.client().values("k").await.is_empty(),
            "{} brings it back",
            node.config.name
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_tombstone_is_deleted_only_after_every_owner_has_it() {
    let mut nodes = forgetful(4).await;
    let away = delete_while_a_replica_is_away(&mut nodes).await;
    // Longer than the grace time. An owner that is down has confirmed nothing.
    tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    let mut remembered = 0;
    for (_, node) in nodes.iter().enumerate().filter(|(index, _)| *index != away) {
        remembered += usize::from(!node.client().own("k").await.state_hash.is_empty());
    }
    assert!(remembered >= 2, "only {remembered} remember the delete");
    nodes[away].restart().await.unwrap();
    eventually("nobody remembers the key", async || {
        for node in &nodes {
            if !node.client().own("k").await.state_hash.is_empty() {
                return false;
            }
        }
        true
    })
    .await;
    let client = nodes[0].client();
    client.put("k", "again", b"").await.unwrap();
    assert_eq!(client.values("k").await, ["again"]);
}
