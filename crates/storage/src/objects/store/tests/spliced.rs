//! A spliced record of a register reads as a whole one does, and costs the disk its changes.

use std::ops::ControlFlow;

use bytes::Bytes;
use dynamokv_ring::TokenRange;
use proptest::collection::vec;
use proptest::prelude::*;

use super::cache::cached;
use super::*;
use crate::engine::EVERYTHING;
use crate::{Batch, Error, Failing, FaultPoint, LostRecord, RecordKind};

fn spliced(disk: &FaultEngine) -> Arc<ObjectStore> {
    let store = cached(disk, 64 << 20);
    store.raise_format(11).unwrap();
    store
}

fn random(seed: usize, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    fastrand::Rng::with_seed(seed as u64).fill(&mut bytes);
    bytes
}

fn write(store: &ObjectStore, name: &'static str, record: &[u8]) -> Result<()> {
    let append = |stored: &mut Vec<u8>| stored.extend(record);
    let written = store.write_register(&key(name), record.len(), append);
    written.map(drop)
}

fn entries(disk: &FaultEngine) -> Vec<(Bytes, Bytes)> {
    let snapshot = disk.snapshot();
    let entries = snapshot.range(&Family::OBJECTS, EVERYTHING).unwrap();
    entries.map(Result::unwrap).collect()
}

/// Returns the records, and whether the walk has met damage.
fn walk(store: &ObjectStore) -> (Vec<Bytes>, bool) {
    let mut records = Vec::new();
    let damaged = store.walk_registers([TokenRange::ALL], None, |_, record| {
        records.push(record);
        ControlFlow::Continue(())
    });
    (records, damaged.unwrap().is_some())
}

#[derive(Clone, Debug)]
enum Step {
    /// Replaces so many bytes at a place by so many others.
    Edit(usize, usize, usize),
    Replace(usize),
    Delete,
    Purge,
    Evict,
    Upgrade,
    /// A write fails, and appears at the next opening unless a later one hides it.
    FailAndReplace(usize),
    Reopen,
}

fn step() -> impl Strategy<Value = Step> {
    let len = || prop_oneof![0..100_usize, 4_000..9_000_usize];
    let edit = (0..9_000_usize, 0..600_usize, 0..600_usize);
    prop_oneof![
        12 => edit.prop_map(|(at, removed, added)| Step::Edit(at, removed, added)),
        3 => len().prop_map(Step::Replace),
        1 => Just(Step::Delete),
        1 => Just(Step::Purge),
        2 => Just(Step::Evict),
        3 => Just(Step::Upgrade),
        1 => len().prop_map(Step::FailAndReplace),
        2 => Just(Step::Reopen),
    ]
}

proptest! {
    #[test]
    fn every_reader_gets_the_last_write(steps in vec(step(), 1..40)) {
        let mut disk = disk();
        let mut store = cached(&disk, 64 << 20);
        let mut model = None::<Vec<u8>>;
        for (seed, step) in steps.into_iter().enumerate() {
            match step {
                Step::Edit(at, removed, added) => {
                    let record = model.get_or_insert_default();
                    let range = at.min(record.len())..(at + removed).min(record.len());
                    record.splice(range, random(seed, added));
                    write(&store, "a", record).unwrap();
                }
                Step::Replace(len) => write(&store, "a", model.insert(random(seed, len))).unwrap(),
                Step::Delete => {
                    store.delete_register(&key("a"), Batch::new()).unwrap();
                    model = None;
                }
                Step::Purge => {
                    store.purge_registers(TokenRange::ALL.into(), Batch::new()).unwrap();
                    model = None;
                }
                Step::Evict => store.cache.clear(),
                Step::Upgrade => store.raise_format(11).unwrap(),
                Step::FailAndReplace(len) => {
                    write(&store, "a", model.get_or_insert_default()).unwrap();
                    disk.fail(FaultPoint::WriteAfterLog, Failing::Next(1));
                    write(&store, "a", &random(seed, len)).unwrap_err();
                    write(&store, "a", model.get_or_insert_default()).unwrap();
                }
                Step::Reopen => {
                    disk = disk.crash_keeping(disk.unsynced());
                    store = cached(&disk, 64 << 20);
                    store.preload(RecordKind::Register, &key("a"));
                    prop_assert!(store.is_cached(RecordKind::Register, &key("a")));
                }
            }

            let expected = model.clone().map(Bytes::from);
            prop_assert_eq!(&store.register(&key("a")).unwrap(), &expected);
            prop_assert_eq!(walk(&store), (Vec::from_iter(expected), false));
            prop_assert!(ObjectStore::verify(&disk).unwrap().is_intact());

            let may_have_base = store.has_splices() && model.as_ref().is_some_and(|it| it.len() > 4_000);
            let entries_max = usize::from(model.is_some()) + usize::from(may_have_base);
            prop_assert!(entries(&disk).len() <= entries_max);
        }
    }
}

