mod damage;

use std::time::Instant;

use super::*;
use crate::Error;
use crate::engine::EVERYTHING;
use crate::engine::tests::{holds, put, try_put};
use crate::testing::{Disk, FAMILIES, directory_suite, engine_suite};

struct Directory(tempfile::TempDir);

impl Disk for Directory {
    fn open(&mut self) -> Box<dyn Engine> {
        Box::new(open(self.0.path(), &FAMILIES).unwrap())
    }

    /// The operating system keeps the log when the process ends; only a real power loss could lose
    /// it.
    fn lose_power(&mut self) {}

    fn lose_synced(&mut self) -> bool {
        damage::in_log(self.0.path(), |bytes| bytes - 1);
        true
    }
}

fn open(path: &std::path::Path, families: &[Family]) -> crate::Result<RocksEngine> {
    let options = RocksOptions {
        memory_bytes: 8 << 20,
        ..RocksOptions::default()
    };
    RocksEngine::open(path, families.iter().cloned(), &options)
}

#[test]
fn rocks_engine_conforms() {
    engine_suite(|| Directory(tempfile::tempdir().unwrap()));
}

#[test]
fn rocks_engine_conforms_in_a_directory() {
    let directory = tempfile::tempdir().unwrap();
    directory_suite(directory.path(), |path| {
        Ok(Box::new(open(path, &FAMILIES)?))
    });
}

#[test]
fn the_error_names_a_directory_in_use() {
    let directory = tempfile::tempdir().unwrap();
    let _held = open(directory.path(), &FAMILIES).unwrap();
    let error = open(directory.path(), &FAMILIES).unwrap_err();
    assert!(
        matches!(&error, Error::InUse { path, .. } if **path == *directory.path()),
        "{error}"
    );
}

#[test]
fn the_error_names_a_directory_that_cannot_be_created() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    std::fs::write(&file, "in the way").unwrap();
    for path in [file.clone(), file.join("below")] {
        let error = open(&path, &FAMILIES).unwrap_err();
        assert!(
            matches!(&error, Error::NotWritable { path: named, .. } if **named == *path),
            "{error}"
        );
    }
}

#[test]
fn a_foreign_family_is_an_error_and_a_missing_one_is_created() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path(), &[Family::DEFAULT, Family::META]).unwrap());
    let error = open(directory.path(), &[Family::DEFAULT]).unwrap_err();
    assert!(
        matches!(&error, Error::ForeignFamily { family, .. } if &**family == "meta"),
        "{error}"
    );
    assert!(
        error
            .to_string()
            .contains(&directory.path().display().to_string())
    );

    let grown = open(directory.path(), &FAMILIES).unwrap();
    assert_eq!(grown.families(), FAMILIES);
    put(&grown, "key");
}

#[test]
fn the_default_family_exists_only_if_requested() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), &[Family::META]).unwrap();
    assert!(matches!(
        try_put(&engine, "key"),
        Err(Error::UnknownFamily { .. })
    ));
    assert_eq!(engine.families(), [Family::META]);
}

#[test]
fn with_low_disk_space_only_store_entries_are_written() {
    let directory = tempfile::tempdir().unwrap();
    let options = RocksOptions {
        free_space_bytes_min: u64::MAX,
        ..RocksOptions::default()
    };
    let engine = RocksEngine::open(directory.path(), FAMILIES, &options).unwrap();
    for _ in 0..3 {
        let refused = try_put(&engine, "key").unwrap_err();
        assert!(matches!(refused, Error::DiskFull { .. }), "{refused}");
        let path = directory.path().display().to_string();
        assert!(refused.to_string().contains(&path), "{refused}");
    }
    let full = engine.check_free_space().unwrap_err();
    assert!(matches!(full, Error::DiskFull { .. }), "{full}");
    let mut batch = Batch::new();
    batch.put(&Family::META, "fact", "x");
    engine.write(batch).unwrap();
    engine.sync().unwrap();
    assert!(!holds(&engine, "key"));
}

