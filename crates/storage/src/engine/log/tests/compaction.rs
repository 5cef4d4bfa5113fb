//! What compaction copies, and what it costs.

use super::*;
use crate::testing::Dice;
use crate::tier::by_tier;

#[test]
fn compaction_frees_the_space_of_overwritten_values() {
    const KEYS: u32 = 400;
    let disk = SimDisk::new(1);
    let files = || Arc::new(disk.clone());
    let engine = LogEngine::open_on(files(), FAMILIES, &by_hand()).unwrap();
    let old = engine.snapshot();
    let mut peak = 0;
    for n in 0..20 * KEYS {
        write(&engine, n * 7_919 % KEYS, 1_000);
        if n % 10 == 0 {
            engine.sync().unwrap();
            engine.run_upkeep().unwrap();
        }
        if n > KEYS {
            peak = peak.max(disk.used());
        }
    }
    let live = u64::from(KEYS) * 1_004;
    assert!(peak < live * 23 / 10, "{peak} bytes for {live}");
    assert_eq!(old.range(&Family::OBJECTS, EVERYTHING).unwrap().count(), 0);
    drop(old);

    let mut batch = Batch::new();
    batch.delete_range(&Family::OBJECTS, "", vec![0xff; 5]);
    engine.write(batch).unwrap();
    engine.sync().unwrap();
    upkeep(&engine);
    assert!(disk.used() < 200 << 10, "{} bytes for nothing", disk.used());
    drop(engine);
    let engine = LogEngine::open_on(files(), FAMILIES, &by_hand()).unwrap();
    let view = engine.snapshot();
    assert_eq!(view.range(&Family::OBJECTS, EVERYTHING).unwrap().count(), 0);
}

#[test]
fn a_segment_is_deleted_after_its_last_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let engine = LogEngine::open(directory.path(), FAMILIES, &by_hand()).unwrap();
    (0..200).for_each(|n| write(&engine, n, 1_000));
    let view = engine.snapshot();
    let first = logs(directory.path()).remove(0);
    for round in 0..5 {
        (0..200).for_each(|n| write(&engine, n, 1_000 + round));
        engine.sync().unwrap();
        upkeep(&engine);
    }
    let entries = view.range(&Family::OBJECTS, EVERYTHING).unwrap();
    assert_eq!(
        entries
            .filter(|entry| entry.as_ref().unwrap().1.len() == 1_000)
            .count(),
        200
    );
    assert!(first.exists());
    drop(view);
    assert!(!first.exists());
}

fn copied(engine: &LogEngine) -> u64 {
    engine
        .statistics()
        .unwrap()
        .unwrap()
        .compaction_written_bytes
}

#[test]
fn uniform_overwrites_cost_little_more_than_their_bytes_in_twice_the_room() {
    let keys: u32 = by_tier(1_000, 3_000);
    let disk = SimDisk::new(1);
    let mut dice = Dice::new(1);
    let engine = open_on(&disk);
    let mut overwrite = |count| {
        fill(
            &engine,
            (0..count).map(|_| dice.below(keys as usize) as u32),
        )
    };
    fill(&engine, 0..keys);
    overwrite(3 * keys);
    let before = copied(&engine);
    let sizes = (0..30).map(|_| {
        overwrite(keys / 10);
        disk.used()
    });
    let peak = sizes.max().unwrap();
    let live = u64::from(keys) * 1_004;
    let percent = 100 * (copied(&engine) - before) / (3 * live);
    assert!(
        percent <= 40 && peak <= 205 * live / 100,
        "{percent} %, {peak} bytes"
    );
}

#[test]
fn files_that_are_all_alive_are_never_copied_and_no_sync_is_needed() {
    let disk = SimDisk::new(1);
    let engine = open_on(&disk);
    fill(&engine, 0..1_000);
    fill(&engine, (0..10_000).map(|n| 1_000 + n % 10));
    assert_eq!(copied(&engine), 0);
    assert!(disk.used() < 1_400_000, "{} bytes", disk.used());
}

