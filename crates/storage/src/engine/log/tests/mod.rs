mod model;

use std::path::{Path, PathBuf};

use super::*;
use crate::engine::EVERYTHING;
use crate::engine::tests::{holds, put, try_put};
use crate::testing::{Disk, FAMILIES, SimDisk, engine_suite};

struct TempFolder(tempfile::TempDir);

impl Disk for TempFolder {
    fn open(&mut self) -> Box<dyn Engine> {
        Box::new(open(self.0.path()))
    }

    /// The operating system keeps the log when the process ends; only a real power loss could lose
    /// it.
    fn lose_power(&mut self) {}

    fn lose_synced(&mut self) -> bool {
        change_last(self.0.path(), b"synced");
        true
    }
}

fn open(path: &Path) -> LogEngine {
    LogEngine::open(path, FAMILIES, &LogOptions::default()).unwrap()
}

fn logs(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| {
        segment::number_of_log(file.file_name().unwrap().to_str().unwrap()).is_some()
    });
    files.sort();
    files
}

/// Flips a bit in the last occurrence of these bytes.
fn change_last(folder: &Path, bytes: &[u8]) {
    let found = logs(folder).into_iter().rev().find_map(|file| {
        let content = std::fs::read(&file).unwrap();
        let mut places = content.windows(bytes.len());
        let place = places.rposition(|found| found == bytes)?;
        Some((file, content, place))
    });
    let (file, mut content, place) = found.unwrap();
    content[place] ^= 0x10;
    std::fs::write(file, content).unwrap();
}

#[test]
fn log_engine_conforms() {
    engine_suite(|| TempFolder(tempfile::tempdir().unwrap()));
}

#[test]
fn log_engine_on_a_simulated_disk_conforms() {
    engine_suite(|| SimFolder(SimDisk::new(1)));
}

struct SimFolder(SimDisk);

impl Disk for SimFolder {
    fn open(&mut self) -> Box<dyn Engine> {
        let files = Arc::new(self.0.clone());
        Box::new(LogEngine::open_on(files, FAMILIES, &by_hand()).unwrap())
    }

    fn lose_power(&mut self) {
        self.0.lose_unsynced();
    }
}

/// Small segments, and no thread.
fn by_hand() -> LogOptions {
    LogOptions {
        segment_bytes_max: 64 << 10,
        room_bytes_min: 0,
        upkeep: Upkeep::Manual,
    }
}

fn upkeep(engine: &LogEngine) {
    let steps = (0..10_000).take_while(|_| engine.run_upkeep().unwrap());
    assert!(steps.count() < 10_000, "it is done at some time");
}

fn write(engine: &LogEngine, number: u32, length: usize) {
    let mut batch = Batch::new();
    let key = number.to_be_bytes().to_vec();
    batch.put(&Family::OBJECTS, key, vec![number as u8; length]);
    engine.write(batch).unwrap();
}

#[test]
fn errors_name_a_folder_in_use_or_of_another_store() {
    let folder = tempfile::tempdir().unwrap();
    let held = open(folder.path());
    put(&held, "key");
    let error = LogEngine::open(folder.path(), FAMILIES, &by_hand()).unwrap_err();
    assert!(
        matches!(&error, Error::InUse { path, .. } if **path == *folder.path()),
        "{error}"
    );
    drop(held);
    let error = LogEngine::open(folder.path(), [Family::META], &by_hand()).unwrap_err();
    assert!(
        matches!(&error, Error::ForeignFamily { family, .. } if &**family == "default"),
        "{error}"
    );
    let file = folder.path().join("file");
    std::fs::write(&file, "in the way").unwrap();
    let error = LogEngine::open(&file, FAMILIES, &by_hand()).unwrap_err();
    assert!(matches!(error, Error::NotWritable { .. }), "{error}");
    let error = LogEngine::open_read_only(folder.path().join("none")).unwrap_err();
    assert!(matches!(error, Error::NoStore { .. }), "{error}");
}

#[test]
fn opening_for_reading_shows_everything_and_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    put(&open(folder.path()), "key");
    let content = || {
        let files = logs(folder.path()).into_iter();
        files
            .map(|file| std::fs::read(file).unwrap())
            .collect::<Vec<_>>()
    };
    let before = content();
    let engine = LogEngine::open_read_only(folder.path()).unwrap();
    assert!(holds(&engine, "key"));
    assert!(try_put(&engine, "other").is_err() && engine.sync().is_err());
    drop(engine);
    assert_eq!(content(), before);
}

