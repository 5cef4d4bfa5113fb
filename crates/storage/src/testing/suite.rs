use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::task::Poll;

use bytes::Bytes;

use super::promise::check_promise;
use super::{Disk, FAMILIES, engine_model};
use crate::engine::{Batch, EVERYTHING, Engine, Family, KeyRange, Snapshot};
use crate::{Error, Result};

/// Number of random cases in the model test of [`engine_suite`].
const MODEL_CASES: u32 = 24;

/// Checks the promises of the [`Engine`] trait, each on new storage.
///
/// The checks of crashes see only what the [`Disk`] can lose: that of [`Engine::flush`] needs
/// [`Disk::kill_and_open`], that of [`Engine::sync`] needs [`Disk::lose_power`], and that of
/// [`Engine::lost_synced_writes`] needs [`Disk::lose_synced`].
///
/// # Panics
/// If a promise is broken, with its name.
pub fn engine_suite<D: Disk>(mut new_disk: impl FnMut() -> D) {
    let mut check = |promise, check: fn(&mut dyn Disk)| {
        let mut disk = new_disk();
        check_promise(promise, || check(&mut disk));
    };
    check(
        "a refused batch changes nothing",
        a_batch_naming_an_unknown_family_changes_nothing,
    );
    check(
        "reads refuse an unknown family",
        unknown_families_are_named_by_reads,
    );
    check("families are listed in order", families_are_listed_in_order);
    check(
        "operations apply in order",
        operations_of_a_batch_apply_in_their_order,
    );
    check("families are independent", families_are_independent);
    check(
        "ranges are ordered and bounded",
        ranges_are_ordered_and_bounded,
    );
    check(
        "range deletes exclude their end",
        range_deletes_exclude_their_end,
    );
    check("snapshots do not change", snapshots_do_not_change);
    check(
        "other threads see whole batches",
        other_threads_see_whole_batches,
    );
    check(
        "entries of any size are kept",
        empty_and_large_entries_are_kept,
    );
    check(
        "synced writes survive a power loss",
        what_was_synced_survives_a_power_loss,
    );
    check(
        "lost writes are reported",
        synced_writes_that_are_missing_are_reported,
    );
    check(
        "flushed writes survive the process",
        what_was_flushed_survives_the_process,
    );
    check_promise("the engine agrees with a map", || {
        engine_model(MODEL_CASES, new_disk)
    });
}

fn a_batch_naming_an_unknown_family_changes_nothing(disk: &mut dyn Disk) {
    let engine = disk.open();
    let operations: [fn(&mut Batch) -> &mut Batch; 3] = [
        |batch| batch.put(&unknown(), "key", "x"),
        |batch| batch.delete(&unknown(), "key"),
        |batch| batch.delete_range(&unknown(), "a", "z"),
    ];
    for operation in operations {
        let mut batch = Batch::new();
        batch.put(&Family::DEFAULT, "before", "x");
        operation(&mut batch).put(&Family::DEFAULT, "after", "x");

        assert_unknown("write", engine.write(batch));
        assert_eq!(all(engine.snapshot().as_ref(), &Family::DEFAULT), []);
    }
}

fn unknown_families_are_named_by_reads(disk: &mut dyn Disk) {
    let engine = disk.open();
    assert_unknown("get", engine.get(&unknown(), b"key"));
    assert_unknown("fetch", engine.fetch(&unknown(), b"key"));
    if let Poll::Ready(found) = engine.try_get(&unknown(), b"key") {
        assert_unknown("try_get", found);
    }

    let snapshot = engine.snapshot();
    assert_unknown("Snapshot::get", snapshot.get(&unknown(), b"key"));
    assert_unknown("range", snapshot.range(&unknown(), EVERYTHING));
    // The default of `range_reversed` returns the error as its first item.
    let reversed = snapshot.range_reversed(&unknown(), EVERYTHING);
    let first = reversed.and_then(|mut entries| entries.next().transpose());
    assert_unknown("range_reversed", first);
}

fn assert_unknown<T>(call: &str, result: Result<T>) {
    let error = result.err();
    assert!(
        matches!(&error, Some(Error::UnknownFamily { family }) if *family == unknown()),
        "`{call}` must fail with `UnknownFamily`, not with {error:?}"
    );
}

fn families_are_listed_in_order(disk: &mut dyn Disk) {
    let listed = disk.open().families();
    assert!(listed.is_sorted(), "{listed:?}");
    assert!(
        FAMILIES.iter().all(|family| listed.contains(family)),
        "{listed:?}"
    );
    assert!(!listed.contains(&unknown()), "{listed:?}");
}

fn operations_of_a_batch_apply_in_their_order(disk: &mut dyn Disk) {
    let engine = disk.open();
    let family = Family::DEFAULT;
    let mut batch = Batch::new();
    batch
        .put(&family, "deleted", "1")
        .delete(&family, "deleted");
    batch
        .delete(&family, "kept")
        .put(&family, "kept", "1")
        .put(&family, "kept", "2");
    batch
        .put(&family, "swept", "1")
        .delete_range(&family, "s", "t")
        .put(&family, "spared", "1");
    engine.write(batch).unwrap();
    assert_eq!(
        all(engine.snapshot().as_ref(), &family),
        [entry("kept", "2"), entry("spared", "1")]
    );
    engine
        .write(Batch::new())
        .expect("an empty batch is no error");
}