#[test]
fn a_deletion_outlives_its_file() {
    let disk = SimDisk::new(1);
    let engine = open_on(&disk);
    fill(&engine, 0..300);
    let overwrite = || fill(&engine, (0..200).map(|n| 1_000 + n % 10));
    overwrite();
    let newest = engine.core.head.lock().segment.number;
    delete(&engine, 7);
    overwrite();
    assert!(disk.open(&segment::log_name(newest)).is_err());
    assert!(disk.open(&segment::log_name(1)).is_ok());
    let engine = crash(engine, &disk);
    assert_eq!(read(&engine, 7).unwrap(), None);
    assert!(read(&engine, 8).unwrap().is_some());
}

#[test]
fn compaction_works_harder_as_room_gets_short_and_says_when_it_has_none() {
    let disk = SimDisk::new(1);
    let engine = open_on(&disk);
    fill(&engine, (0..1_000).chain((0..1_000).step_by(4)));
    assert_eq!(copied(&engine), 0);
    let before = disk.used();
    disk.set_free_space(before + 1_000);
    assert!(matches!(engine.run_upkeep(), Err(Error::DiskFull { .. })));
    assert!(engine.compaction_failure().is_some() && engine.failure().is_none());
    disk.set_free_space(before + 100_000);
    upkeep(&engine);
    assert!(engine.compaction_failure().is_none());
    assert!(
        disk.used() < before - 80_000,
        "{} of {before} bytes",
        disk.used()
    );
}

#[test]
fn the_small_files_of_many_stops_are_merged() {
    let disk = SimDisk::new(1);
    for number in 0..100 {
        fill(&open_on(&disk), [number]);
    }
    assert!(disk.list().unwrap().len() < 60, "{:?}", disk.list());
    let engine = open_on(&disk);
    assert!((0..100).all(|number| read(&engine, number).unwrap().is_some()));
}

/// A step that writes index files takes as long as two new segments do; other steps take no time.
#[test]
fn index_files_do_not_starve_compaction() {
    const KEYS: u32 = 1_000;
    let disk = SimDisk::new(1);
    let mut dice = Dice::new(1);
    let engine = open_on(&disk);
    fill(&engine, 0..KEYS);
    for _ in 0..1_000 {
        let unindexed = || engine.core.head.lock().first_unindexed();
        let before = unindexed();
        if engine.run_upkeep().unwrap() && unindexed() == before {
            continue;
        }
        for _ in 0..130 {
            write(&engine, dice.below(KEYS as usize) as u32, 1_000);
            engine.flush().unwrap();
        }
        assert!(
            disk.used() < 3_000 * u64::from(KEYS),
            "{} bytes",
            disk.used()
        );
    }
}

#[test]
fn manifests_do_not_take_what_compaction_gains_on_a_full_disk() {
    let disk = SimDisk::new(1);
    let mut options = by_hand();
    options.segment_bytes_max = 16 << 10;
    let engine = LogEngine::open_on(Arc::new(disk.clone()), FAMILIES, &options).unwrap();
    let write_all = |numbers: &mut dyn Iterator<Item = u32>| {
        for number in numbers {
            write(&engine, number, 8 << 10);
            engine.flush().unwrap();
            upkeep(&engine);
        }
    };
    write_all(&mut (0..400));
    let before = disk.used();
    write_all(&mut (0..80).step_by(2));
    let garbage = disk.used() - before;
    drop(engine);
    options.free_space_bytes_min = 1 << 30;
    disk.set_free_space(disk.used() + (200 << 10));
    let engine = LogEngine::open_on(Arc::new(disk.clone()), FAMILIES, &options).unwrap();
    upkeep(&engine);
    let left = disk.used().saturating_sub(before);
    assert!(left < garbage / 3, "{left} of {garbage} bytes");
}
