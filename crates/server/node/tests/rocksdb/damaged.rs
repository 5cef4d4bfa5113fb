//! A member whose files were damaged while it was down recovers without an operator.

use std::path::{Path, PathBuf};

use dynamokv::rpc::pb::{QuorumMode, StatusRequest};
use dynamokv::storage::{ObjectStore, RocksEngine, RocksOptions, VerifyReport};

use crate::support::eventually;
use crate::support::process::{Process, three};

const KEYS: usize = 300;

fn key(n: usize) -> String {
    format!("key-{n}")
}

/// Starts three members with data. Returns them and the directory of the third.
async fn written(directory: &Path) -> (Vec<Process>, PathBuf) {
    let nodes = three(directory, &["--exchange-interval-ms=200"]).await;
    for n in 0..KEYS {
        nodes[0].client().put(&key(n), "v", b"").await.unwrap();
    }
    all_copies_are_read(&nodes[0]).await;
    (nodes, directory.join("n3"))
}

/// Reads each key with an answer of every owner.
async fn all_copies_are_read(node: &Process) {
    for n in 0..KEYS {
        eventually("all owners answer", async || {
            let read = node.client().read(&key(n), 3, QuorumMode::Sloppy).await;
            read.is_ok_and(|values| {
                assert_eq!(values, ["v"], "{}", key(n));
                true
            })
        })
        .await;
    }
}

/// Changes a byte in the middle of the greatest file with this ending.
fn damage(directory: &Path, ending: &str) {
    let files = std::fs::read_dir(directory).unwrap();
    let files = files.map(|file| file.unwrap().path());
    let file = files
        .filter(|file| file.extension().is_some_and(|end| end == ending))
        .max_by_key(|file| file.metadata().unwrap().len())
        .unwrap();
    let mut bytes = std::fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(file, bytes).unwrap();
}

fn verify(directory: &Path) -> VerifyReport {
    let engine = RocksEngine::open_read_only(directory, &RocksOptions::default()).unwrap();
    ObjectStore::verify(&engine).unwrap()
}

/// Returns the generation of the node, and whether it lacks synced writes.
async fn start(node: &Process) -> Option<(u64, bool)> {
    let status = node.client().admin().status(StatusRequest {}).await;
    let status = status.ok()?.into_inner();
    let lacks = |warning: &String| warning.contains("synced writes");
    Some((status.generation, status.warnings.iter().any(lacks)))
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_synced_writes_are_reported_and_refilled() {
    let directory = tempfile::tempdir().unwrap();
    let (mut nodes, third) = written(directory.path()).await;
    for node in &mut nodes {
        node.kill().await;
    }
    assert!(!verify(&third).lost_synced_writes, "a kill loses nothing");
    damage(&third, "log");
    assert!(verify(&third).lost_synced_writes);

    // Alone, the node knows that it may lack any key, and never answers that one does not exist.
    nodes[2].restart().await;
    eventually("the status tells of the loss", async || {
        start(&nodes[2]).await.is_some_and(|(_, lacks)| lacks)
    })
    .await;
    for n in 0..KEYS {
        let read = nodes[2].client().read(&key(n), 1, QuorumMode::Sloppy).await;
        assert!(read.is_err(), "{}: {read:?}", key(n));
    }
    nodes[0].restart().await;
    nodes[1].restart().await;
    all_copies_are_read(&nodes[0]).await;
    eventually("it is over", async || {
        start(&nodes[2]).await.is_some_and(|(_, lacks)| !lacks)
    })
    .await;
    nodes[2].terminate().await;
    assert!(verify(&third).is_intact());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_table_is_replaced_while_the_others_answer() {
    let directory = tempfile::tempdir().unwrap();
    let (mut nodes, third) = written(directory.path()).await;
    // A start writes the content of the log into tables.
    nodes[2].kill().await;
    nodes[2].restart().await;
    // Asked now: the next start may find the damage and end before it answers.
    let (intact, _) = start(&nodes[2]).await.unwrap();
    let damaged = intact + 1;
    nodes[2].terminate().await;
    damage(&third, "sst");
    assert!(!verify(&third).is_intact());
    nodes[2].restart().await;
    for n in 0..KEYS {
        assert_eq!(nodes[1].client().values(&key(n)).await, ["v"]);
    }
    eventually(
        "it has started on a new database and lacks nothing",
        async || {
            let now = start(&nodes[2]).await;
            now.is_some_and(|(start, lacks)| start > damaged && !lacks)
        },
    )
    .await;
    all_copies_are_read(&nodes[0]).await;
    nodes[2].terminate().await;
    assert!(verify(&third).is_intact());
}
