//! Restores of a node that has the only copy, also with another engine.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use dynamokv::storage::engine::EVERYTHING;
use dynamokv::storage::{DirectoryKind, Engine, Family, LogEngine};
use dynamokv::storage::{open_directory, open_directory_read_only};
use dynamokv::{EngineKind, Error, NodeConfig, Restore};

use crate::support::{TestNode, config, eventually, now_ms, set_keyspace};

/// Keys of 100 KiB, which fill several batches.
const KEYS: u8 = 25;

fn single() -> NodeConfig {
    let mut config = config("n1");
    config.single = true;
    config.exchange_interval_ms = 1_000;
    config
}

fn value(number: u8) -> String {
    format!("{number:04}").repeat(25 << 10)
}

/// Makes the data directory of a node that was stopped.
async fn stopped(path: &Path) {
    let disk = LogEngine::open(path, Family::CLUSTER, &Default::default()).unwrap();
    let mut nodes = [TestNode::try_start(single(), Arc::new(disk)).await.unwrap()];
    set_keyspace(&nodes, "locks", "linearizable").await;
    let client = nodes[0].client();
    for number in 0..KEYS {
        let key = number.to_string();
        client.put(&key, &value(number), b"").await.unwrap();
    }
    nodes[0].stop().await;
}

fn restore(from: &Path, to: &Path, engine: EngineKind) -> Result<(), Error> {
    let mut order = Restore::new(from, to, now_ms());
    order.engine = engine;
    dynamokv::restore(&order)
}

fn objects(path: &Path) -> Vec<impl PartialEq + use<>> {
    let engine: Box<dyn Engine> = open_directory_read_only(path).unwrap();
    let snapshot = engine.snapshot();
    let entries = snapshot.range(&Family::OBJECTS, EVERYTHING).unwrap();
    entries.map(Result::unwrap).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_reads_all_keys_with_any_engine_as_soon_as_it_is_ready() {
    let directory = tempfile::tempdir().unwrap();
    let mut from = directory.path().join("first");
    stopped(&from).await;
    for (engine, kind) in [
        (EngineKind::Auto, DirectoryKind::Log),
        #[cfg(feature = "rocksdb")]
        (EngineKind::Rocksdb, DirectoryKind::Rocksdb),
        (EngineKind::Log, DirectoryKind::Log),
    ] {
        let to = directory.path().join(format!("{engine:?}"));
        restore(&from, &to, engine).unwrap();
        assert_eq!(DirectoryKind::of(&to), Some(kind));
        assert!(objects(&from) == objects(&to));

        let disk = open_directory(&to, Family::CLUSTER).unwrap();
        let mut node = TestNode::try_start(single(), disk.into()).await.unwrap();
        eventually("it is ready", async || node.running().parts().is_ready()).await;
        assert_eq!(node.running().parts().partitions_without_vote(), 0);
        for number in 0..KEYS {
            assert!(node.client().values(&number.to_string()).await == [value(number)]);
        }
        node.stop().await;
        from = to;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_engine_that_fails_leaves_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let from = directory.path().join("from");
    let to = directory.path().join("to");
    stopped(&from).await;
    let assert_refused = |engine, words| {
        let error = restore(&from, &to, engine).unwrap_err().to_string();
        assert!(error.contains(words) && !to.exists(), "{error}");
    };
    assert_refused(EngineKind::Memory, "has no files");
    #[cfg(not(feature = "rocksdb"))]
    assert_refused(EngineKind::Rocksdb, "built without it");

    let middle = value(KEYS / 2);
    for file in fs::read_dir(&from).unwrap() {
        let path = file.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        let sought = &middle.as_bytes()[..16];
        if let Some(at) = bytes.windows(16).position(|found| found == sought) {
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }
    assert_refused(EngineKind::Log, "it is damaged");
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn new_directories_are_private_and_existing_ones_keep_their_mode() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
    let directory = tempfile::tempdir().unwrap();
    let first = directory.path().join("data/first");
    stopped(&first).await;
    assert_eq!(mode(&first), 0o700);

    for engine in [
        EngineKind::Auto,
        EngineKind::Log,
        #[cfg(feature = "rocksdb")]
        EngineKind::Rocksdb,
    ] {
        let restored = directory.path().join(format!("{engine:?}"));
        restore(&first, &restored, engine).unwrap();
        assert_eq!(mode(&restored), 0o700);

        fs::set_permissions(&restored, fs::Permissions::from_mode(0o750)).unwrap();
        let disk = open_directory(&restored, Family::CLUSTER).unwrap();
        assert_eq!(mode(&restored), 0o750);

        let snapshot = restored.with_extension("snapshot");
        disk.checkpoint(&snapshot).unwrap();
        assert_eq!(mode(&snapshot), 0o700);
    }
}
