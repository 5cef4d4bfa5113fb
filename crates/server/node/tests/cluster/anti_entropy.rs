//! Replicas that differ are repaired without a hint and without a read.

use std::collections::BTreeSet;

use dynamokv::storage::{Batch, Family, ObjectKey};

use dynamokv_testkit::{TestNode, bodies, by_tier, cluster, eventually};

/// Stops all nodes, changes the disk of one, and restarts all with frequent exchanges.
async fn tamper_and_exchange(
    nodes: &mut [TestNode],
    index: usize,
    change: impl FnOnce(&mut Batch),
) {
    for node in &mut *nodes {
        node.stop().await;
        node.config.exchange_interval_ms = 50;
    }
    nodes[index].tamper(change);
    for node in nodes {
        node.restart().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_emptied_replica_is_repaired() {
    let count = by_tier(30, 100);
    let mut nodes = cluster(4).await;
    let client = nodes[0].client();
    let keys: Vec<String> = (0..count).map(|n| format!("key-{n}")).collect();
    let mut owned = BTreeSet::new();
    for key in &keys {
        client.put(key, "v", b"").await.unwrap();
        let owners = client.owners(key).await;
        for node in nodes.iter().filter(|node| owners.contains(&node.id())) {
            eventually("every replica has the key", async || {
                bodies(&node.client().own(key).await.values) == ["v"]
            })
            .await;
        }
        if owners.contains(&nodes[1].id()) {
            owned.insert(key);
        }
    }
    assert!((10..count).contains(&owned.len()), "{} keys", owned.len());
    for node in &nodes {
        eventually("no hint is left", async || node.client().hints().await == 0).await;
    }
    tamper_and_exchange(&mut nodes, 1, |batch| {
        batch.delete_range(&Family::OBJECTS, vec![], vec![0xff; 9]);
    })
    .await;
    let emptied = nodes[1].client();
    for key in &owned {
        eventually(&format!("{key} is back"), async || {
            bodies(&emptied.own(key).await.values) == ["v"]
        })
        .await;
    }
    for key in keys.iter().filter(|key| !owned.contains(key)) {
        assert_eq!(nodes[1].record(key), None, "{key} belongs to others");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_missed_a_delete_does_not_bring_the_key_back() {
    let mut nodes = cluster(3).await;
    let client = nodes[0].client();
    let context = client.put("k", "v", b"").await.unwrap().context;
    for node in &nodes {
        eventually("every replica has the value", async || {
            bodies(&node.client().own("k").await.values) == ["v"]
        })
        .await;
    }
    let stale = nodes[2].record("k").unwrap();
    client.delete("k", &context).await.unwrap();
    for node in &nodes {
        eventually("every replica knows of the delete", async || {
            node.client().own("k").await.values.is_empty()
        })
        .await;
    }
    let deleted = client.own("k").await.state_hash;
    let key = ObjectKey::new("default", "k").unwrap().encode();
    tamper_and_exchange(&mut nodes, 2, |batch| {
        batch.put(&Family::OBJECTS, key, stale);
    })
    .await;
    let returning = nodes[2].client();
    eventually("the delete wins", async || {
        returning.own("k").await.state_hash == deleted
    })
    .await;
    for node in &nodes {
        let own = node.client().own("k").await;
        assert!(own.values.is_empty(), "{} has it", node.config.name);
        assert_eq!(own.state_hash, deleted, "{}", node.config.name);
    }
}
