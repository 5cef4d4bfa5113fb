//! Data directories that the node cannot use, or not at once.

use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::Path;

use dynamokv::Restore;
use dynamokv::storage::{
    Batch, Engine, Family, ObjectStore, RocksEngine, RocksOptions, StoreOptions,
};

use crate::mounted::MEMBER;
use crate::support::process::{Process, refusal};
use crate::tmpfs::Tmpfs;

fn open(path: &Path, families: &[Family]) -> RocksEngine {
    RocksEngine::open(path, families.iter().cloned(), &RocksOptions::default()).unwrap()
}

/// Makes the store of a node, as a clean stop leaves it, with `change` applied.
fn store(path: &Path, change: impl FnOnce(&mut Batch)) {
    let engine = std::sync::Arc::new(open(path, &Family::CLUSTER));
    let store = ObjectStore::open(engine.clone(), StoreOptions::new(7, 7)).unwrap();
    store.close().unwrap();
    let mut batch = Batch::new();
    change(&mut batch);
    engine.write(batch).unwrap();
    engine.sync().unwrap();
}

/// Writes an entry in the format of the store: a checksum over name and value, then the value.
fn put_fact(batch: &mut Batch, name: &'static str, number: u64) {
    let value = number.to_be_bytes();
    let sum = crc32c::crc32c_append(crc32c::crc32c(name.as_bytes()), &value);
    let entry = [&sum.to_le_bytes()[..], &value].concat();
    batch.put(&Family::META, name, entry);
}

async fn assert_refused(path: &Path, options: &[&str], words: &[&str]) {
    let path = path.to_str().unwrap();
    let args = [&["--data-dir", path, "--listen", "127.0.0.1:0"], options].concat();
    let said = refusal(&args).await;
    for word in words.iter().chain([&path]) {
        assert!(said.contains(word), "{word:?} is not in {said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_for_a_newer_format_says_what_to_do() {
    let directory = tempfile::tempdir().unwrap();
    store(directory.path(), |batch| {
        put_fact(batch, "store/format", 99)
    });
    assert_refused(
        directory.path(),
        &["--bootstrap"],
        &["format 99", "newer release"],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_for_the_store_of_another_node_says_what_to_do() {
    let directory = tempfile::tempdir().unwrap();
    store(directory.path(), |_| {});
    let options = ["--bootstrap", "--id", "00000000000000a1"];
    assert_refused(
        directory.path(),
        &options,
        &[
            "belongs to node 0000000000000007",
            "check the data directory and the node id",
        ],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_for_an_unknown_column_family_says_what_to_do() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path(), &[Family::DEFAULT, Family::LOCK]));
    let words = ["column family \"lock\"", "choose another directory"];
    assert_refused(directory.path(), &["--bootstrap"], &words).await;
    store(&directory.path().join("member"), |_| {});
    let words = ["column family \"hints\"", "choose another directory"];
    assert_refused(&directory.path().join("member"), &["--standalone"], &words).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_without_a_column_family_assert_refused_and_left_unchanged() {
    let directory = tempfile::tempdir().unwrap();
    let families = [Family::META, Family::OBJECTS, Family::TOMBSTONES];
    let engine = std::sync::Arc::new(open(directory.path(), &families));
    let store = ObjectStore::open(engine, StoreOptions::new(7, 7)).unwrap();
    store.close().unwrap();
    drop(store);
    for _ in 0..2 {
        let words = [
            "without its column family \"hints\"",
            "restore the directory",
        ];
        assert_refused(directory.path(), &["--bootstrap"], &words).await;
    }
}

/// Makes a data directory from the store of node 7, as from a snapshot made just now.
fn restore(to: &Path) {
    let directory = tempfile::tempdir().unwrap();
    restore_from(directory.path(), to);
}

fn restore_from(snapshot: &Path, to: &Path) {
    store(snapshot, |_| {});
    dynamokv::restore(&Restore::new(snapshot, to, 1)).unwrap();
}

async fn assert_node_7(node: &Process) {
    assert_eq!(node.client().status().await.node, "0000000000000007");
}

/// As in a container: the directory cannot be renamed, and contains `lost+found`.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_restored_into_a_mount_point() {
    let Some(disk) = Tmpfs::mount(192).await else {
        return;
    };
    std::fs::create_dir(disk.outside().join("lost+found")).unwrap();
    restore(&disk.outside());
    let mut node = disk.node_on(disk.inside(), MEMBER);
    assert_node_7(&Process::run(&mut node).await).await;
    assert!(disk.outside().join("lost+found").exists());
}

/// As in a systemd service: the directory is a symbolic link.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_restored_through_a_link_for_the_owner_of_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    let link = directory.path().join("link");
    let real = directory.path().join("real");
    std::fs::create_dir(&real).unwrap();
    symlink(&real, &link).unwrap();
    // Without the privilege the directory still belongs to this user.
    let _ = chown(&real, Some(65_532), Some(65_532));
    restore(&link);
    assert!(link.is_symlink());
    let owner = real.metadata().unwrap().uid();
    for file in std::fs::read_dir(&real).unwrap() {
        let file = file.unwrap();
        assert_eq!(file.metadata().unwrap().uid(), owner, "{file:?}");
    }
    assert_node_7(&Process::start(&link, MEMBER).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_restore_can_be_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let draft = directory.path().join("restoring");
    std::fs::create_dir(&draft).unwrap();
    std::fs::write(draft.join("CURRENT"), "MANIFEST-000005").unwrap();
    let words = ["unfinished restore", "run `dynamokv restore` again"];
    assert_refused(directory.path(), &["--bootstrap"], &words).await;
    // Snapshots may be on the disk of the data.
    restore_from(&directory.path().join("snapshots/monday"), directory.path());
    assert!(!draft.exists());
    assert_node_7(&Process::start(directory.path(), MEMBER).await).await;
}
