//! The two stores by themselves.

use std::sync::Arc;

use dynamokv_coordinator::engine_store::{self, FAMILIES, HintStore, ValueStore};
use dynamokv_coordinator::replication::outbox::{self, Message, Store as _};
use dynamokv_coordinator::replication::{Listing, Store, testing};
use dynamokv_coordinator::storage::{
    Engine, Failing, Family, FaultEngine, FaultPoint, LogEngine, LogOptions,
};

use crate::cluster::Set;

fn open(disk: &FaultEngine) -> (ValueStore<u64, Set>, HintStore) {
    engine_store::open(Arc::new(disk.clone())).unwrap()
}

#[tokio::test]
async fn both_conform() {
    let keys: Vec<u64> = (0..40).collect();
    let sets: [Set; 3] = [[1].into(), [2].into(), (3..8_000).collect()];
    testing::check_store(&open(&FaultEngine::new(FAMILIES)).0, &keys, &sets).await;
    testing::check_listing(&open(&FaultEngine::new(FAMILIES)).0, &keys, &sets).await;

    let mut disk = FaultEngine::new(FAMILIES);
    let (_, hints) = open(&disk);
    let reopen = |_| {
        disk = disk.crash();
        open(&disk).1
    };
    outbox::testing::check_store(hints, reopen, |number| number.to_string());
}

#[tokio::test]
async fn nothing_is_acknowledged_after_a_failed_sync() {
    let disk = FaultEngine::new(FAMILIES);
    let (values, mut hints) = open(&disk);
    disk.fail(FaultPoint::Sync, Failing::Next(1));

    assert!(values.merge(vec![(1, [1].into())]).await.is_err());
    assert!(values.merge(vec![(1, [1].into())]).await.is_err());
    assert!(
        hints
            .append(vec![("b".into(), Message::new(1, 7))])
            .is_err()
    );
}

#[tokio::test]
async fn a_store_that_has_lost_synced_writes_forgets_its_ring() {
    let disk = FaultEngine::new(FAMILIES);
    let (values, _) = open(&disk);
    values.save_ring(vec![1]).await.unwrap();
    values.merge(vec![(1, [1].into())]).await.unwrap();

    let (values, _) = open(&disk.crash_losing_synced());
    assert_eq!(values.load_ring().await.unwrap(), None);
}

#[tokio::test]
async fn format_1_is_pinned() {
    let disk = FaultEngine::new(FAMILIES);
    let (values, mut hints) = open(&disk);
    values.merge(vec![(300, [1, 2].into())]).await.unwrap();
    values.save_ring(vec![9]).await.unwrap();
    hints
        .append(vec![("b".into(), Message::new(5, (3, [4])))])
        .unwrap();

    let stored = |family, key: &[u8]| disk.get(&family, key).unwrap().unwrap().to_vec();
    assert_eq!(stored(Family::DEFAULT, b"\xcd\x01\x2c"), b"\x92\x01\x02");
    assert_eq!(
        stored(Family::HINTS, b"\0\0\0\0\0\0\0\x05b"),
        b"\x92\x03\x91\x04"
    );
    assert_eq!(stored(Family::META, b"replication/last-hint"), [5]);
    assert_eq!(stored(Family::META, b"replication/ring"), [9]);
}

#[tokio::test]
async fn values_of_a_missing_file_can_be_written_again() {
    let directory = tempfile::tempdir().unwrap();
    let open_log = || {
        let engine = LogEngine::open(directory.path(), FAMILIES, &LogOptions::default());
        Arc::new(engine.unwrap())
    };

    // The checkpoint completes the first file, whose keys then stay known.
    let engine = open_log();
    let (values, _) = engine_store::open::<u64, Set>(engine.clone()).unwrap();
    values
        .merge(vec![(1, (0..30_000).collect())])
        .await
        .unwrap();
    engine.checkpoint(&directory.path().join("copy")).unwrap();
    values.save_ring(vec![1]).await.unwrap();
    drop((values, engine));

    let files = directory
        .path()
        .read_dir()
        .unwrap()
        .map(|file| file.unwrap().path());
    let logs = files.filter(|file| file.to_string_lossy().contains("/log-"));
    std::fs::remove_file(logs.min().unwrap()).unwrap();
    let engine = open_log();
    assert!(engine.get(&Family::DEFAULT, &[1]).is_err());

    let (values, _) = engine_store::open::<u64, Set>(engine).unwrap();
    assert_eq!(values.load_ring().await.unwrap(), None);
    values.merge(vec![(1, [1].into())]).await.unwrap();
    assert_eq!(values.list(None).await.unwrap(), [(1, [1].into())]);
}
