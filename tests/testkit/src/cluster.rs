//! Clusters of nodes in this process.

use std::sync::Arc;

use dynamokv::NodeConfig;
use dynamokv::storage::Engine;

use crate::{
    TestNode, config, eventually, gossip_slowly, memory, setting_changes, without_catalog,
};

/// Starts a cluster of `size` members.
pub async fn cluster(size: usize) -> Vec<TestNode> {
    cluster_with(size, |_, _| memory()).await
}

/// Starts a cluster of `size` members that [gossip slowly](gossip_slowly).
pub async fn quiet_cluster(size: usize) -> Vec<TestNode> {
    cluster_with(size, |_, config| {
        gossip_slowly(config);
        memory()
    })
    .await
}

/// Starts a cluster whose members, from 1 on, get further settings and a disk.
pub async fn cluster_with(
    size: usize,
    set: impl Fn(usize, &mut NodeConfig) -> Arc<dyn Engine>,
) -> Vec<TestNode> {
    let mut nodes = Vec::<TestNode>::new();
    for number in 1..=size {
        let mut config = config(&format!("n{number}"));
        config.bootstrap = number == 1;
        let first = nodes.first().map(|first| first.address().to_owned());
        config.seeds = first.into_iter().collect();
        let disk = set(number, &mut config);
        nodes.push(TestNode::try_start(config, disk).await.unwrap());
    }
    settle(&nodes, size).await;
    nodes
}

/// Adds nodes until there are `size`, and waits until all are members and no change is open.
pub async fn grow(nodes: &mut Vec<TestNode>, size: usize) {
    let seed = nodes[0].address().to_owned();
    while nodes.len() < size {
        let mut config = config(&format!("n{}", nodes.len() + 1));
        config.seeds = vec![seed.clone()];
        config.gossip_interval_ms = nodes[0].config.gossip_interval_ms;
        nodes.push(TestNode::start(config).await);
    }
    settle(nodes, size).await;
}

/// Starts a cluster that deletes tombstones after two seconds.
pub async fn forgetful(size: usize) -> Vec<TestNode> {
    let forgets = |config: &mut NodeConfig| {
        config.hint_age_max_s = 1;
        config.tombstone_grace_s = 2;
        config.tombstone_interval_ms = 50;
        config.exchange_interval_ms = 50;
    };
    let mut nodes = cluster(size).await;
    for node in &mut nodes {
        forgets(&mut node.config);
        node.stop().await;
        node.restart().await.unwrap();
    }
    for node in &nodes {
        node.client().await_quarantine_end().await;
    }
    nodes
}

/// Waits until each running node sees `size` members and no open change.
pub async fn settle(nodes: &[TestNode], size: usize) {
    for node in nodes.iter().filter(|node| node.is_running()) {
        eventually(
            &format!(
                "{} sees {size} members and no open change",
                node.config.name
            ),
            async || {
                let ring = node.client().ring(None).await;
                ring.shares.len() == size && ring.open.is_none()
            },
        )
        .await;
    }
}

/// Gives a keyspace settings as soon as their features are on, and waits until all nodes have them.
pub async fn set_keyspace(nodes: &[TestNode], name: &str, value: &str) {
    let client = nodes[0].client();
    eventually("the features are on", async || {
        client.order_keyspace(name, Some(value)).await.is_ok()
    })
    .await;
    for node in nodes {
        node.client().await_keyspace(name, Some(value)).await;
    }
}

/// Restarts the members as after an upgrade from an earlier release: `format-11` is off, no keyspace
/// is created, and any name can be used.
pub async fn from_earlier_release(nodes: impl IntoIterator<Item = &mut TestNode>) {
    let mut nodes = Vec::from_iter(nodes);
    for node in &mut nodes {
        node.stop().await;
        without_catalog(node.disk().as_ref(), "1 0000000000000001").unwrap();
    }
    for node in &mut nodes {
        node.restart().await.unwrap();
    }

    // A command is refused until the members have made the catalog.
    for node in nodes {
        eventually("it is migrated", async || {
            let reset = setting_changes(&[("keyspace/unused", None)]);
            node.running()
                .parts()
                .service()
                .change_settings(reset)
                .await
                .is_ok()
        })
        .await;
    }
}
