mod compaction;
mod damage;
mod model;

use std::path::{Path, PathBuf};

use super::*;
use crate::engine::EVERYTHING;
use crate::engine::tests::{holds, put, try_put};
use crate::testing::{Disk, FAMILIES, SimDisk, engine_suite};
use crate::tier::by_tier;

struct TempDirectory(tempfile::TempDir);

impl Disk for TempDirectory {
    fn open(&mut self) -> Box<dyn Engine> {
        // A file system in memory may be smaller than the default reserve.
        let mut options = LogOptions::default();
        options.free_space_bytes_min = by_tier(0, options.free_space_bytes_min);
        Box::new(LogEngine::open(self.0.path(), FAMILIES, &options).unwrap())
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

fn logs(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| {
        segment::number_of_log(file.file_name().unwrap().to_str().unwrap()).is_some()
    });
    files.sort();
    files
}

/// Flips a bit in the last occurrence of these bytes.
fn change_last(directory: &Path, bytes: &[u8]) {
    let found = logs(directory).into_iter().rev().find_map(|file| {
        let content = std::fs::read(&file).unwrap();
        let mut extents = content.windows(bytes.len());
        let extent = extents.rposition(|found| found == bytes)?;
        Some((file, content, extent))
    });
    let (file, mut content, extent) = found.unwrap();
    content[extent] ^= 0x10;
    std::fs::write(file, content).unwrap();
}

#[test]
fn log_engine_conforms() {
    // In memory, a sync takes no time.
    let parent = by_tier("/dev/shm".into(), std::env::temp_dir());
    let directory = || tempfile::tempdir_in(&parent).or_else(|_| tempfile::tempdir());
    engine_suite(|| TempDirectory(directory().unwrap()));
}

#[test]
fn log_engine_on_a_simulated_disk_conforms() {
    engine_suite(|| SimDirectory(SimDisk::new(1)));
}

struct SimDirectory(SimDisk);

impl Disk for SimDirectory {
    fn open(&mut self) -> Box<dyn Engine> {
        let files = Arc::new(self.0.clone());
        Box::new(LogEngine::open_on(files, FAMILIES, &by_hand()).unwrap())
    }

    fn kill_and_open(&mut self, engine: Box<dyn Engine>) -> Box<dyn Engine> {
        self.0 = self.0.take_over();
        drop(engine);
        self.open()
    }