#[test]
fn compaction_frees_the_space_of_overwritten_values() {
    const KEYS: u32 = 400;
    let disk = SimDisk::new(1);
    let files = || Arc::new(disk.clone());
    let engine = LogEngine::open_on(files(), FAMILIES, &by_hand()).unwrap();
    let old = engine.snapshot();
    let mut peak = 0;
    for n in 0..20 * KEYS {
        write(&engine, n * 7_919 % KEYS, 1_000);
        if n % 10 == 0 {
            engine.sync().unwrap();
            engine.run_upkeep().unwrap();
        }
        if n > KEYS {
            peak = peak.max(disk.used());
        }
    }
    let live = u64::from(KEYS) * 1_004;
    assert!(peak < live * 17 / 10, "{peak} bytes for {live}");
    assert_eq!(old.range(&Family::OBJECTS, EVERYTHING).unwrap().count(), 0);
    drop(old);

    let mut batch = Batch::new();
    batch.delete_range(&Family::OBJECTS, "", vec![0xff; 5]);
    engine.write(batch).unwrap();
    engine.sync().unwrap();
    upkeep(&engine);
    assert!(disk.used() < 200 << 10, "{} bytes for nothing", disk.used());
    drop(engine);
    let engine = LogEngine::open_on(files(), FAMILIES, &by_hand()).unwrap();
    let view = engine.snapshot();
    assert_eq!(view.range(&Family::OBJECTS, EVERYTHING).unwrap().count(), 0);
}

#[test]
fn a_snapshot_can_read_deleted_segments() {
    let folder = tempfile::tempdir().unwrap();
    let engine = LogEngine::open(folder.path(), FAMILIES, &by_hand()).unwrap();
    (0..200).for_each(|n| write(&engine, n, 1_000));
    let view = engine.snapshot();
    let first = logs(folder.path()).remove(0);
    for round in 0..5 {
        (0..200).for_each(|n| write(&engine, n, 1_000 + round));
        engine.sync().unwrap();
        upkeep(&engine);
    }
    assert!(!first.exists());
    let entries = view.range(&Family::OBJECTS, EVERYTHING).unwrap();
    assert_eq!(
        entries
            .filter(|entry| entry.as_ref().unwrap().1.len() == 1_000)
            .count(),
        200
    );
}

#[test]
fn after_a_full_disk_writes_work_again_without_a_restart() {
    let disk = SimDisk::new(1);
    let engine = LogEngine::open_on(Arc::new(disk.clone()), FAMILIES, &by_hand()).unwrap();
    put(&engine, "before");
    engine.sync().unwrap();
    disk.set_room(disk.used());
    (0..100).for_each(|n| write(&engine, n, 1_000));
    let error = engine.sync().unwrap_err();
    assert!(matches!(error, Error::DiskFull { .. }), "{error}");
    assert!(holds(&engine, "before") && engine.failure().is_none());
    assert!(engine.rewrite().is_err());
    disk.set_room(u64::MAX);
    engine.rewrite().unwrap();
    disk.kill();
    drop(engine);
    disk.lose_unsynced();
    disk.restart();
    let engine = LogEngine::open_on(Arc::new(disk), FAMILIES, &by_hand()).unwrap();
    let view = engine.snapshot();
    assert_eq!(
        view.range(&Family::OBJECTS, EVERYTHING).unwrap().count(),
        100
    );
}

#[test]
fn writes_are_refused_before_the_disk_is_completely_full() {
    let folder = tempfile::tempdir().unwrap();
    let options = LogOptions {
        room_bytes_min: u64::MAX,
        ..by_hand()
    };
    let engine = LogEngine::open(folder.path(), FAMILIES, &options).unwrap();
    let refused = try_put(&engine, "key").unwrap_err();
    assert!(matches!(refused, Error::DiskFull { .. }), "{refused}");
    assert!(engine.check_room().is_err() && !holds(&engine, "key"));
    let mut batch = Batch::new();
    batch.put(&Family::META, "fact", "x");
    engine.write(batch).unwrap();
}

