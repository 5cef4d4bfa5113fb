//! The log engine on a disk that loses files, fails a sync once, is slow, or runs out of space and
//! descriptors. Each planted bug breaks a promise that holds without it.
#![allow(clippy::unwrap_used)]

use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use dynamokv_storage::engine::log::{Files, Upkeep};
use dynamokv_storage::planted;
use dynamokv_storage::testing::{FAMILIES, SimDisk, directory_suite};
use dynamokv_storage::{Batch, Engine, Error, Family, LogEngine, LogOptions, Result};

const FAMILY: Family = Family::OBJECTS;
const FILE_BYTES: u32 = 4 << 10;
const RESERVE_BYTES: u64 = 256 << 10;
const TIMEOUT: Duration = Duration::from_secs(60);

fn open_with(disk: &SimDisk, segment_bytes_max: u32) -> LogEngine {
    let options = LogOptions {
        segment_bytes_max,
        free_space_bytes_min: RESERVE_BYTES,
        upkeep: Upkeep::Manual,
        buffers_writes: true,
    };
    let engine = LogEngine::open_on(Arc::new(disk.clone()), FAMILIES, &options).unwrap();
    engine.hold_format(false);
    engine
}

fn open(disk: &SimDisk) -> LogEngine {
    open_with(disk, FILE_BYTES)
}

/// Writes a value of 100 bytes that begins with `text`, or a delete, and flushes it.
fn write(engine: &LogEngine, key: impl ToString, text: Option<&str>) -> Result<()> {
    let mut batch = Batch::new();
    match text {
        Some(text) => batch.put(&FAMILY, key.to_string(), format!("{text:100}")),
        None => batch.delete(&FAMILY, key.to_string()),
    };
    engine.write(batch)?;
    engine.flush()
}

fn write_all(engine: &LogEngine, keys: impl Iterator<Item = u32>, text: Option<&str>) {
    keys.for_each(|key| write(engine, key, text).unwrap());
    engine.sync().unwrap();
}

fn read(engine: &LogEngine, key: impl ToString) -> Result<Option<String>> {
    let value = engine.get(&FAMILY, key.to_string().as_bytes())?;
    Ok(value.map(|value| String::from_utf8_lossy(&value).trim_end().to_owned()))
}

fn has(engine: &LogEngine, key: impl ToString, text: &str) -> bool {
    read(engine, key).is_ok_and(|found| found.as_deref() == Some(text))
}

fn finish_upkeep(engine: &LogEngine) {
    while engine.run_upkeep().unwrap() {}
}

/// Overwrites other keys until the files are due for compaction several times over.
fn churn(engine: &LogEngine) {
    for _ in 0..20 {
        write_all(engine, 1_000..1_100, Some("churn"));
        finish_upkeep(engine);
    }
}

fn newest_log(disk: &SimDisk) -> String {
    let mut names = disk.names().into_iter();
    names.rfind(|name| name.starts_with("log-")).unwrap()
}

fn holds_unless(bug: &'static str, holds: impl Fn(Option<&'static str>) -> bool) {
    assert!(planted::with(None, || holds(None)), "without {bug}");
    let planted = Some(bug);
    assert!(
        !planted::with(planted, || holds(planted)),
        "{bug} is missed"
    );
}

#[test]
fn the_log_engine_conforms_in_a_directory() {
    let options = LogOptions {
        segment_bytes_max: 64 << 10,
        ..LogOptions::default()
    };
    directory_suite(tempfile::tempdir().unwrap().path(), |path| {
        Ok(Box::new(LogEngine::open(path, FAMILIES, &options)?))
    });
}

#[test]
fn a_log_that_was_cut_short_is_reported() {
    let holds = |seed| {
        let disk = SimDisk::new(seed);
        let engine = open(&disk);
        for key in 0..20 {
            write_all(&engine, key..key + 1, Some("synced"));
        }
        let disk = disk.take_over();
        disk.cut_file(Some(&newest_log(&disk))).unwrap();
        let engine = open(&disk);
        engine.lost_synced_writes() || (0..20).all(|key| has(&engine, key, "synced"))
    };
    holds_unless("log-end-trusted", |_| (0..20).all(holds));
}

/// Linux reports a failed sync once, so the second of two threads gets no error from the disk.
#[test]
fn a_sync_fails_if_one_before_it_has_failed_in_another_thread() {
    holds_unless("log-sync-failure-missed", |bug| {
        let disk = SimDisk::new(1);
        let engine = open(&disk);
        write(&engine, "first", Some("lost")).unwrap();
        let (failed, has_failed) = mpsc::channel();
        let watched = disk.clone();
        disk.on_failed_sync(move || {
            // The failure is on its way to the engine until the other sync has flushed.
            let calls = watched.calls();
            failed.send(()).unwrap();
            let deadline = Instant::now() + TIMEOUT;
            while watched.calls() == calls && Instant::now() < deadline {
                thread::yield_now();
            }
        });
        disk.fail_next_sync();
        thread::scope(|threads| {
            threads.spawn(|| planted::with(bug, || engine.sync().unwrap_err()));
            has_failed.recv_timeout(TIMEOUT).unwrap();
            let mut batch = Batch::new();
            batch.put(&FAMILY, "second", "value");
            engine.write(batch).and_then(|()| engine.sync()).is_err()
        })
    });
}