fn families_are_independent(disk: &mut dyn Disk) {
    let engine = disk.open();
    put(engine.as_ref(), &Family::DEFAULT, "key", "default");
    put(engine.as_ref(), &Family::META, "key", "meta");
    let mut batch = Batch::new();
    batch.delete_range(&Family::META, "", "z");
    engine.write(batch).unwrap();
    assert_eq!(
        engine.get(&Family::DEFAULT, b"key").unwrap().as_deref(),
        Some(b"default".as_slice())
    );
    assert_eq!(engine.get(&Family::META, b"key").unwrap(), None);
    assert_eq!(engine.get(&Family::OBJECTS, b"key").unwrap(), None);
}

fn ranges_are_ordered_and_bounded(disk: &mut dyn Disk) {
    let engine = disk.open();
    let value_of = |key: &[u8]| Bytes::from([b"of ", key].concat());
    // Keys that are prefixes of each other, and bytes at both ends of the order.
    let mut keys: Vec<&[u8]> = vec![
        b"b",
        b"",
        b"a\x00",
        b"a",
        b"\xff\xff",
        b"aa",
        b"\x00",
        b"\xff",
        b"ab",
        b"a\xff",
    ];
    for key in &keys {
        let mut batch = Batch::new();
        batch.put(&Family::DEFAULT, Bytes::copy_from_slice(key), value_of(key));
        engine.write(batch).unwrap();
    }
    keys.sort_unstable();
    let snapshot = engine.snapshot();
    let bounds: Vec<Bound<&[u8]>> = keys
        .iter()
        .flat_map(|key| [Included(*key), Excluded(*key)])
        .chain([Unbounded])
        .collect();
    for start in &bounds {
        for end in &bounds {
            let expected: Vec<_> = keys
                .iter()
                .filter(|key| within(key, (*start, *end)))
                .map(|key| (Bytes::copy_from_slice(key), value_of(key)))
                .collect();
            let found = snapshot.range(&Family::DEFAULT, (*start, *end)).unwrap();
            let found: Vec<_> = found.map(Result::unwrap).collect();
            assert_eq!(found, expected, "{start:?}..{end:?}");
            let reversed = snapshot.range_reversed(&Family::DEFAULT, (*start, *end));
            let mut reversed: Vec<_> = reversed.unwrap().map(Result::unwrap).collect();
            reversed.reverse();
            assert_eq!(reversed, expected, "{start:?}..{end:?} reversed");
        }
    }
}

fn range_deletes_exclude_their_end(disk: &mut dyn Disk) {
    let engine = disk.open();
    for key in ["a", "b", "c", "d"] {
        put(engine.as_ref(), &Family::DEFAULT, key, "x");
    }
    let mut batch = Batch::new();
    batch
        .delete_range(&Family::DEFAULT, "d", "a")
        .delete_range(&Family::DEFAULT, "a", "a");
    batch.delete_range(&Family::DEFAULT, "b", "d");
    engine.write(batch).unwrap();
    assert_eq!(
        all(engine.snapshot().as_ref(), &Family::DEFAULT),
        [entry("a", "x"), entry("d", "x")]
    );
}

/// Finds a batch that is visible in part only if a snapshot happens to meet it.
fn other_threads_see_whole_batches(disk: &mut dyn Disk) {
    const BATCHES: u8 = 200;
    let engine = disk.open();
    let family = Family::OBJECTS;
    let write_pairs = || {
        for number in 1..=BATCHES {
            let mut batch = Batch::new();
            batch
                .put(&family, "a", vec![number])
                .put(&family, "b", vec![number]);
            engine.write(batch).unwrap();
        }
    };

    std::thread::scope(|scope| {
        let writer = scope.spawn(write_pairs);
        while !writer.is_finished() {
            let snapshot = engine.snapshot();
            let pair = [b"a", b"b"].map(|key| snapshot.get(&family, key).unwrap());
            assert_eq!(pair[0], pair[1], "a snapshot has half a batch");
        }
    });

    let last = engine.get(&family, b"b").unwrap();
    assert_eq!(last, Some(vec![BATCHES].into()), "a write is not visible");
}

fn snapshots_do_not_change(disk: &mut dyn Disk) {
    let engine = disk.open();
    put(engine.as_ref(), &Family::DEFAULT, "kept", "old");
    put(engine.as_ref(), &Family::DEFAULT, "removed", "old");
    let before = engine.snapshot();
    let mut batch = Batch::new();
    batch
        .put(&Family::DEFAULT, "added", "new")
        .put(&Family::DEFAULT, "kept", "new");
    batch.delete(&Family::DEFAULT, "removed");
    engine.write(batch).unwrap();
    let after = engine.snapshot();
    let mut sweep = Batch::new();
    sweep.delete_range(&Family::DEFAULT, "", "z");
    engine.write(sweep).unwrap();

    assert_eq!(
        all(before.as_ref(), &Family::DEFAULT),
        [entry("kept", "old"), entry("removed", "old")]
    );
    assert_eq!(
        before.get(&Family::DEFAULT, b"kept").unwrap().as_deref(),
        Some(b"old".as_slice())
    );
    assert_eq!(
        all(after.as_ref(), &Family::DEFAULT),
        [entry("added", "new"), entry("kept", "new")]
    );
    assert_eq!(all(engine.snapshot().as_ref(), &Family::DEFAULT), []);
}

