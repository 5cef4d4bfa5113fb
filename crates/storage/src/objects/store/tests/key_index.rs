//! The key index has each key with a value, whatever happens to the store.

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use dynamokv_ring::{PartitionId, Token, TokenRange};
use proptest::prelude::*;

use super::*;
use crate::engine::{Batch, Claim, Failing, FaultPoint};
use crate::objects::store::{Presence, RecordKind};
use crate::{Keyspace, lives_until};

const PARTITIONS: u32 = 4;
const KEYSPACES: [&str; 2] = ["a", "ab"];
const KINDS: [RecordKind; 2] = [RecordKind::Object, RecordKind::Register];

/// In these tests, a register has a value unless its record is empty.
fn has_value(record: Bytes) -> bool {
    !record.is_empty()
}

fn build(store: &ObjectStore) {
    while store.build_key_index(PARTITIONS, &has_value).unwrap() {}
}

fn indexed(store: &ObjectStore, kind: RecordKind, name: &str, prefix: &[u8]) -> Vec<ObjectKey> {
    let index = store.key_index(PARTITIONS).unwrap();
    let keyspace = Keyspace::new(name).unwrap();
    let of_partition = |id| index.keys(kind, PartitionId(id), &keyspace, prefix, usize::MAX);
    let keys = (0..PARTITIONS).flat_map(|id| of_partition(id).unwrap().unwrap());
    keys.collect()
}

/// Returns the keys that must have an entry, and those that may.
fn recorded(store: &ObjectStore, kind: RecordKind) -> (BTreeSet<ObjectKey>, BTreeSet<ObjectKey>) {
    let mut live = BTreeSet::new();
    let mut allowed = BTreeSet::new();
    let mut note = |key: ObjectKey, has_value: bool| {
        live.extend(has_value.then(|| key.representative()));
        allowed.extend((has_value || key.sort().is_some()).then(|| key.representative()));
        ControlFlow::Continue(())
    };

    let all = TokenRange::ALL;
    if kind == RecordKind::Object {
        let look = |it: crate::ScannedRecord| note(it.key, lives_until(&it.state) > 0);
        store.snapshot().walk(all, look).unwrap();
    } else {
        let visit = |key, record| note(key, has_value(record));
        store.walk_registers([all], None, visit).unwrap();
    }
    (live, allowed)
}

fn collect_keys(keys: &mut Vec<ObjectKey>) -> impl FnMut(crate::ScannedRecord) -> ControlFlow<()> {
    |record| {
        keys.push(record.key);
        ControlFlow::Continue(())
    }
}