#[test]
fn a_checkpoint_is_an_independent_log() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(&folder.path().join("live"));
    (0..300).for_each(|n| write(&engine, n, 1_000));
    let (copy, copied) = (folder.path().join("copy"), 300);
    engine.checkpoint(&copy).unwrap();
    put(&engine, "live alone");
    let error = engine.checkpoint(&copy).unwrap_err();
    assert!(matches!(error, Error::CheckpointExists { .. }), "{error}");
    let error = engine
        .checkpoint(&folder.path().join("no/parent"))
        .unwrap_err();
    assert!(matches!(error, Error::Checkpoint { .. }), "{error}");

    let other = open(&copy);
    assert!(!other.lost_synced_writes() && !holds(&other, "live alone"));
    let view = other.snapshot();
    assert_eq!(
        view.range(&Family::OBJECTS, EVERYTHING).unwrap().count(),
        copied
    );
    drop(view);
    (0..300).for_each(|n| write(&other, n, 10));
    drop((engine, other));
    let engine = open(&folder.path().join("live"));
    assert!(holds(&engine, "live alone") && !engine.lost_synced_writes());
    let value = engine.get(&Family::OBJECTS, &7_u32.to_be_bytes()).unwrap();
    assert_eq!(value.unwrap().len(), 1_000);
}

#[test]
fn a_damaged_value_is_an_error_until_a_rebuild_removes_it() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path());
    (0..300).for_each(|n| write(&engine, n, 1_000));
    // Its segment is complete and has an index file.
    engine.checkpoint(&folder.path().join("copy")).unwrap();
    drop(engine);
    change_last(folder.path(), &[123; 1_000]);
    let engine = open(folder.path());
    assert!(!engine.lost_synced_writes() && engine.failure().is_none());
    let read = |engine: &LogEngine, n: u32| engine.get(&Family::OBJECTS, &n.to_be_bytes());
    assert!(matches!(read(&engine, 123), Err(Error::Corrupted { .. })));
    assert!(matches!(engine.failure(), Some(Error::Corrupted { .. })));
    assert!(read(&engine, 122).unwrap().is_some());
    let view = engine.snapshot();
    let readable = view.range(&Family::OBJECTS, EVERYTHING).unwrap().flatten();
    assert_eq!(readable.count(), 299);
    drop(view);
    drop(engine);
    LogEngine::rebuild(folder.path(), FAMILIES, &by_hand()).unwrap();
    for _ in 0..2 {
        let engine = open(folder.path());
        assert!(engine.lost_synced_writes());
        assert_eq!(read(&engine, 123).unwrap(), None);
    }
    put(&open(folder.path()), "later");
    assert!(!open(folder.path()).lost_synced_writes());
}

#[test]
fn a_damaged_value_takes_no_other_value_of_its_batch_along() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path());
    let mut batch = Batch::new();
    for (key, value) in [("node", "identity"), ("other", "damaged")] {
        batch.put(&Family::META, key, value);
    }
    engine.write(batch).unwrap();
    engine.sync().unwrap();
    // This records how far the log was synced.
    put(&engine, "later");
    drop(engine);
    change_last(folder.path(), b"damaged");
    let engine = open(folder.path());
    assert!(engine.lost_synced_writes());
    let node = engine.get(&Family::META, b"node").unwrap();
    assert_eq!(node.unwrap(), "identity");
    assert_eq!(engine.get(&Family::META, b"other").unwrap(), None);
}

#[test]
fn the_thread_writes_a_mark_and_statistics_count() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path());
    put(&engine, "key");
    engine.sync().unwrap();
    let syncs = || engine.statistics().unwrap().unwrap().log_syncs;
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(20);
    while syncs() < 2 && std::time::Instant::now() < deadline {
        std::thread::yield_now();
    }
    let now = engine.statistics().unwrap().unwrap();
    assert_eq!(now.log_syncs, 2, "one for the mark");
    assert!(now.log_bytes > 0 && now.table_bytes == now.log_bytes && now.memory_bytes > 0);
}

#[test]
fn compaction_reports_a_complete_file_that_was_cut_short() {
    let folder = tempfile::tempdir().unwrap();
    let open = || LogEngine::open(folder.path(), FAMILIES, &by_hand()).unwrap();
    let engine = open();
    (0..200).for_each(|number| write(&engine, number, 1_000));
    engine.sync().unwrap();
    upkeep(&engine);
    drop(engine);
    let oldest = std::fs::File::options()
        .write(true)
        .open(&logs(folder.path())[0]);
    oldest.unwrap().set_len(10_000).unwrap();

    let engine = open();
    (0..500).for_each(|_| write(&engine, 199, 1_000));
    engine.sync().unwrap();
    let failure = (0..100).find_map(|_| engine.run_upkeep().err());
    assert!(
        matches!(failure, Some(Error::Corrupted { .. })),
        "{failure:?}"
    );
}