#[test]
fn a_change_stores_as_many_bytes_in_a_large_record_as_in_a_small_one() {
    let stored = |len, changes: usize, stride: usize| {
        let disk = disk();
        let store = spliced(&disk);
        let mut record = random(0, len);
        write(&store, "a", &record).unwrap();

        let mut bytes = 0;
        for number in 0..changes {
            let before = entries(&disk);
            record[100 + number * stride] ^= 1;
            write(&store, "a", &record).unwrap();
            let written = entries(&disk).into_iter().filter(|it| !before.contains(it));
            bytes += written.map(|(_, entry)| entry.len()).sum::<usize>();
        }
        bytes / changes
    };

    assert_eq!(stored(20_000, 20, 64), stored(500_000, 20, 64));
    assert!(stored(20_000, 300, 0) < 60, "one place never adds up");
    assert!(
        stored(20_000, 300, 64) < 1_000,
        "a new base ends a long head"
    );
}

#[test]
fn a_record_without_its_head_or_its_base_is_damaged() {
    for (part, is_missing) in [(0, false), (0, true), (1, false), (1, true)] {
        let disk = disk();
        let store = spliced(&disk);
        let record = random(0, 9_000);
        write(&store, "a", &record[1..]).unwrap();
        write(&store, "a", &record).unwrap();

        let (at, stored) = entries(&disk).swap_remove(part);
        assert!(ObjectStore::is_readable(&at, &stored));
        assert_eq!(LostRecord::at(&at).unwrap().key, key("a"));
        let mut removal = Batch::new();
        removal.delete(&Family::OBJECTS, at.clone());
        let harm = || match is_missing {
            true => disk.write(removal.clone()).unwrap(),
            false => disk.damage(&Family::OBJECTS, at.clone()),
        };

        // While the cache has the record, it can mend the disk.
        harm();
        store.rewrite_register(&key("a")).unwrap();
        assert_eq!(walk(&store), (vec![record.into()], false));

        harm();
        store.cache.clear();
        store.preload(RecordKind::Register, &key("a"));
        let read = store.register(&key("a"));
        assert!(matches!(read, Err(Error::Damaged { .. })), "{read:?}");
        assert!(!ObjectStore::verify(&disk).unwrap().is_intact());
        assert_eq!(walk(&store), (Vec::new(), part == 1 || !is_missing));

        store.delete_register(&key("a"), Batch::new()).unwrap();
        assert_eq!(entries(&disk), []);
    }
}

#[test]
fn a_damaged_span_takes_no_base_of_its_neighbours() {
    let disk = disk();
    let store = spliced(&disk);
    for name in ["a", "b", "c"] {
        write(&store, name, &random(0, 9_000)).unwrap();
    }
    disk.damage(&Family::OBJECTS, entries(&disk).swap_remove(4).0);

    let go_on = |_, _| ControlFlow::Continue(());
    let damaged = store.walk_registers([TokenRange::ALL], None, go_on);
    let (_, span) = damaged.unwrap().unwrap();
    store.purge_registers(span, Batch::new()).unwrap();
    assert_eq!((walk(&store).0.len(), entries(&disk).len()), (2, 4));
}
