//! Databases with one changed byte.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::*;
use crate::{ObjectStore, VerifyReport};

/// Changes one byte, at a position computed from the length.
fn change(file: &Path, place: impl FnOnce(usize) -> usize) {
    let mut bytes = std::fs::read(file).unwrap();
    let place = place(bytes.len());
    bytes[place] ^= 0x10;
    std::fs::write(file, bytes).unwrap();
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.is_file() && file.metadata().unwrap().len() > 0);
    files.sort();
    files
}

fn greatest(directory: &Path, ending: &str) -> PathBuf {
    let files = files(directory).into_iter();
    let files = files.filter(|file| file.extension().is_some_and(|end| end == ending));
    files
        .max_by_key(|file| file.metadata().unwrap().len())
        .unwrap()
}

/// Changes a byte of the log.
pub(super) fn in_log(directory: &Path, place: impl FnOnce(usize) -> usize) {
    change(&greatest(directory, "log"), place);
}

fn key(n: u64) -> Vec<u8> {
    // Spread evenly, like the keys of objects.
    let hash = xxhash_rust::xxh3::xxh3_64(&n.to_be_bytes());
    [&hash.to_be_bytes()[..], b"key"].concat()
}

fn write(engine: &RocksEngine, family: &Family, numbers: std::ops::Range<u64>, body: usize) {
    for n in numbers {
        let mut batch = Batch::new();
        batch.put(family, key(n), vec![n as u8; body]);
        engine.write(batch).unwrap();
    }
}

/// All readable entries, and the number of errors.
fn content(engine: &RocksEngine) -> (BTreeMap<(Family, Bytes), Bytes>, usize) {
    let view = engine.snapshot();
    let mut found = BTreeMap::new();
    let mut damaged = 0;
    for family in engine.families() {
        for entry in view.range(&family, EVERYTHING).unwrap() {
            match entry {
                Ok((key, value)) => {
                    let before = found.insert((family.clone(), key), value);
                    assert_eq!(before, None, "an entry came twice");
                }
                Err(Error::Corrupted { .. }) => damaged += 1,
                Err(error) => panic!("{error}"),
            }
        }
    }
    (found, damaged)
}

#[test]
fn damage_in_the_middle_of_the_log_is_reported_as_a_loss() {
    const WRITES: u64 = 1_500;
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), &FAMILIES).unwrap();
    for n in 0..WRITES {
        write(&engine, &Family::OBJECTS, n..n + 1, 100);
        if n % 50 == 49 {
            engine.sync().unwrap();
        }
    }
    drop(engine);
    in_log(directory.path(), |bytes| bytes / 2);
    let report = verify(directory.path()).unwrap();
    assert!(report.lost_synced_writes && !report.is_intact());

    let engine = open(directory.path(), &FAMILIES).unwrap();
    let found = content(&engine).0.len() as u64;
    assert!((WRITES / 4..WRITES * 3 / 4).contains(&found), "{found}");
    assert!(engine.lost_synced_writes());
}

fn verify(directory: &Path) -> crate::Result<VerifyReport> {
    ObjectStore::verify(&RocksEngine::open_read_only(
        directory,
        &RocksOptions::default(),
    )?)
}

/// A table of `count` records of 1 KiB.
fn table(directory: &Path, records: u64) {
    let engine = open(directory, &FAMILIES).unwrap();
    write(&engine, &Family::OBJECTS, 0..records, 1_000);
    write(&engine, &Family::META, 0..10, 10);
    engine.rewrite().unwrap();
}

#[test]
fn a_reversed_range_continues_after_a_damaged_block() {
    let directory = tempfile::tempdir().unwrap();
    table(directory.path(), 5_000);
    change(&greatest(directory.path(), "sst"), |bytes| bytes / 2);
    let engine = open(directory.path(), &FAMILIES).unwrap();
    let view = engine.snapshot();
    let ascending = view.range(&Family::OBJECTS, EVERYTHING).unwrap();
    let mut expected: Vec<_> = ascending.flatten().collect();
    expected.reverse();
    let descending = view.range_reversed(&Family::OBJECTS, EVERYTHING).unwrap();
    let (readable, damaged): (Vec<_>, Vec<_>) = descending.partition(Result::is_ok);
    assert!(matches!(damaged[..], [Err(Error::Corrupted { .. })]));
    assert!((4_900..5_000).contains(&expected.len()));
    assert!(readable.into_iter().flatten().eq(expected));
}

