//! What each call promises if the disk fails.

use super::*;
use crate::engine::{Failing, FaultPoint};
use crate::objects::store::Opened;
use crate::{Damage, Error};
use dynamokv_ring::TokenRange;

#[test]
fn every_unclean_stop_voids_positions_even_without_a_loss() {
    let disk = disk();
    let store = open(&disk);
    let first = blind(&store, "k", "x").unwrap();
    store.sync.sync_now().unwrap();
    drop(store);
    let store = open(&disk.crash());
    assert_eq!(
        (store.opened(), store.opened_clean()),
        (Opened::Unclean, false)
    );
    let second = blind(&store, "k", "y").unwrap();
    assert_ne!(second.dot.actor, first.dot.actor);
}

#[test]
fn a_dot_whose_write_was_lost_is_never_issued_again() {
    let mut disk = disk();
    let mut dots = std::collections::BTreeSet::new();
    for _ in 0..50 {
        let store = open(&disk);
        for _ in 0..3 {
            assert!(dots.insert(blind(&store, "k", "x").unwrap().dot));
        }
        disk = disk.crash();
    }
}

#[test]
fn a_clean_stop_counts_as_unclean_if_later_synced_writes_are_missing() {
    let disk = disk();
    open(&disk).close().unwrap();
    // The opening deletes the clean-stop mark, and the disk loses that deletion.
    drop(open(&disk));
    let found = disk.crash_losing_synced();
    assert_eq!(open(&found).opened(), Opened::Unclean);
}

#[test]
fn a_record_that_the_engine_cannot_read_is_damaged_until_a_join_replaces_it() {
    let disk = disk();
    let store = open(&disk);
    let names = ["a", "b", "c", "d"];
    for name in names {
        blind(&store, name, "x").unwrap();
    }
    let copies = names.map(|name| store.get(&key(name)).unwrap().unwrap());
    drop(store);
    for name in ["b", "c"] {
        disk.damage(&Family::OBJECTS, key(name).encode());
    }
    let store = open(&disk);
    let readable = || {
        let page = store.scan(TokenRange::ALL, None, 9, usize::MAX).unwrap();
        let mut walked = 0;
        let walk = store.snapshot().walk(TokenRange::ALL, |_| {
            walked += 1;
            std::ops::ControlFlow::Continue(())
        });
        walk.unwrap();
        let scrubbed = store.scrub(None, usize::MAX).unwrap().records;
        let counted = store.range_statistics(TokenRange::ALL).unwrap().keys;
        let all = [page.entries.len() as u64, walked, scrubbed, counted];
        assert!(all.iter().all(|some| *some == all[0]), "{all:?}");
        all[0]
    };
    assert_eq!(readable(), 2);
    let read = store.get(&key("b"));
    let named =
        matches!(&read, Err(Error::Damaged { key: of, reason: Damage::Disk }) if *of == key("b"));
    assert!(named, "{read:?}");
    let report = ObjectStore::verify(&disk).unwrap();
    assert_eq!((report.records, report.cut_short.len()), (2, 2));
    assert!(!report.is_intact());

    let joined = store.join(&key("b"), &copies[1], |_| {}).unwrap();
    assert!(joined.replaced_damaged && joined.changed);
    let applied = blind(&store, "c", "y").unwrap();
    assert!(applied.replaced_damaged);
    assert_eq!(readable(), 4);
    assert_eq!(store.get(&key("b")).unwrap().as_ref(), Some(&copies[1]));
    assert!(ObjectStore::verify(&disk).unwrap().is_intact());
}

#[test]
fn the_clean_stop_mark_is_deleted_durably_before_any_write() {
    let disk = disk();
    open(&disk).close().unwrap();
    let store = open(&disk);
    assert_eq!(disk.unsynced(), 0);
    blind(&store, "k", "lost").unwrap();
    assert_eq!(open(&disk.crash()).opened(), Opened::Unclean);
}

#[test]
fn an_epoch_is_used_only_once_its_lease_is_durable() {
    let disk = disk();
    let store = open(&disk);
    disk.fail(FaultPoint::Sync, Failing::Next(1));
    assert!(blind(&store, "k", "x").is_err());
    assert_eq!(store.get(&key("k")).unwrap(), None);

    let disk = disk.crash();
    let store = open(&disk);
    blind(&store, "k", "x").unwrap();
    let end = super::super::meta::read_number(&disk.crash(), "epoch-lease-end").unwrap();
    assert_eq!(end, Some(1 << 14), "durable although the put was not");
}