#[derive(Clone, Debug)]
enum Step {
    Put(ObjectKey),
    Delete(ObjectKey),
    Drop(ObjectKey),
    Register(ObjectKey, bool),
    Forget(ObjectKey),
    Purge(u32),
    PurgeKeyspace(&'static str, usize),
    Build,
    /// The next write fails, and reappears after a crash.
    Fail,
    /// The power fails, and so many unsynced batches survive.
    Crash(usize),
}

fn step(has_faults: bool) -> impl Strategy<Value = Step> {
    let name = || prop::sample::select(&KEYSPACES[..]);
    let plain = || {
        let key = prop::collection::vec(0..2_u8, 1..3);
        (name(), key).prop_map(|(name, key)| ObjectKey::new(name, key).unwrap())
    };
    let any_key = || {
        (plain(), prop::option::of(0..3_u8)).prop_map(|(key, sort)| match sort {
            Some(sort) => key.with_sort(vec![sort]).unwrap(),
            None => key,
        })
    };
    let fault = prop_oneof![Just(Step::Fail), (0..40_usize).prop_map(Step::Crash)];

    prop_oneof![
        8 => any_key().prop_map(Step::Put),
        4 => any_key().prop_map(Step::Delete),
        4 => any_key().prop_map(Step::Drop),
        6 => (plain(), any::<bool>()).prop_map(|(key, has_value)| Step::Register(key, has_value)),
        1 => plain().prop_map(Step::Forget),
        1 => (0..PARTITIONS).prop_map(Step::Purge),
        1 => (name(), 1..6_usize).prop_map(|(name, limit)| Step::PurgeKeyspace(name, limit)),
        2 => Just(Step::Build),
        4 => fault.prop_map(move |fault| if has_faults { fault } else { Step::Build }),
    ]
}

fn apply(store: &ObjectStore, step: Step) -> Result<()> {
    let write = |key, value| {
        let seen = store.get(key)?.unwrap_or_default();
        store.put(key, value, seen.context(), |_| {}).map(drop)
    };

    match step {
        Step::Put(key) => write(&key, value("v")),
        Step::Delete(key) => write(&key, Value::tombstone(HybridTime(1))),
        Step::Drop(key) => store
            .update_locked(&key, |_, update| update.drop_record())
            .map(drop),
        Step::Register(key, has_value) => {
            let presence = Presence {
                had_value: store.register(&key)?.is_some_and(self::has_value),
                has_value,
            };
            let append = |record: &mut Vec<u8>| record.extend(has_value.then_some(1));
            let len = has_value.into();
            let written = store.write_register_claiming(&key, Claim::Write, presence, len, append);
            written.map(drop)
        }
        Step::Forget(key) => store.delete_register(&key, Batch::new()).map(drop),
        Step::Purge(partition) => {
            let first = Token(u64::from(partition) << 62);
            let last = Token(first.0 | u64::MAX >> 2);
            let range = TokenRange { first, last };
            store.purge(range, |_| {})?;
            store.purge_registers(range.into(), Batch::new()).map(drop)
        }
        Step::PurgeKeyspace(name, limit) => store
            .purge_keyspace(TokenRange::ALL, &Keyspace::new(name)?, None, limit)
            .map(drop),
        Step::Build => store.build_key_index(PARTITIONS, &has_value).map(drop),
        Step::Fail | Step::Crash(_) => unreachable!("faults concern the disk"),
    }
}

fn run(steps: Vec<Step>) -> Arc<ObjectStore> {
    let mut disk = disk();
    let mut store = open(&disk);
    for step in steps {
        match step {
            Step::Fail => disk.fail(FaultPoint::WriteAfterLog, Failing::Next(1)),
            Step::Crash(kept) => {
                disk = disk.crash_keeping(kept.min(disk.unsynced()));
                store = open(&disk);
            }
            // A write may fail as planned.
            step => drop(apply(&store, step)),
        }

        // The index must hold now, and after a crash that keeps every failed write.
        for disk in [disk.clone(), disk.image(disk.unsynced())] {
            let missing = ObjectStore::unindexed_keys(&disk, &has_value).unwrap();
            assert_eq!(missing, []);
        }
    }

    disk.fail(FaultPoint::WriteAfterLog, Failing::Never);
    build(&store);
    store
}

proptest! {
    #[test]
    fn a_complete_index_has_each_key_with_a_value_in_order(
        steps in prop::collection::vec(step(true), 0..60),
        prefix in prop::collection::vec(0..2_u8, 0..3),
    ) {
        let store = run(steps);
        for kind in KINDS {
            let (live, _) = recorded(&store, kind);
            for name in KEYSPACES {
                let matches = |key: &&ObjectKey| {
                    key.keyspace().as_str() == name && key.key().starts_with(&prefix)
                };
                let found = indexed(&store, kind, name, &prefix);
                prop_assert!(found.is_sorted() && found.iter().all(|key| matches(&key)));
                prop_assert!(live.iter().filter(matches).all(|key| found.contains(key)));
            }
        }
    }

    #[test]
    fn its_keys_and_the_deleted_ones_lead_to_each_object_after_a_key(
        steps in prop::collection::vec(step(true), 0..60),
        first in any::<prop::sample::Index>(),
    ) {
        let store = run(steps);
        let mut all = Vec::new();
        store.snapshot().walk(TokenRange::ALL, collect_keys(&mut all)).unwrap();
        if all.is_empty() {
            return Ok(());
        }
        let first = first.index(all.len());

        let index = store.key_index(PARTITIONS).unwrap();
        let deleted = index.deleted_keys(TokenRange::ALL, usize::MAX).unwrap().unwrap();
        let live = KEYSPACES.iter().flat_map(|name| indexed(&store, RecordKind::Object, name, b""));
        let mut found = Vec::new();
        for key in BTreeSet::from_iter(live.chain(deleted)) {
            index.records.walk_key(&key, &all[first], collect_keys(&mut found)).unwrap();
        }
        prop_assert_eq!(&found, &all[first + 1..]);
    }

    #[test]
    fn without_faults_no_entry_outlasts_its_records(
        steps in prop::collection::vec(step(false), 0..60),
    ) {
        let store = run(steps);
        for kind in KINDS {
            let (_, allowed) = recorded(&store, kind);
            for key in KEYSPACES.iter().flat_map(|name| indexed(&store, kind, name, b"")) {
                prop_assert!(allowed.contains(&key), "{key}");
            }
        }
    }
}

fn entries(disk: &FaultEngine) -> Vec<Bytes> {
    let snapshot = disk.snapshot();
    let all = (Bound::Unbounded, Bound::Unbounded);
    let entries = snapshot.range(&Family::TOMBSTONES, all).unwrap();
    entries.map(|entry| entry.unwrap().0).collect()
}

#[test]
fn nothing_of_the_index_exists_before_its_first_step() {
    let disk = disk();
    let store = open(&disk);
    blind(&store, "k", "v").unwrap();
    assert!(entries(&disk).is_empty() && store.key_index(PARTITIONS).is_none());

    build(&store);
    assert_eq!(entries(&disk).len(), 1);
    assert!(store.key_index(2 * PARTITIONS).is_none());
    assert!(!store.count_tombstones(10).unwrap() && store.tombstone_count() == 0);
}

#[test]
fn a_build_of_several_steps_has_the_keys_that_are_written_meanwhile() {
    let store = open(&disk());
    let write = |number: usize| {
        let key = ObjectKey::new("a", number.to_string()).unwrap();
        put(&store, &key, &"v".repeat(100_000), &CausalContext::new()).unwrap();
    };
    (0..100).for_each(write);

    let mut written = 100;
    while store.build_key_index(PARTITIONS, &has_value).unwrap() {
        assert!(store.key_index(PARTITIONS).is_none());
        (written..written + 10).for_each(write);
        written += 10;
    }
    assert!(written > 110);
    assert_eq!(indexed(&store, RecordKind::Object, "a", b"").len(), written);
}

#[test]
fn the_put_of_an_existing_key_writes_no_entry() {
    let store = open(&disk());
    build(&store);

    let operations = || {
        let mut count = 0;
        let hints = |batch: &mut Batch| count = batch.len();
        let put = store.put(&key("k"), value("v"), &CausalContext::new(), hints);
        put.map(|_| count).unwrap()
    };
    assert_eq!([operations(), operations()], [2, 1]);
}

#[test]
fn a_damaged_index_is_not_used_until_it_is_built_again() {
    let disk = disk();
    let store = open(&disk);
    build(&store);
    blind(&store, "k", "v").unwrap();
    disk.damage(&Family::TOMBSTONES, entries(&disk).remove(0));

    let index = store.key_index(PARTITIONS).unwrap();
    let partition = PartitionId((key("k").token().0 >> 62) as u32);
    let found = index.keys(RecordKind::Object, partition, key("k").keyspace(), b"", 9);
    assert_eq!(found.unwrap(), None);
    assert!(store.key_index(PARTITIONS).is_none());

    build(&store);
    let found = indexed(&store, RecordKind::Object, "default", b"");
    assert_eq!(found, [key("k")]);
}

#[test]
fn an_index_outlasts_a_restart_but_not_the_loss_of_synced_writes() {
    let disk = disk();
    let store = open(&disk);
    build(&store);
    store.close().unwrap();

    let disk = disk.crash();
    assert!(open(&disk).has_key_index(PARTITIONS));
    let disk = disk.crash_losing_synced();
    assert!(!open(&disk).has_key_index(PARTITIONS));
    assert!(!open(&disk.crash()).has_key_index(PARTITIONS));
}
