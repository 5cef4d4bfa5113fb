//! The store on a disk whose operations fail.

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;

use tempfile::TempDir;

use super::*;
use crate::{Config, Outbox};

thread_local! {
    static OPERATIONS: Cell<u32> = const { Cell::new(0) };
    static FAILING: RefCell<Range<u32>> = const { RefCell::new(0..0) };
}

pub(super) fn fault() -> io::Result<()> {
    let number = OPERATIONS.replace(OPERATIONS.get() + 1);
    if FAILING.with_borrow(|failing| failing.contains(&number)) {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(())
}

/// Makes these operations fail, counted from now.
fn fail(operations: Range<u32>) {
    OPERATIONS.set(0);
    FAILING.set(operations);
}

/// Returns a directory in memory if the system has one, where a sync takes no time.
fn new_directory() -> TempDir {
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    directory.unwrap()
}

fn open(directory: &Path) -> Result<Outbox<String, FileStore>, Error> {
    Outbox::open(FileStore::open(directory)?, Config::default())
}

fn ids(outbox: &Outbox<String, FileStore>) -> Vec<u64> {
    let mut ids = Vec::new();
    outbox.for_each(|_, message| ids.push(message.id)).unwrap();
    ids
}

#[test]
fn a_push_whose_write_fails_is_refused_and_the_next_one_works() {
    let directory = new_directory();
    let outbox = open(directory.path()).unwrap();
    fail(0..1);
    assert!(matches!(
        outbox.push("a", "x".into()),
        Err(Error::Io { .. })
    ));
    let id = outbox.push("a", "y".into()).unwrap();
    assert_eq!(ids(&outbox), [id]);
    drop(outbox);
    assert_eq!(ids(&open(directory.path()).unwrap()), [id]);
}

#[test]
fn a_push_whose_sync_fails_is_refused_and_stops_the_store() {
    let directory = new_directory();
    let outbox = open(directory.path()).unwrap();
    fail(1..2);
    assert!(matches!(
        outbox.push("a", "x".into()),
        Err(Error::Io { .. })
    ));
    assert!(matches!(
        outbox.push("a", "y".into()),
        Err(Error::Stopped { .. })
    ));
    drop(outbox);
    let outbox = open(directory.path()).unwrap();
    assert!(outbox.is_empty());
    outbox.push("a", "z".into()).unwrap();
}

#[test]
fn a_push_is_one_write_one_sync_and_the_seal() {
    let directory = new_directory();
    let outbox = open(directory.path()).unwrap();
    fail(0..0);
    outbox
        .push_all((0..100).map(|n| ("a", n.to_string())))
        .unwrap();
    assert_eq!(OPERATIONS.get(), 3);
}

/// Creates a store, pushes, and compacts. Returns the ids that must wait and those that must not.
fn life(directory: &Path) -> (Vec<u64>, Vec<u64>) {
    let mut kept = Vec::new();
    let mut discarded = Vec::new();
    let Ok(outbox) = open(directory) else {
        return (kept, discarded);
    };
    kept.extend(outbox.push("a", "before".into()));
    if let Ok(large) = outbox.push("a", "x".repeat(GARBAGE_MIN as usize)) {
        discarded.extend(outbox.discard("a", large).map(|_| large));
    }
    kept.extend(outbox.push("a", "after".into()));
    (kept, discarded)
}

#[test]
fn no_failing_operation_undoes_what_was_acknowledged() {
    fail(0..0);
    life(new_directory().path());
    for first in 0..OPERATIONS.get() {
        // A disk that fails from some point on leaves what a killed process leaves.
        for failing in [first..first + 1, first..first + 2, first..u32::MAX] {
            let directory = new_directory();
            fail(failing.clone());
            let (kept, discarded) = life(directory.path());
            fail(0..0);
            let outbox = open(directory.path()).unwrap();
            let found = ids(&outbox);
            assert!(kept.iter().all(|id| found.contains(id)), "{failing:?}");
            assert!(
                !discarded.iter().any(|id| found.contains(id)),
                "{failing:?}"
            );
            let next = outbox.push("a", String::new()).unwrap();
            assert!(
                kept.iter().chain(&discarded).all(|id| *id < next),
                "{failing:?}"
            );
            assert!(!directory.path().join(DRAFT).exists());
        }
    }
}

#[test]
fn a_later_format_is_named() {
    let directory = new_directory();
    let header = frame::Header {
        format: 2,
        last_id: 0,
    };
    fs::write(directory.path().join(LOG), header.encode()).unwrap();
    assert!(matches!(
        open(directory.path()),
        Err(Error::Format { found: 2, .. })
    ));
}