#[test]
fn running_out_of_epochs_is_an_error() {
    let disk = disk();
    drop(open(&disk));
    let mut batch = crate::Batch::new();
    super::super::meta::stage_number(
        &mut batch,
        "epoch-lease-end",
        dynamokv_vclock::EpochLease::END - 1,
    );
    disk.write(batch).unwrap();
    let store = open(&disk);
    assert!(blind(&store, "a", "the last").is_ok());
    assert!(matches!(
        blind(&store, "b", "x"),
        Err(Error::EpochsExhausted)
    ));
    assert!(blind(&store, "a", "goes on").is_ok());
}

#[test]
fn a_failed_put_is_invisible_and_its_dot_is_not_issued_again() {
    for point in [FaultPoint::Write, FaultPoint::WriteAfterLog] {
        let disk = disk();
        let store = open(&disk);
        let first = blind(&store, "k", "x").unwrap();
        disk.fail(point, Failing::Next(1));
        assert!(blind(&store, "k", "failed").is_err());
        assert_eq!(found(&store, "k"), ["x"]);

        let next = blind(&store, "k", "y").unwrap();
        assert_ne!(
            next.dot.actor, first.dot.actor,
            "{point:?}: the lost dot must not be issued again"
        );
        let after = blind(&store, "k", "z").unwrap();
        assert_eq!(after.dot.actor, next.dot.actor, "once is enough");
    }
}

#[test]
fn a_failed_deletion_does_not_reappear_over_later_writes() {
    type Write = fn(&ObjectStore, &State) -> Result<crate::WriteSeq>;
    fn mark(batch: &mut crate::Batch) {
        batch.put(&Family::HINTS, b"marker".as_slice(), b"".as_slice());
    }
    let writes: [(&str, Write); 3] = [
        ("a repeated delta", |store, delta| {
            Ok(store.join(&key("k"), delta, |_| {})?.seq)
        }),
        ("a hint", |store, delta| {
            Ok(store.join(&key("k"), delta, mark)?.seq)
        }),
        ("a kept hint", |store, _| {
            let settled = store.update_locked(&key("k"), |_, update| mark(update.batch()));
            Ok(settled?.seq)
        }),
    ];
    type Drop = fn(&ObjectStore) -> Result<()>;
    let drops: [Drop; 3] = [
        |store| {
            let dropped = store.update_locked(&key("k"), |_, update| update.drop_record());
            dropped.map(|_| ())
        },
        |store| store.purge(TokenRange::ALL, |_| {}).map(|_| ()),
        |store| {
            let keyspace = key("k").keyspace().clone();
            let purged = store.purge_keyspace(TokenRange::ALL, &keyspace, None, 9);
            purged.map(|_| ())
        },
    ];
    let cases = drops
        .into_iter()
        .flat_map(|drop| writes.map(|(what, write)| (drop, what, write)));
    for (drop, what, write) in cases {
        let disk = disk();
        let store = open(&disk);
        let delta = foreign_delta(5, 1, "x", &CausalContext::new());
        store.join(&key("k"), &delta, mark).unwrap();
        disk.fail(FaultPoint::WriteAfterLog, Failing::Next(1));
        assert!(drop(&store).is_err());

        let seq = write(&store, &delta).unwrap();
        let mut wait = store.wait_fsync(seq);
        store.run_pending_syncs();
        poll(&mut wait).unwrap().unwrap();
        let store = open(&disk.crash());
        let kept = store.get(&key("k")).unwrap();
        assert_eq!(bodies(&kept.expect(what)), ["x"], "{what} was acknowledged");
    }
}

#[test]
fn a_failed_put_followed_by_a_clean_close_leaves_no_usable_position() {
    let disk = disk();
    let store = open(&disk);
    let first = blind(&store, "k", "x").unwrap();
    disk.fail(FaultPoint::WriteAfterLog, Failing::Next(1));
    assert!(blind(&store, "k", "ghost").is_err());
    store.close().unwrap();
    let store = open(&disk.crash());
    assert_eq!(store.opened(), Opened::Clean);
    assert_eq!(
        found(&store, "k"),
        ["x", "ghost"],
        "its outcome was unknown"
    );
    assert_ne!(blind(&store, "k", "y").unwrap().dot.actor, first.dot.actor);
}