#[cfg(unix)]
#[test]
fn no_file_claims_room_in_advance() {
    use std::os::unix::fs::MetadataExt;

    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), FAMILIES, &RocksOptions::default()).unwrap();
    put(&engine, "key");
    engine.sync().unwrap();

    let files = std::fs::read_dir(directory.path()).unwrap();
    let blocks = files.map(|file| file.unwrap().metadata().unwrap().blocks());
    let bytes = blocks.sum::<u64>() * 512;
    assert!(bytes < 1 << 20, "{bytes}");
}

#[test]
fn a_full_disk_takes_deletes_and_gets_their_room_back() {
    const KEYS: u32 = 256;
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), &FAMILIES).unwrap();
    let mut puts = Batch::new();
    let mut deletes = Batch::new();
    for key in (0..KEYS).map(|n| n.to_be_bytes().to_vec()) {
        // Not compressible.
        let value: Vec<u8> = (0..2_048u32)
            .flat_map(|n| xxhash_rust::xxh3::xxh3_64_with_seed(&key, n.into()).to_be_bytes())
            .collect();
        puts.put(&Family::OBJECTS, key.clone(), value);
        deletes.delete(&Family::OBJECTS, key);
    }
    engine.write(puts).unwrap();
    engine.rewrite().unwrap();
    drop(engine);

    // Writes need half as much again as the disk has, and deletes less than half of it.
    let free = crate::engine::free_space::free_bytes(directory.path()).unwrap();
    let options = RocksOptions {
        free_space_bytes_min: free + free / 2,
        ..RocksOptions::default()
    };
    let engine = RocksEngine::open(directory.path(), FAMILIES, &options).unwrap();
    let table_bytes = || engine.statistics().unwrap().unwrap().table_bytes;
    assert!(table_bytes() > 4 << 20 && try_put(&engine, "key").is_err());
    engine.write(deletes).unwrap();
    let began = std::time::Instant::now();
    while table_bytes() > 1 << 20 {
        assert!(began.elapsed().as_secs() < 60, "{} bytes", table_bytes());
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
}

#[test]
fn the_error_names_a_damaged_directory() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path(), &FAMILIES).unwrap());
    std::fs::write(directory.path().join("CURRENT"), "MANIFEST-999999\n").unwrap();
    let error = open(directory.path(), &FAMILIES).unwrap_err().to_string();
    assert!(
        error.contains(&directory.path().display().to_string()),
        "{error}"
    );
}

#[test]
fn a_checkpoint_of_a_running_engine_has_a_prefix_of_whole_batches() {
    const BEFORE: u32 = 200;
    let directory = tempfile::tempdir().unwrap();
    let engine = open(&directory.path().join("live"), &FAMILIES).unwrap();
    // Batch n writes n into two families.
    let write = |n: u32| {
        let mut batch = Batch::new();
        for family in [Family::DEFAULT, Family::OBJECTS] {
            batch.put(&family, n.to_be_bytes().to_vec(), "x");
        }
        engine.write(batch).unwrap();
    };
    (0..BEFORE).for_each(write);
    let copy = directory.path().join("copy");
    let done = std::sync::atomic::AtomicBool::new(false);
    let written = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut n = BEFORE;
            while !done.load(std::sync::atomic::Ordering::Acquire) {
                write(n);
                n += 1;
            }
            n
        });
        engine.checkpoint(&copy).unwrap();
        done.store(true, std::sync::atomic::Ordering::Release);
        writer.join().unwrap()
    });

    let keys = |engine: &RocksEngine, family| {
        let view = engine.snapshot();
        let entries = view.range(&family, EVERYTHING).unwrap();
        entries.map(|entry| entry.unwrap().0).collect::<Vec<_>>()
    };
    let copied = open(&copy, &FAMILIES).unwrap();
    let found = keys(&copied, Family::DEFAULT);
    assert!((BEFORE as usize..=written as usize).contains(&found.len()));
    let expected = (0..found.len() as u32).map(|n| n.to_be_bytes().to_vec());
    assert!(found.iter().map(|key| key.to_vec()).eq(expected), "a gap");
    assert_eq!(found, keys(&copied, Family::OBJECTS));

    // The two copies are independent from now on.
    put(&copied, "copy alone");
    assert!(!holds(&engine, "copy alone"));
    assert_eq!(keys(&engine, Family::DEFAULT).len(), written as usize);
}

