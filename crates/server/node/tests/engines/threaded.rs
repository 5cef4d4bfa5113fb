//! A cluster on each engine, with what paused time leaves out: threads, sockets and real syncs.

use std::sync::Arc;

use dynamokv::rpc::pb::{PutRequest, QuorumMode};
use dynamokv::storage::{Engine, Family, LogEngine};

use crate::support::{bodies, cluster_with, eventually, memory};

/// `open` opens the disk of the node 1, 2 or 3.
async fn keeps_its_writes_over_kills(open: impl Fn(usize) -> Arc<dyn Engine>) {
    let mut nodes = cluster_with(3, |number, _| open(number)).await;
    let keys = Vec::from_iter((0..12).map(|number| format!("key-{number}")));
    for (key, node) in keys.iter().zip(nodes.iter().cycle()) {
        let on_all = PutRequest {
            key: key.clone().into(),
            value: key.clone().into(),
            w: Some(3),
            mode: QuorumMode::Strict.into(),
            ..PutRequest::default()
        };
        node.client().put_request(on_all).await.unwrap();
    }

    nodes[2].kill().await;
    nodes[0].client().put("missed", "v", b"").await.unwrap();
    nodes[1].kill().await;
    nodes[0].kill().await;

    for (number, node) in (1..).zip(&mut nodes) {
        // The engine must release its directory before that is opened again.
        node.replace_disk(memory());
        node.replace_disk(open(number));
        node.restart().await.unwrap();
        for key in &keys {
            assert_eq!(bodies(&node.client().own(key).await.values), [key.as_str()]);
        }
    }

    for node in &nodes {
        eventually("it is ready and sees the others", async || {
            let status = node.client().status().await;
            status.ready && status.nodes_live == 3
        })
        .await;
    }
    for node in &nodes {
        let client = node.client();
        assert_eq!(client.values("missed").await, ["v"]);
        for key in &keys {
            assert_eq!(client.values(key).await, [key.as_str()]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_in_memory_keeps_its_writes_over_kills() {
    let disks = [memory(), memory(), memory()];
    keeps_its_writes_over_kills(|number| Arc::clone(&disks[number - 1])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_on_logs_keeps_its_writes_over_kills() {
    let directory = tempfile::tempdir().unwrap();
    keeps_its_writes_over_kills(|number| {
        let path = directory.path().join(number.to_string());
        Arc::new(LogEngine::open(path.as_path(), Family::CLUSTER, &Default::default()).unwrap())
    })
    .await;
}

#[cfg(feature = "rocksdb")]
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_on_rocksdb_keeps_its_writes_over_kills() {
    use dynamokv::storage::RocksEngine;

    let directory = tempfile::tempdir().unwrap();
    keeps_its_writes_over_kills(|number| {
        let path = directory.path().join(number.to_string());
        Arc::new(RocksEngine::open(path.as_path(), Family::CLUSTER, &Default::default()).unwrap())
    })
    .await;
}