#[test]
fn the_error_of_a_failed_put_tells_whether_it_may_reappear() {
    let disk = disk();
    let store = open(&disk);
    let write = |body| blind(&store, "k", body).map(|_| ());
    write("x").unwrap();
    disk.fail(FaultPoint::Read, Failing::Next(1));
    assert!(matches!(write("unread"), Err(Error::NotWritten { .. })));
    disk.fail(FaultPoint::WriteAfterLog, Failing::Next(1));
    assert!(matches!(write("ghost"), Err(Error::Engine { .. })));
    // The engine keeps failing. These puts fail earlier, when they void the positions.
    disk.fail(FaultPoint::WriteAfterLog, Failing::Always);
    for _ in 0..3 {
        assert!(matches!(write("refused"), Err(Error::NotWritten { .. })));
    }
    let found = open(&disk.crash_keeping(disk.unsynced()));
    let found = found.get(&key("k")).unwrap().unwrap();
    assert_eq!(bodies(&found), ["x", "ghost"]);
}

#[test]
fn no_write_follows_a_clean_stop_mark_that_may_be_on_disk() {
    let disk = disk();
    let store = open(&disk);
    blind(&store, "k", "x").unwrap();
    disk.fail(FaultPoint::WriteAfterLog, Failing::Next(1));
    assert!(store.close().is_err());
    assert!(matches!(blind(&store, "k", "y"), Err(Error::Closed)));
}

#[test]
fn a_full_disk_refuses_writes_serves_reads_and_recovers() {
    let disk = disk();
    let store = open(&disk);
    blind(&store, "k", "x").unwrap();
    disk.set_full(true);
    for _ in 0..2 {
        assert!(matches!(
            blind(&store, "k", "y"),
            Err(Error::DiskFull { .. })
        ));
    }
    let delta = foreign_delta(5, 1, "joined", &CausalContext::new());
    assert!(matches!(
        store.join(&key("k"), &delta, |_| {}),
        Err(Error::DiskFull { .. })
    ));
    assert_eq!(found(&store, "k"), ["x"]);
    disk.set_full(false);
    blind(&store, "k", "y").unwrap();
    assert_eq!(found(&store, "k"), ["x", "y"]);
}

#[test]
fn after_a_failed_sync_reads_work_and_the_next_opening_is_unclean() {
    let disk = disk();
    let store = open(&disk);
    let seq = blind(&store, "k", "x").unwrap().seq;
    let mut wait = store.wait_durable(seq);
    disk.fail(FaultPoint::Sync, Failing::Next(1));
    store.run_pending_syncs();
    assert!(matches!(poll(&mut wait), Some(Err(Error::Poisoned { .. }))));
    assert!(matches!(
        blind(&store, "k", "y"),
        Err(Error::Poisoned { .. })
    ));
    assert_eq!(found(&store, "k"), ["x"]);
    assert!(matches!(store.close(), Err(Error::Poisoned { .. })));
    assert_eq!(open(&disk.crash()).opened(), Opened::Unclean);
}

#[test]
fn voided_positions_stay_void_after_a_crash() {
    let disk = disk();
    let store = open(&disk);
    let first = blind(&store, "k", "x").unwrap();
    store.void_positions().unwrap();
    store.close().unwrap();
    let store = open(&disk.crash());
    assert_ne!(blind(&store, "k", "y").unwrap().dot.actor, first.dot.actor);
}

#[test]
fn an_older_copy_of_the_disk_issues_other_epochs_with_another_seed() {
    let disk = disk();
    let store = open(&disk);
    blind(&store, "a", "x").unwrap();
    store.close().unwrap();
    let backup = disk.image(0);
    let from = |disk: &FaultEngine, random_seed| {
        let options = StoreOptions {
            random_seed,
            ..options()
        };
        let store = ObjectStore::open(Arc::new(disk.clone()), options).unwrap();
        // What a node does when it learns of its own higher generation.
        store.void_positions().unwrap();
        ["a", "b"].map(|name| blind(&store, name, "y").unwrap().dot.actor)
    };
    let original = from(&disk, 1);
    let restored = from(&backup, 2);
    assert!(original.iter().all(|actor| !restored.contains(actor)));
}