#[test]
fn a_failed_checkpoint_names_its_directory_and_changes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(&directory.path().join("live"), &FAMILIES).unwrap();
    put(&engine, "key");
    let taken = directory.path().join("taken");
    std::fs::create_dir(&taken).unwrap();
    let error = engine.checkpoint(&taken).unwrap_err();
    assert!(
        matches!(&error, Error::CheckpointExists { path } if **path == *taken),
        "{error}"
    );
    assert_eq!(std::fs::read_dir(&taken).unwrap().count(), 0);

    let orphan = directory.path().join("no/such/parent");
    let error = engine.checkpoint(&orphan).unwrap_err();
    assert!(
        matches!(&error, Error::Checkpoint { path, .. } if **path == *orphan),
        "{error}"
    );
    put(&engine, "later");
    engine.checkpoint(&directory.path().join("free")).unwrap();
}

#[test]
fn one_setting_limits_the_memory_for_any_load() {
    const BUDGET: usize = 8 << 20;
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), &FAMILIES).unwrap();
    let mut random = fastrand::Rng::with_seed(1);
    let mut body = || -> Vec<u8> { (0..64 << 10).map(|_| random.u8(..)).collect() };
    let mut peak = 0;
    // Five times the memory limit, in two families, read again while it is written.
    for n in 0..640_u32 {
        let family = [Family::OBJECTS, Family::DEFAULT][n as usize % 2].clone();
        let mut batch = Batch::new();
        batch.put(&family, n.to_be_bytes().to_vec(), body());
        engine.write(batch).unwrap();
        let earlier = (n / 2).to_be_bytes();
        engine.get(&family, &earlier).unwrap();
        let now = engine.statistics().unwrap().unwrap();
        assert_eq!(now.memory_bytes_max, BUDGET as u64);
        peak = peak.max(now.memory_bytes);
    }
    // Pinned blocks and the arena of a buffer may exceed the limit.
    assert!(peak <= (BUDGET + (2 << 20)) as u64, "{peak} bytes");
    assert!(peak >= (1 << 20) as u64, "something was counted: {peak}");
}

#[test]
fn empty_families_leave_the_write_buffers_to_the_writers() {
    for count in [8, 9, 200] {
        let directory = tempfile::tempdir().unwrap();
        let families = (0..count).map(|number| Family::new(&format!("f{number}")).unwrap());
        let engine =
            RocksEngine::open(directory.path(), families, &RocksOptions::default()).unwrap();

        let used = engine.setup.write_buffers.get_usage();
        assert!(used < 8 << 20, "{count} families take {used} bytes");
    }
}

#[test]
fn statistics_count_hits_misses_and_written_bytes() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), &FAMILIES).unwrap();
    put(&engine, "key");
    engine.sync().unwrap();
    let written = engine.statistics().unwrap().unwrap();
    assert!(
        written.log_bytes > 0 && written.log_syncs > 0,
        "{written:?}"
    );
    assert!(written.write_buffer_bytes > 0, "{written:?}");
    assert!(!written.writes_stopped && written.background_errors == 0);
    drop(engine);

    let engine = open(directory.path(), &FAMILIES).unwrap();
    let before = engine.statistics().unwrap().unwrap();
    assert!(before.table_bytes > 0, "{before:?}");
    assert!(holds(&engine, "key"));
    let cold = engine.statistics().unwrap().unwrap();
    assert!(cold.cache_misses > before.cache_misses, "{cold:?}");
    assert!(holds(&engine, "key"));
    let warm = engine.statistics().unwrap().unwrap();
    assert!(warm.cache_hits > cold.cache_hits, "{warm:?}");
    assert_eq!(warm.cache_misses, cold.cache_misses);
    assert!(!holds(&engine, "other"));
    let filtered = engine.statistics().unwrap().unwrap();
    assert!(filtered.filter_hits > warm.filter_hits, "{filtered:?}");
}

