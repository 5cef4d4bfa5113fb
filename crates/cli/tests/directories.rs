//! Commands on data directories and snapshots of RocksDB.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod program;
mod releases;

use std::path::Path;
use std::sync::Arc;

use dynamokv::storage::{Engine, Family, RocksEngine, RocksOptions};
use dynamokv_testkit as support;
use program::{Dynamokv, exit};
use support::{TestNode, config};

/// Creates a snapshot of a node with 100 keys.
async fn snapshot(directory: &Path) -> String {
    let options = RocksOptions::default();
    let disk = RocksEngine::open(directory.join("n1"), Family::CLUSTER, &options).unwrap();
    let disk: Arc<dyn Engine> = Arc::new(disk);
    let mut alone = config("n1");
    alone.bootstrap = true;
    alone.replicas = 1;
    alone.read_quorum = 1;
    alone.write_quorum = 1;
    let node = TestNode::try_start(alone, Arc::clone(&disk)).await.unwrap();
    node.client().fill_with(100, "kept").await;
    let made = directory.join("monday");
    disk.checkpoint(&made).unwrap();
    made.to_str().unwrap().to_owned()
}

/// Flips a bit of the largest table, which has the records.
fn damage(directory: &str) {
    let files = std::fs::read_dir(directory).unwrap();
    let tables = files
        .map(|file| file.unwrap().path())
        .filter(|path| path.extension().is_some_and(|end| end == "sst"));
    let table = tables
        .max_by_key(|table| table.metadata().unwrap().len())
        .unwrap();
    let mut bytes = std::fs::read(&table).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&table, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_and_restore_work_and_report_damage() {
    let directory = tempfile::tempdir().unwrap();
    let shell = Dynamokv::through(["127.0.0.1:1"]);
    let made = snapshot(directory.path()).await;
    let to = directory.path().join("restored");
    let to = to.to_str().unwrap();

    let nowhere = shell.run(&["verify", to]).await;
    assert_eq!(exit(&nowhere), 2, "{nowhere:?}");
    let nameless = ["restore", "--from", &made, "--to", to, "--new-cluster-id"];
    let refused = shell.run(&[&nameless[..], &["0"]].concat()).await;
    assert_eq!(exit(&refused), 2, "{refused:?}");
    let restored = shell.json(&nameless[..5]).await;
    assert_eq!(restored["data_dir"], to);
    let refused = shell.run(&nameless[..5]).await;
    assert_eq!(exit(&refused), 2, "{refused:?}");
    let message = String::from_utf8(refused.stderr).unwrap();
    assert!(
        message.contains(to) && message.contains("not empty"),
        "{message}"
    );
    for whole in [&made, to] {
        let report = shell.json(&["verify", whole]).await;
        assert_eq!(
            (&report["intact"], &report["records"]),
            (&true.into(), &100.into())
        );
    }

    damage(to);
    let damaged = shell.run(&["--output", "json", "verify", to]).await;
    assert_eq!(exit(&damaged), 1, "{damaged:?}");
    let report: serde_json::Value = serde_json::from_slice(&damaged.stdout).unwrap();
    assert_eq!(report["intact"], false);
    assert_eq!(report["cut_short"][0]["family"], "objects");
    let message: serde_json::Value = serde_json::from_slice(&damaged.stderr).unwrap();
    assert_eq!(message["error"]["kind"], "damaged");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rocksdb_directories_of_all_releases_open() {
    releases::check_all("rocksdb").await;
}