fn empty_and_large_entries_are_kept(disk: &mut dyn Disk) {
    let large = "v".repeat(1 << 20);
    let long_key = "k".repeat(66_000);
    let engine = disk.open();
    put(engine.as_ref(), &Family::DEFAULT, "", "");
    put(engine.as_ref(), &Family::DEFAULT, &long_key, &large);
    assert_eq!(
        engine.get(&Family::DEFAULT, b"").unwrap(),
        Some(Bytes::new()),
        "an empty value is a value"
    );
    assert_eq!(
        engine.get(&Family::DEFAULT, long_key.as_bytes()).unwrap(),
        Some(large.into())
    );
}

fn what_was_flushed_survives_the_process(disk: &mut dyn Disk) {
    let mut engine = disk.open();
    // Each family comes last once, since a write to another one may empty its buffer.
    for family in &FAMILIES {
        for key in ["a", "b"] {
            put(engine.as_ref(), family, key, "flushed");
            engine.flush().unwrap();
        }
        engine = disk.kill_and_open(engine);

        let expected = [entry("a", "flushed"), entry("b", "flushed")];
        assert_eq!(all(engine.snapshot().as_ref(), family), expected);
        assert!(!engine.lost_synced_writes(), "a kill counts as damage");
    }
}

fn what_was_synced_survives_a_power_loss(disk: &mut dyn Disk) {
    let engine = disk.open();
    put(engine.as_ref(), &Family::DEFAULT, "a", "synced");
    put(engine.as_ref(), &Family::META, "b", "synced");
    // A store skips the sync of an engine that needs none.
    if engine.needs_sync() {
        engine.sync().unwrap();
    }
    put(engine.as_ref(), &Family::DEFAULT, "c", "perhaps");
    drop(engine);
    disk.lose_power();
    let engine = disk.open();
    assert_eq!(
        engine.get(&Family::DEFAULT, b"a").unwrap().as_deref(),
        Some(b"synced".as_slice())
    );
    assert_eq!(
        engine.get(&Family::META, b"b").unwrap().as_deref(),
        Some(b"synced".as_slice())
    );
}

fn synced_writes_that_are_missing_are_reported(disk: &mut dyn Disk) {
    let write = |engine: &dyn Engine, key| {
        put(engine, &Family::DEFAULT, key, "synced");
        engine.sync().unwrap();
        put(engine, &Family::DEFAULT, "last", "perhaps");
    };
    let engine = disk.open();
    assert!(!engine.lost_synced_writes(), "a new disk");
    write(engine.as_ref(), "a");
    drop(engine);
    assert!(!disk.open().lost_synced_writes(), "a stop");
    disk.lose_power();
    let engine = disk.open();
    assert!(!engine.lost_synced_writes(), "a loss of power");
    put(engine.as_ref(), &Family::DEFAULT, "b", "synced");
    engine.sync().unwrap();
    drop(engine);
    if !disk.lose_synced() {
        return;
    }
    assert!(disk.open().lost_synced_writes(), "damage");
    let engine = disk.open();
    assert!(engine.lost_synced_writes(), "nothing was synced since");
    let lost = engine.get(&Family::DEFAULT, b"b");
    assert!(
        matches!(lost, Ok(None) | Err(Error::Corrupted { .. })),
        "{lost:?}"
    );
    write(engine.as_ref(), "c");
    assert!(engine.lost_synced_writes(), "it is said of the opening");
    drop(engine);
    disk.lose_power();
    assert!(!disk.open().lost_synced_writes(), "it was said");
}

fn unknown() -> Family {
    Family::new("unknown").unwrap()
}

fn entry(key: &str, value: &str) -> (Bytes, Bytes) {
    (
        Bytes::copy_from_slice(key.as_bytes()),
        Bytes::copy_from_slice(value.as_bytes()),
    )
}

fn put(engine: &dyn Engine, family: &Family, key: &str, value: &str) {
    let (key, value) = entry(key, value);
    let mut batch = Batch::new();
    batch.put(family, key, value);
    engine.write(batch).unwrap();
}

fn within(key: &[u8], range: KeyRange<'_>) -> bool {
    let after_start = match range.0 {
        Included(start) => key >= start,
        Excluded(start) => key > start,
        Unbounded => true,
    };
    let before_end = match range.1 {
        Included(end) => key <= end,
        Excluded(end) => key < end,
        Unbounded => true,
    };
    after_start && before_end
}

pub(super) fn all(snapshot: &dyn Snapshot, family: &Family) -> Vec<(Bytes, Bytes)> {
    snapshot
        .range(family, EVERYTHING)
        .unwrap()
        .map(Result::unwrap)
        .collect()
}