/// Delays by the common limit of all write buffers, which RocksDB's own counter does not include.
#[test]
fn the_time_that_writers_wait_for_memory_is_counted() {
    let directory = tempfile::tempdir().unwrap();
    let options = RocksOptions {
        memory_bytes: 4 << 20,
        background_bytes_per_sec_max: 1 << 20,
        ..RocksOptions::default()
    };
    let engine = RocksEngine::open(directory.path(), FAMILIES, &options).unwrap();
    let write = |key: &'static str| {
        let mut batch = Batch::new();
        batch.put(&Family::OBJECTS, key, vec![1; 3 << 20]);
        engine.write(batch).unwrap();
    };
    let stalled = || engine.statistics().unwrap().unwrap().stalled;

    // One value exceeds the buffers, and only the next write starts their flush.
    let began = Instant::now();
    write("first");
    assert!(engine.setup.write_buffers_are_full());
    let delay = std::time::Duration::from_millis(20);
    engine
        .stalls
        .watch(&engine.setup, || std::thread::sleep(delay));
    let before = stalled();
    assert!(before >= delay, "{before:?}");

    write("second");
    let after = stalled();
    assert!(before < after && after <= began.elapsed(), "{after:?}");
}

#[cfg(unix)]
#[test]
fn an_exceeded_quota_is_a_full_disk() {
    for code in [rustix::io::Errno::DQUOT, rustix::io::Errno::NOSPC] {
        let text = std::io::Error::from(code).to_string();
        assert!(super::is_lack_of_space(&text), "{text}");
    }
}

#[test]
fn a_scan_evicts_nothing_from_the_block_cache() {
    let directory = tempfile::tempdir().unwrap();
    put(&open(directory.path(), &FAMILIES).unwrap(), "key");

    let engine = open(directory.path(), &FAMILIES).unwrap();
    let view = engine.snapshot();
    assert_eq!(view.range(&Family::DEFAULT, EVERYTHING).unwrap().count(), 1);
    let scanned = engine.statistics().unwrap().unwrap();
    assert!(holds(&engine, "key"));
    let read = engine.statistics().unwrap().unwrap();
    assert!(read.cache_misses > scanned.cache_misses, "{read:?}");
}

#[test]
fn snapshots_merge_pending_puts_in_both_directions() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(
        directory.path(),
        [Family::OBJECTS],
        &RocksOptions::default(),
    );
    let engine = engine.unwrap();

    // Each of three keys is absent, stored, pending, or both.
    for case in 0..64_u8 {
        let mut expected = std::collections::BTreeMap::new();
        for (keys, value) in [(case, "stored"), (case >> 3, "pending")] {
            engine.flush().unwrap();
            for key in (0..3).filter(|key| keys >> key & 1 == 1) {
                let mut batch = Batch::new();
                batch.put(&Family::OBJECTS, vec![case, key], value);
                engine.write(batch).unwrap();
                expected.insert(Bytes::from(vec![case, key]), Bytes::from(value));
            }
        }

        let snapshot = engine.snapshot();
        let range = (
            std::ops::Bound::Included(&[case][..]),
            std::ops::Bound::Unbounded,
        );
        let ascending = snapshot.range(&Family::OBJECTS, range).unwrap();
        assert!(ascending.flatten().eq(expected.clone()), "{case}");
        let descending = snapshot.range_reversed(&Family::OBJECTS, range).unwrap();
        assert!(
            descending.flatten().eq(expected.into_iter().rev()),
            "{case}"
        );
    }
}

#[test]
fn the_last_level_is_compressed_while_it_is_the_base_level() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), &[Family::DEFAULT]).unwrap();
    for _ in 0..2 {
        let mut batch = Batch::new();
        batch.put(&Family::DEFAULT, "key", vec![7; 1 << 20]);
        engine.write(batch).unwrap();
        engine.rewrite().unwrap();
    }

    engine.db.compact_range(None::<&[u8]>, None::<&[u8]>);
    let bytes: usize = engine
        .db
        .live_files()
        .unwrap()
        .iter()
        .map(|table| table.size)
        .sum();
    assert!(bytes < 100 << 10, "{bytes}");
}