#[test]
fn writes_replace_a_damaged_record_but_locked_updates_refuse_it() {
    let disk = disk();
    let store = open(&disk);
    let first = blind(&store, "k", "x").unwrap();
    flip_bit(&disk, &key("k"), 77);
    let settled = store.update_locked(&key("k"), |_, _| panic!("nothing can be decided"));
    assert!(matches!(settled, Err(Error::Damaged { .. })));

    let joined = store.join(&key("k"), &first.delta, |_| {}).unwrap();
    assert!(joined.replaced_damaged && joined.previous.is_none());
    assert_eq!(joined.hash, first.hash);
    let second = blind(&store, "k", "y").unwrap();
    assert_ne!(
        second.dot.actor, first.dot.actor,
        "the position went with the record"
    );

    flip_bit(&disk, &key("k"), 77);
    let third = blind(&store, "k", "z").unwrap();
    assert!(third.replaced_damaged);
    assert!(![first.dot.actor, second.dot.actor].contains(&third.dot.actor));
    assert_eq!(found(&store, "k"), ["z"]);
}

#[test]
fn a_join_without_changes_still_replaces_a_damaged_record() {
    let disk = disk();
    let store = open(&disk);
    blind(&store, "k", "x").unwrap();
    flip_bit(&disk, &key("k"), 5);
    let joined = store.join(&key("k"), &State::new(), |_| {}).unwrap();
    assert!(!joined.changed && joined.replaced_damaged);
    assert_eq!(store.get(&key("k")).unwrap(), Some(State::new()));
}

#[test]
fn damaged_store_entries_are_named_in_the_error() {
    let disk = disk();
    drop(open(&disk));
    let mut batch = crate::Batch::new();
    batch.put(&Family::META, "store/generation", "nonsense");
    disk.write(batch).unwrap();
    let error = ObjectStore::open(Arc::new(disk.clone()), options()).unwrap_err();
    assert!(
        matches!(&error, Error::DamagedMeta { entry } if &**entry == "generation"),
        "{error}"
    );
}

#[test]
fn a_damaged_record_does_not_stop_a_scan() {
    let disk = disk();
    let store = open(&disk);
    for name in ["a", "b", "c"] {
        blind(&store, name, name).unwrap();
    }
    flip_bit(&disk, &key("b"), 40);
    let mut batch = crate::Batch::new();
    batch.put(&Family::OBJECTS, "no key", "no record");
    disk.write(batch).unwrap();

    let page = store.scan(TokenRange::ALL, None, 10, usize::MAX).unwrap();
    assert_eq!((page.entries.len(), page.next), (2, None));
    let mut damaged: Vec<_> = page
        .damaged
        .iter()
        .map(|record| (record.key.clone(), record.reason))
        .collect();
    damaged.sort_by_key(|(key, _)| key.is_some());
    assert_eq!(
        damaged,
        [(None, Damage::Key), (Some(key("b")), Damage::Checksum)]
    );
}

#[test]
fn a_failed_read_is_an_error_and_not_a_missing_key() {
    let disk = disk();
    let store = open(&disk);
    disk.fail(FaultPoint::Read, Failing::Always);
    assert!(store.get(&key("k")).is_err());
    assert!(store.scan(TokenRange::ALL, None, 10, usize::MAX).is_err());
    assert!(blind(&store, "k", "x").is_err());
    assert!(store.join(&key("k"), &State::new(), |_| {}).is_err());
    assert!(store.update_locked(&key("k"), |_, _| ()).is_err());
    assert!(store.meta_get("x").is_err());
}

#[test]
fn after_a_sync_on_a_full_disk_the_store_recovers_with_new_epochs() {
    let disk = disk();
    let store = open(&disk);
    let first = blind(&store, "k", "x").unwrap();
    disk.fail(FaultPoint::SyncWithoutSpace, Failing::Next(1));
    let _wait = store.wait_fsync(first.seq);
    assert!(store.run_pending_syncs());
    let refused = blind(&store, "k", "y").unwrap_err();
    assert!(matches!(refused, Error::DiskFull { .. }), "{refused}");
    assert!(store.is_full() && store.poison().is_none());
    assert_eq!(found(&store, "k"), ["x"]);

    assert!(store.run_pending_syncs(), "there is room");
    let second = blind(&store, "k", "y").unwrap();
    assert_ne!(second.dot.actor, first.dot.actor);
    let found = ObjectStore::peek(&disk.image(0), &key("k")).unwrap();
    assert!(found.is_some(), "what was visible became durable");
    let third = blind(&store, "k", "z").unwrap();
    assert_eq!(third.dot.actor, second.dot.actor, "voided once");
}