#[test]
fn no_older_value_takes_the_place_of_a_lost_one() {
    let holds = |damage: fn(&SimDisk, &str) -> bool| {
        let disk = SimDisk::new(1);
        let engine = open(&disk);
        write(&engine, "key", Some("older")).unwrap();
        write_all(&engine, 0..100, Some("stays"));
        write_all(&engine, 1_000..1_050, Some("churn"));
        write(&engine, "key", Some("latest")).unwrap();
        let log = newest_log(&disk);
        write_all(&engine, 1_050..1_100, Some("churn"));
        drop(engine);
        assert!(damage(&disk, &log));
        (0..3).all(|_| {
            let engine = open(&disk);
            let is_lost = || matches!(read(&engine, "key"), Err(Error::Corrupted { .. }));
            let was_lost = is_lost();
            churn(&engine);
            was_lost && is_lost()
        })
    };
    holds_unless("log-loss-forgotten", |_| {
        holds(|disk, _| disk.replace(b"latest", b"broken"))
            && holds(|disk, log| disk.lose_file(Some(log)).is_some())
            && holds(|disk, log| disk.open(log).and_then(|file| file.truncate(1)).is_ok())
    });
}

#[test]
fn a_deleted_value_stays_deleted_when_the_file_of_the_delete_is_compacted() {
    holds_unless("log-deletion-dropped", |_| {
        let disk = SimDisk::new(1);
        let engine = open(&disk);
        // The files of these values stay almost full, and so stay.
        let deleted = || (0..300).step_by(30);
        write_all(&engine, 0..300, Some("old"));
        churn(&engine);
        write_all(&engine, deleted(), None);
        churn(&engine);
        drop(engine);
        let engine = open(&disk);
        deleted().all(|key| matches!(read(&engine, key), Ok(None)))
    });
}

#[test]
fn a_step_of_compaction_makes_few_reads_and_a_slow_one_holds_up_no_writer() {
    const KEYS: u32 = 20_000;
    const READS_MAX: u64 = 2_000;
    let disk = SimDisk::new(1);
    let engine = open_with(&disk, 1 << 20);
    write_all(&engine, 0..KEYS, Some("old"));
    write_all(&engine, (0..KEYS).filter(|key| key % 4 != 0), None);

    let (reading, is_reading) = mpsc::channel();
    let (go, may_go) = mpsc::channel::<()>();
    let may_go = Mutex::new(may_go);
    disk.on_read(move || {
        // Both return at once after the first read.
        let _ = reading.send(());
        let waited = may_go.lock().unwrap().recv_timeout(TIMEOUT);
        assert_ne!(
            waited,
            Err(mpsc::RecvTimeoutError::Timeout),
            "a writer waits"
        );
    });
    thread::scope(|threads| {
        threads.spawn(|| {
            let mut has_more = true;
            while has_more {
                let before = disk.reads();
                has_more = engine.run_upkeep().unwrap();
                let reads = disk.reads() - before;
                assert!(reads <= READS_MAX, "{reads} reads in one step");
            }
        });
        is_reading.recv_timeout(TIMEOUT).unwrap();
        write_all(&engine, 0..1, Some("new"));
        drop(go);
    });
    assert!(has(&engine, 0, "new") && has(&engine, 4, "old"));
}

#[test]
fn a_lack_of_descriptors_passes() {
    let disk = SimDisk::new(1);
    let engine = open(&disk);
    write_all(&engine, 0..500, Some("value"));
    finish_upkeep(&engine);
    disk.set_open_files_max(0);
    for key in 500..1_000 {
        // Each call may fail, but none for good.
        let _ = write(&engine, key, Some("value")).and_then(|()| engine.sync());
        let _ = (read(&engine, key - 500), engine.run_upkeep());
    }
    disk.set_open_files_max(usize::MAX);
    assert!(engine.failure().is_none() && engine.losses().is_empty());
    write_all(&engine, 500..1_000, Some("value"));
    finish_upkeep(&engine);
    assert!((0..1_000).all(|key| has(&engine, key, "value")));
    let disk = disk.take_over();
    disk.lose_unsynced();
    let engine = open(&disk);
    assert!((0..1_000).all(|key| has(&engine, key, "value")));
}

#[test]
fn a_full_disk_takes_deletes_and_then_writes_again() {
    holds_unless("reserve-refused", |_| {
        let disk = SimDisk::new(1);
        disk.set_free_space(2 * RESERVE_BYTES);
        let engine = open(&disk);
        let fill = |first: u32| {
            let is_taken = |key: &u32| {
                let written = write(&engine, key, Some("value"));
                assert!(matches!(written, Ok(()) | Err(Error::DiskFull { .. })));
                finish_upkeep(&engine);
                written.is_ok()
            };
            (first..).take_while(is_taken).count() as u32
        };
        let taken = fill(0);
        let is_emptied = (0..taken).all(|key| write(&engine, key, None).is_ok());
        finish_upkeep(&engine);
        is_emptied && fill(taken) > taken / 2
    });
}

#[test]
fn writes_and_reads_go_on_while_the_next_segment_is_created() {
    let disk = SimDisk::new(1);
    let engine = open(&disk);
    let put = |bytes| {
        let mut batch = Batch::new();
        batch.put(&FAMILY, "key", vec![7; bytes]);
        engine.write(batch).unwrap();
    };
    let length = |engine: &LogEngine| engine.get(&FAMILY, b"key").unwrap().unwrap().len();

    let (begin, begun) = mpsc::channel();
    let (release, released) = mpsc::channel();
    let released = Mutex::new(released);
    disk.on_create(move || {
        begin.send(()).unwrap();
        released.lock().unwrap().recv_timeout(TIMEOUT).unwrap();
    });

    put(FILE_BYTES as usize);
    thread::scope(|scope| {
        scope.spawn(|| engine.sync().unwrap());
        begun.recv_timeout(TIMEOUT).unwrap();
        put(10);
        assert_eq!(length(&engine), 10);
        release.send(()).unwrap();
    });

    disk.on_create(|| ());
    assert_eq!(length(&open(&disk.copy(1))), 10);
}
