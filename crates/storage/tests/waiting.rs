//! Only calls that need the disk, and waits for their locks, go through the hook of the program.
#![allow(clippy::unwrap_used)]

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use dynamokv_storage::engine::log::Upkeep;
use dynamokv_storage::{
    Batch, Engine, Family, LogEngine, LogOptions, MemoryEngine, ObjectKey, ObjectStore,
    StoreOptions, waiting,
};

thread_local!(static WAITS: Cell<usize> = const { Cell::new(0) });
static WRITER_WAITS: AtomicBool = AtomicBool::new(false);

fn hook(work: &mut dyn FnMut()) {
    WAITS.set(WAITS.get() + 1);
    if std::thread::current().name() == Some("writer") {
        WRITER_WAITS.store(true, Ordering::SeqCst);
    }
    work();
}

#[test]
fn a_long_wait_for_the_lock_of_a_key_goes_through_the_hook() {
    waiting::set_hook(hook);
    let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
    let store = ObjectStore::open(engine, StoreOptions::new(1, 7)).unwrap();
    let key = ObjectKey::new("default", "key").unwrap();
    let waits = WAITS.get();
    std::thread::scope(|scope| {
        let held = store.update_locked(&key, |_, _| {
            let writer = std::thread::Builder::new().name("writer".to_owned());
            let write = || store.update_locked(&key, |_, _| ()).unwrap();
            writer.spawn_scoped(scope, write).unwrap();
            let deadline = Instant::now() + Duration::from_secs(60);
            while !WRITER_WAITS.load(Ordering::SeqCst) && Instant::now() < deadline {
                std::thread::yield_now();
            }
        });
        held.unwrap();
    });
    assert!(WRITER_WAITS.load(Ordering::SeqCst));
    assert_eq!(WAITS.get(), waits, "the lock was free");
}

#[cfg(target_os = "linux")]
#[test]
fn the_log_calls_the_hook_only_for_values_outside_of_the_page_cache() {
    use rustix::fs::{Advice, fadvise};
    use rustix::io::{Errno, ReadWriteFlags, preadv2};

    waiting::set_hook(hook);
    let parent = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = parent.path().join("new/data");
    let engine = LogEngine::open(&directory, Family::RAW, &LogOptions::default()).unwrap();
    let mut batch = Batch::new();
    batch.put(&Family::DEFAULT, "key", vec![7; 8 << 20]);
    engine.write(batch).unwrap();
    engine.sync().unwrap();
    let waits_of_a_read = || {
        let before = WAITS.get();
        let value = engine.get(&Family::DEFAULT, b"key").unwrap();
        assert!(value.unwrap() == vec![7; 8 << 20]);
        WAITS.get() - before
    };

    let paths = std::fs::read_dir(&directory).unwrap();
    let files = paths.filter_map(|entry| std::fs::File::open(entry.unwrap().path()).ok());
    let log = files.max_by_key(|file| file.metadata().unwrap().len());
    let log = log.unwrap();
    let mut byte = [0];
    fadvise(&log, 0, None, Advice::DontNeed).unwrap();
    let buffers = &mut [std::io::IoSliceMut::new(&mut byte)];
    if preadv2(&log, buffers, 8 << 20, ReadWriteFlags::NOWAIT) != Err(Errno::AGAIN) {
        // Not by `eprintln!`, whose output the test harness captures.
        let line = b"not checked: reads outside of the page cache, which this file system hides\n";
        std::io::Write::write_all(&mut std::io::stderr(), line).unwrap();
        return;
    }
    assert!(waits_of_a_read() > 0);
    assert_eq!(waits_of_a_read(), 0);
}

#[test]
fn a_write_to_the_log_calls_the_hook_only_if_the_buffer_is_full() {
    waiting::set_hook(hook);
    let directory = tempfile::tempdir().unwrap();
    let options = LogOptions {
        upkeep: Upkeep::Manual,
        buffers_writes: true,
        ..LogOptions::default()
    };
    let engine = LogEngine::open(directory.path(), Family::RAW, &options).unwrap();
    let waits_of_a_write = |bytes| {
        let before = WAITS.get();
        let mut batch = Batch::new();
        batch.put(&Family::DEFAULT, "key", vec![7; bytes]);
        engine.write(batch).unwrap();
        WAITS.get() - before
    };

    assert_eq!(waits_of_a_write(10), 0);
    assert_eq!(waits_of_a_write(2 << 20), 0);
    assert!(waits_of_a_write(10) > 0);
    assert_eq!(waits_of_a_write(10), 0);
}