#[test]
fn a_rebuild_keeps_everything_outside_of_damaged_blocks() {
    const RECORDS: u64 = 5_000;
    let directory = tempfile::tempdir().unwrap();
    table(directory.path(), RECORDS);
    let place = |place: usize| move |bytes: usize| bytes * place / 10;
    change(&greatest(directory.path(), "sst"), place(3));
    change(&greatest(directory.path(), "sst"), place(7));

    let engine = open(directory.path(), &FAMILIES).unwrap();
    assert!(!engine.lost_synced_writes() && engine.failure().is_none());
    let (readable, damaged) = content(&engine);
    assert_eq!(damaged, 2);
    let lost = RECORDS + 10 - readable.len() as u64;
    assert!((6..=40).contains(&lost), "{lost} records about two blocks");
    let mut unreadable = 0;
    for n in 0..RECORDS {
        match engine.get(&Family::OBJECTS, &key(n)) {
            Ok(found) => assert_eq!(found, Some(vec![n as u8; 1_000].into())),
            Err(Error::Corrupted { .. }) => unreadable += 1,
            Err(error) => panic!("{error}"),
        }
    }
    assert!((2..=lost).contains(&unreadable), "{unreadable} of {lost}");
    assert!(matches!(engine.failure(), Some(Error::Corrupted { .. })));
    drop(engine);
    let report = verify(directory.path()).unwrap();
    assert_eq!(report.cut_short.len(), 2);

    RocksEngine::rebuild(directory.path(), FAMILIES, &RocksOptions::default()).unwrap();
    let engine = open(directory.path(), &FAMILIES).unwrap();
    assert!(engine.lost_synced_writes(), "two blocks are missing");
    assert_eq!(content(&engine), (readable, 0));
    write(&engine, &Family::OBJECTS, 0..RECORDS, 1_000);
    engine.sync().unwrap();
    assert!(engine.failure().is_none());
    drop(engine);
    let engine = open(directory.path(), &FAMILIES).unwrap();
    assert!(!engine.lost_synced_writes());
    assert_eq!(content(&engine).0.len() as u64, RECORDS + 10);
}

#[test]
fn a_compaction_that_reads_damage_fails_until_a_rebuild() {
    let directory = tempfile::tempdir().unwrap();
    // Two overlapping tables, since a compaction would only move a single one.
    table(directory.path(), 1_000);
    table(directory.path(), 1_000);
    change(&greatest(directory.path(), "sst"), |bytes| bytes / 2);
    let merge = |engine: &RocksEngine| {
        let all = None::<&[u8]>;
        let family = engine.handle(&Family::OBJECTS).unwrap();
        engine.db.compact_range_cf(family, all, all);
    };
    let engine = open(directory.path(), &FAMILIES).unwrap();
    merge(&engine);
    let failure = engine.failure();
    assert!(
        matches!(failure, Some(Error::Corrupted { .. })),
        "{failure:?}"
    );
    assert!(try_put(&engine, "refused").is_err());
    drop(engine);
    RocksEngine::rebuild(directory.path(), FAMILIES, &RocksOptions::default()).unwrap();
    let engine = open(directory.path(), &FAMILIES).unwrap();
    merge(&engine);
    put(&engine, "taken");
    assert!(engine.failure().is_none());
}