    fn lose_power(&mut self) {
        self.0.lose_unsynced();
    }
}

/// Small segments, and no thread.
fn by_hand() -> LogOptions {
    LogOptions {
        segment_bytes_max: 64 << 10,
        free_space_bytes_min: 0,
        upkeep: Upkeep::Manual,
        buffers_writes: true,
    }
}

fn open_on(disk: &SimDisk) -> LogEngine {
    LogEngine::open_on(Arc::new(disk.clone()), FAMILIES, &by_hand()).unwrap()
}

/// Opens the log again after the end of its process.
fn crash(engine: LogEngine, disk: &SimDisk) -> LogEngine {
    disk.kill();
    drop(engine);
    disk.restart();
    open_on(disk)
}

fn read(engine: &LogEngine, number: u32) -> Result<Option<Bytes>> {
    engine.get(&Family::OBJECTS, &number.to_be_bytes())
}

fn delete(engine: &LogEngine, number: u32) {
    let mut batch = Batch::new();
    batch.delete(&Family::OBJECTS, number.to_be_bytes().to_vec());
    engine.write(batch).unwrap();
    engine.flush().unwrap();
}

#[test]
fn a_write_survives_the_end_of_the_process_unless_it_may_be_buffered() {
    for buffers_writes in [LogOptions::default().buffers_writes, true] {
        let disk = SimDisk::new(1);
        let options = LogOptions {
            buffers_writes,
            ..by_hand()
        };
        let engine = LogEngine::open_on(Arc::new(disk.clone()), FAMILIES, &options).unwrap();
        write(&engine, 1, 10);

        let engine = crash(engine, &disk);
        assert_eq!(read(&engine, 1).unwrap().is_some(), !buffers_writes);
    }
    assert!(!LogOptions::default().buffers_writes);
}

/// Writes each of these keys with 1,000 bytes, and runs the background work.
fn fill(engine: &LogEngine, numbers: impl IntoIterator<Item = u32>) {
    for number in numbers {
        write(engine, number, 1_000);
        engine.flush().unwrap();
        upkeep(engine);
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
fn errors_name_a_directory_in_use_or_of_another_store() {
    let directory = tempfile::tempdir().unwrap();
    let held = open(directory.path());
    put(&held, "key");
    let error = LogEngine::open(directory.path(), FAMILIES, &by_hand()).unwrap_err();
    assert!(
        matches!(&error, Error::InUse { path, .. } if **path == *directory.path()),
        "{error}"
    );
    drop(held);
    let error = LogEngine::open(directory.path(), [Family::META], &by_hand()).unwrap_err();
    assert!(
        matches!(&error, Error::ForeignFamily { family, .. } if &**family == "default"),
        "{error}"
    );
    let file = directory.path().join("file");
    std::fs::write(&file, "in the way").unwrap();
    let error = LogEngine::open(&file, FAMILIES, &by_hand()).unwrap_err();
    assert!(matches!(error, Error::NotWritable { .. }), "{error}");
    let error = LogEngine::open_read_only(directory.path().join("none")).unwrap_err();
    assert!(matches!(error, Error::NoStore { .. }), "{error}");
}

#[test]
fn opening_for_reading_shows_everything_and_changes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    put(&open(directory.path()), "key");
    let content = || {
        let files = logs(directory.path()).into_iter();
        files
            .map(|file| std::fs::read(file).unwrap())
            .collect::<Vec<_>>()
    };
    let before = content();
    let engine = LogEngine::open_read_only(directory.path()).unwrap();
    assert!(holds(&engine, "key"));
    assert!(try_put(&engine, "other").is_err() && engine.sync().is_err());
    drop(engine);
    assert_eq!(content(), before);
}

#[test]
fn after_a_full_disk_writes_work_again_without_a_restart() {
    let disk = SimDisk::new(1);
    let engine = LogEngine::open_on(Arc::new(disk.clone()), FAMILIES, &by_hand()).unwrap();
    put(&engine, "before");
    engine.sync().unwrap();
    disk.set_free_space(disk.used());
    (0..100).for_each(|n| write(&engine, n, 1_000));
    let error = engine.sync().unwrap_err();
    assert!(matches!(error, Error::DiskFull { .. }), "{error}");
    assert!(holds(&engine, "before") && engine.failure().is_none());
    assert!(engine.rewrite().is_err());
    disk.set_free_space(u64::MAX);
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
    let directory = tempfile::tempdir().unwrap();
    let options = LogOptions {
        free_space_bytes_min: u64::MAX,
        ..by_hand()
    };
    let engine = LogEngine::open(directory.path(), FAMILIES, &options).unwrap();
    let refused = try_put(&engine, "key").unwrap_err();
    assert!(matches!(refused, Error::DiskFull { .. }), "{refused}");
    assert!(engine.check_free_space().is_err() && !holds(&engine, "key"));
    let mut batch = Batch::new();
    batch.put(&Family::META, "fact", "x");
    engine.write(batch).unwrap();
}

#[test]
fn a_checkpoint_is_an_independent_log() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(&directory.path().join("live"));
    (0..300).for_each(|n| write(&engine, n, 1_000));
    let copy = directory.path().join("copy");
    let copied = 300;
    engine.checkpoint(&copy).unwrap();
    put(&engine, "live alone");
    let error = engine.checkpoint(&copy).unwrap_err();
    assert!(matches!(error, Error::CheckpointExists { .. }), "{error}");
    let error = engine
        .checkpoint(&directory.path().join("no/parent"))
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
    let engine = open(&directory.path().join("live"));
    assert!(holds(&engine, "live alone") && !engine.lost_synced_writes());
    let value = engine.get(&Family::OBJECTS, &7_u32.to_be_bytes()).unwrap();
    assert_eq!(value.unwrap().len(), 1_000);
}

#[test]
fn the_thread_writes_a_mark_and_statistics_count() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    put(&engine, "key");
    engine.sync().unwrap();
    let syncs = || engine.statistics().unwrap().unwrap().log_syncs;
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while syncs() < 2 && std::time::Instant::now() < deadline {
        std::thread::yield_now();
    }
    let now = engine.statistics().unwrap().unwrap();
    assert_eq!(now.log_syncs, 2, "one for the mark");
    assert!(now.log_bytes > 0 && now.table_bytes == now.log_bytes && now.memory_bytes > 0);
}

