//! Which engine stores the data of a node.

use std::path::Path;

use dynamokv::storage::DirectoryKind;
use dynamokv::{EngineKind, Error, NodeConfig, Standalone};

/// Starts a node on the directory and stops it.
async fn start(directory: &Path, engine: EngineKind) -> Result<(), Error> {
    let mut config = NodeConfig::default();
    config.listen = "127.0.0.1:0".to_owned();
    config.standalone = true;
    config.data_dir = directory.to_owned();
    config.engine = engine;
    Standalone::start(config).await?.shutdown().await;
    Ok(())
}

async fn assert_refused(directory: &Path, engine: EngineKind, words: &[&str]) {
    let error = start(directory, engine).await.unwrap_err().to_string();
    for word in words {
        assert!(error.contains(word), "{word:?} is not in {error}");
    }
}

#[tokio::test]
async fn a_data_directory_stays_with_the_engine_that_has_written_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    for engine in [EngineKind::Log, EngineKind::Auto] {
        start(directory.path(), engine).await.unwrap();
        assert_eq!(
            DirectoryKind::of(directory.path()),
            Some(DirectoryKind::Log)
        );
    }
    let words = ["`rocksdb`", "`log`", path];
    assert_refused(directory.path(), EngineKind::Rocksdb, &words).await;
}

#[tokio::test]
async fn a_new_data_directory_uses_rocksdb_if_it_is_built_in() {
    let directory = tempfile::tempdir().unwrap();
    start(directory.path(), EngineKind::Auto).await.unwrap();
    let usual = if cfg!(feature = "rocksdb") {
        DirectoryKind::Rocksdb
    } else {
        DirectoryKind::Log
    };
    assert_eq!(DirectoryKind::of(directory.path()), Some(usual));
}

#[cfg(not(feature = "rocksdb"))]
#[tokio::test]
async fn a_program_without_rocksdb_says_how_to_get_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    let words = ["`rocksdb`", "`log`", "built without"];
    assert_refused(directory.path(), EngineKind::Rocksdb, &words).await;
    std::fs::write(directory.path().join("CURRENT"), "MANIFEST-000005\n").unwrap();
    let words = ["RocksDB", "built without", path];
    assert_refused(directory.path(), EngineKind::Auto, &words).await;
}