#[test]
fn an_interrupted_rebuild_is_completed() {
    let directory = tempfile::tempdir().unwrap();
    table(directory.path(), 100);
    let expected = content(&open(directory.path(), &FAMILIES).unwrap());
    // As after a process that ended while it moved the files.
    let moving = directory.path().join("moving");
    std::fs::create_dir(&moving).unwrap();
    for file in files(directory.path())
        .iter()
        .filter(|file| file.is_file())
        .skip(1)
    {
        std::fs::rename(file, moving.join(file.file_name().unwrap())).unwrap();
    }
    assert_eq!(
        content(&open(directory.path(), &FAMILIES).unwrap()),
        expected
    );
    assert!(!moving.exists());
    // As after a process that ended while it wrote them.
    std::fs::create_dir(directory.path().join("rebuilding")).unwrap();
    assert_eq!(
        content(&open(directory.path(), &FAMILIES).unwrap()),
        expected
    );
    RocksEngine::rebuild(directory.path(), FAMILIES, &RocksOptions::default()).unwrap();
    assert_eq!(
        content(&open(directory.path(), &FAMILIES).unwrap()),
        expected
    );
}

/// If `verify` finds no problem, nothing may be missing after a start.
#[test]
fn a_changed_byte_in_any_file_is_noticed_or_has_no_effect() {
    const BYTES_A_FILE: usize = 12;
    let directory = tempfile::tempdir().unwrap();
    let whole = directory.path().join("whole");
    table(&whole, 300);
    // A second table, and a log.
    let engine = open(&whole, &FAMILIES).unwrap();
    write(&engine, &Family::OBJECTS, 300..400, 1_000);
    engine.rewrite().unwrap();
    write(&engine, &Family::OBJECTS, 400..500, 1_000);
    engine.sync().unwrap();
    let expected = content(&engine).0;
    drop(engine);
    assert!(!verify(&whole).unwrap().lost_synced_writes);

    let mut tried = 0;
    let mut found = 0;
    for file in files(&whole) {
        let name = file.file_name().unwrap();
        let bytes = file.metadata().unwrap().len() as usize;
        // The first and last bytes, and some between.
        for nth in 0..BYTES_A_FILE.min(bytes) {
            let copy = directory.path().join("copy");
            std::fs::create_dir(&copy).unwrap();
            for file in files(&whole) {
                std::fs::copy(&file, copy.join(file.file_name().unwrap())).unwrap();
            }
            let place = nth * (bytes - 1) / (BYTES_A_FILE.min(bytes) - 1).max(1);
            change(&copy.join(name), |_| place);
            tried += 1;
            let is_found = match verify(&copy) {
                // The entries are no records, so `damaged_records` does not apply.
                Ok(report) => report.lost_synced_writes || !report.cut_short.is_empty(),
                Err(_) => true,
            };
            found += usize::from(is_found);
            if !is_found {
                let started = open(&copy, &FAMILIES);
                let started = started.map(|engine| content(&engine) == (expected.clone(), 0));
                assert!(
                    matches!(started, Ok(true)),
                    "byte {place} of {name:?} was not found: {started:?}"
                );
            }
            std::fs::remove_dir_all(&copy).unwrap();
        }
    }
    assert!(found > tried / 3, "{found} of {tried}");
}

/// Damage to any log is noticed, since no family keeps a log that the others do not need.
#[test]
fn a_database_with_damage_in_any_log_opens() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), &FAMILIES).unwrap();
    write(&engine, &Family::META, 0..10, 10);
    // Several write buffers of the other family.
    write(&engine, &Family::OBJECTS, 0..8_000, 1_000);
    engine.sync().unwrap();
    drop(engine);
    let logs = files(directory.path()).into_iter();
    for log in logs.filter(|file| file.extension().is_some_and(|end| end == "log")) {
        let whole = std::fs::read(&log).unwrap();
        change(&log, |bytes| bytes / 3);
        assert!(
            verify(directory.path()).unwrap().lost_synced_writes,
            "{log:?}"
        );
        std::fs::write(&log, whole).unwrap();
    }
    in_log(directory.path(), |bytes| bytes / 3);
    assert!(
        open(directory.path(), &FAMILIES)
            .unwrap()
            .lost_synced_writes()
    );
}