#[test]
fn few_files_are_open_and_a_lack_of_descriptors_passes() {
    let disk = SimDisk::new(1);
    let engine = open_on(&disk);
    engine.limit_open_files(4);
    fill(&engine, 0..2_000);
    (0..2_000).for_each(|n| assert!(read(&engine, n).unwrap().is_some()));
    assert!(disk.list().unwrap().len() > 50 && disk.open_files() <= 6);

    // The segment and `SYNCED` stay open.
    disk.set_open_files_max(2);
    engine.limit_open_files(0);
    (0..200).for_each(|n| write(&engine, 2_000 + n, 1_000));
    engine.sync().unwrap();
    assert!(matches!(read(&engine, 0), Err(Error::Engine { .. })));
    assert!(engine.failure().is_none() && engine.losses().is_empty());
    disk.set_open_files_max(4);
    engine.limit_open_files(100);
    fill(&engine, 2_200..2_400);
    (0..2_400).for_each(|n| assert!(read(&engine, n).unwrap().is_some()));
}

#[test]
fn zeros_are_written_ahead_only_for_small_syncs() {
    let surplus = |writes_a_sync: u32| {
        let disk = SimDisk::new(1);
        let options = LogOptions::default();
        let options = LogOptions {
            upkeep: Upkeep::Manual,
            buffers_writes: true,
            ..options
        };
        let engine = LogEngine::open_on(Arc::new(disk.clone()), FAMILIES, &options).unwrap();
        for number in 1..=6_400 {
            write(&engine, number, 1_000);
            if number % writes_a_sync == 0 {
                engine.sync().unwrap();
            }
        }
        disk.used() - engine.statistics().unwrap().unwrap().table_bytes
    };
    assert!(surplus(4) > 100 << 10 && surplus(400) < 100);
}

/// Earlier releases know the kinds of steps 1 to 6, and refuse a directory with an unknown family.
#[test]
fn a_held_format_stays_and_a_newer_one_begins_with_an_unknown_family() {
    let disk = SimDisk::new(1);
    let first_new_step = || {
        let names = disk.list().unwrap();
        let numbers = names.iter().filter_map(|name| segment::number_of_log(name));
        let scans = numbers.map(|number| scan::Scan::read(&disk, number).unwrap());
        let has = |scan: &scan::Scan, bytes: &[u8]| {
            scan.steps
                .windows(bytes.len())
                .position(|found| found == bytes)
        };
        let found = scans.map(|scan| (has(&scan, b"format-8"), has(&scan, b"\x10\x04\x00\x00")));
        found.collect::<Vec<_>>()
    };
    let engine = open_on(&disk);
    engine.hold_format(true);
    fill(&engine, (0..200).chain((0..1_000).map(|n| n % 10)));
    assert!(first_new_step().iter().all(|found| found.0.is_none()));
    assert!(
        disk.open(&segment::log_name(1)).is_err(),
        "the oldest goes first"
    );

    engine.hold_format(false);
    fill(&engine, 0..500);
    let engine = crash(engine, &disk);
    engine.hold_format(true);
    fill(&engine, 0..500);
    let found = first_new_step();
    let used = found.iter().filter(|(_, step)| step.is_some());
    assert!(used.clone().count() > 5);
    assert!(
        used.clone()
            .all(|(family, step)| family.is_some() && family < step)
    );
}
