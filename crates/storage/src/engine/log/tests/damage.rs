//! Files that are damaged, cut short or missing.

use super::*;
use crate::engine::Loss;
use crate::tier::by_tier;

#[test]
fn a_damaged_value_is_an_error_until_a_rebuild_removes_it() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    (0..300).for_each(|n| write(&engine, n, 1_000));
    // Its segment is complete and has an index file.
    engine.checkpoint(&directory.path().join("copy")).unwrap();
    put(&engine, "next");
    drop(engine);
    change_last(directory.path(), &[123; 1_000]);
    let engine = open(directory.path());
    assert!(!engine.lost_synced_writes() && engine.failure().is_none());
    assert!(matches!(read(&engine, 123), Err(Error::Corrupted { .. })));
    assert!(matches!(engine.failure(), Some(Error::Corrupted { .. })));
    assert!(read(&engine, 122).unwrap().is_some());
    let view = engine.snapshot();
    let readable = view.range(&Family::OBJECTS, EVERYTHING).unwrap().flatten();
    assert_eq!(readable.count(), 299);
    drop(view);
    drop(engine);
    LogEngine::rebuild(directory.path(), FAMILIES, &by_hand()).unwrap();
    for _ in 0..2 {
        let engine = open(directory.path());
        assert!(engine.lost_synced_writes());
        assert_eq!(read(&engine, 123).unwrap(), None);
    }
    put(&open(directory.path()), "later");
    assert!(!open(directory.path()).lost_synced_writes());
}

#[test]
fn a_damaged_value_takes_no_other_value_of_its_batch_along() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    let mut batch = Batch::new();
    for (key, value) in [("node", "identity"), ("other", "damaged")] {
        batch.put(&Family::META, key, value);
    }
    engine.write(batch).unwrap();
    engine.sync().unwrap();
    // This records how far the log was synced.
    put(&engine, "later");
    drop(engine);
    change_last(directory.path(), b"damaged");
    let engine = open(directory.path());
    assert!(engine.lost_synced_writes());
    let node = engine.get(&Family::META, b"node").unwrap();
    assert_eq!(node.unwrap(), "identity");
    assert_eq!(engine.get(&Family::META, b"other").unwrap(), None);
}

fn is_lost(engine: &LogEngine, number: u32) -> bool {
    let entry = Some((Family::OBJECTS, number.to_be_bytes().to_vec().into()));
    let is_named = |loss: &Loss| loss.entry == entry;
    matches!(read(engine, number), Err(Error::Corrupted { .. }))
        && engine.losses().iter().any(is_named)
}

/// Scrubs everything, and returns the keys with whether they are readable.
fn scrub(engine: &LogEngine) -> Vec<(Bytes, bool)> {
    let mut found = Vec::new();
    let mut next = Some(0);
    while let Some(from) = next {
        let page = engine.scrub(from, 10_000).unwrap().unwrap();
        assert!(page.bytes <= 10_000);
        let entries = page.entries.into_iter();
        found.extend(entries.map(|(_, key, value)| (key, value.is_some())));
        next = page.next;
    }
    found
}

#[test]
fn the_keys_of_a_missing_or_short_file_stay_lost_until_they_are_written() {
    let harms: [fn(&SimDisk, &str); 2] = [
        |disk, name| disk.remove(name).unwrap(),
        |disk, name| disk.open(name).unwrap().truncate(10).unwrap(),
    ];
    for harm in harms {
        let disk = SimDisk::new(1);
        let engine = open_on(&disk);
        fill(&engine, (0..100).chain([1]));
        delete(&engine, 2);
        let file = segment::log_name(engine.core.head.lock().segment.number);
        drop(engine);
        harm(&disk, &file);
        let mut engine = open_on(&disk);
        for _ in 0..2 {
            assert!(engine.lost_synced_writes() && is_lost(&engine, 1));
            let is_named = |loss: &Loss| *loss.file == file && loss.entry.is_some();
            assert!(engine.losses().iter().all(is_named));
            assert_eq!(read(&engine, 2).unwrap(), None);
            engine = crash(engine, &disk);
        }
        fill(&engine, (0..3_000).map(|n| 3 + n % 97));
        let engine = crash(engine, &disk);
        assert!(!engine.lost_synced_writes() && is_lost(&engine, 1));
        fill(&engine, [1]);
        assert!(engine.losses().is_empty() && engine.failure().is_none());
    }
}

#[test]
fn a_newest_file_that_is_cut_short_after_a_crash_is_reported_at_any_length() {
    let disk = SimDisk::new(1);
    let engine = open_on(&disk);
    for number in 0..4 {
        write(&engine, number, 10);
        engine.sync().unwrap();
    }
    let end = engine.core.head.lock().end();
    disk.kill();
    drop(engine);
    for length in 0..end.offset {
        let disk = disk.copy(1);
        let file = segment::log_name(end.segment);
        disk.open(&file).unwrap().truncate(length.into()).unwrap();
        let engine = open_on(&disk);
        let losses = engine.losses();
        assert!(
            engine.lost_synced_writes() && *losses[0].file == file,
            "{length}"
        );
        drop(engine);
        assert!(open_on(&disk).losses()[0].entry.is_none());
    }
}

#[test]
fn compaction_passes_over_a_damaged_value_and_keeps_it_lost() {
    let disk = SimDisk::new(1);
    let engine = open_on(&disk);
    fill(&engine, 0..300);
    assert!(disk.replace(&[50; 1_000], &[6; 1_000]) && engine.losses().is_empty());
    fill(&engine, (0..50).chain((60..300).step_by(3)));
    disk.set_free_space(disk.used() + 50_000);
    upkeep(&engine);
    assert!(disk.open(&segment::log_name(1)).is_err());
    assert_eq!(*engine.losses()[0].file, segment::log_name(1));
    let engine = crash(engine, &disk);
    assert!(is_lost(&engine, 50) && read(&engine, 51).unwrap().is_some());
    delete(&engine, 50);
    assert!(engine.failure().is_none());
}

#[test]
fn a_damaged_index_file_stops_nothing_even_if_its_records_are_damaged_too() {
    for is_log_damaged in [false, true] {
        let disk = SimDisk::new(1);
        let engine = open_on(&disk);
        fill(&engine, 0..300);
        disk.flip_bit(Some(&segment::index_name(1))).unwrap();
        if is_log_damaged {
            let file = disk.open(&segment::log_name(1)).unwrap();
            file.write_at(b"none", 0).unwrap();
        }
        assert_eq!(scrub(&engine).len(), 300);
        let is_mended = segment::read_index(&disk, 1).unwrap().is_some();
        assert_eq!(is_mended, !is_log_damaged);
        upkeep(&engine);
        let engine = crash(engine, &disk);
        assert!(!engine.lost_synced_writes());
        assert!((0..300).all(|number| read(&engine, number).unwrap().is_some()));
    }
}

#[test]
fn a_file_that_vanishes_while_it_is_open_is_copied() {
    for number in [1, 5] {
        let disk = SimDisk::new(1);
        let engine = open_on(&disk);
        fill(&engine, 0..300);
        assert_eq!(engine.core.head.lock().segment.number, 5);
        disk.remove(&segment::log_name(number)).unwrap();
        engine.scrub(0, 1).unwrap();
        fill(&engine, [300]);
        let engine = crash(engine, &disk);
        assert!(!engine.lost_synced_writes());
        assert!((0..=300).all(|number| read(&engine, number).unwrap().is_some()));
    }
}

#[test]
fn a_scrub_reads_the_live_entries_in_the_order_of_their_writes() {
    let disk = SimDisk::new(1);
    let engine = open_on(&disk);
    fill(&engine, (0..10).chain((0..250).rev()));
    assert!(disk.replace(&[200; 1_000], &[6; 1_000]));
    let expected = (0..250_u32)
        .rev()
        .map(|n| (n.to_be_bytes().to_vec().into(), n != 200));
    assert_eq!(scrub(&engine), expected.collect::<Vec<_>>());
    assert_eq!(engine.losses().len(), 1);
}

/// Of two syncs at the same time, only the first learns that a write has failed.
#[test]
fn no_sync_succeeds_beside_one_that_fails() {
    for seed in 0..200 {
        let disk = SimDisk::new(seed);
        let engine = open_on(&disk);
        write(&engine, 1, 10);
        engine.flush().unwrap();
        disk.fail_after(0);
        std::thread::scope(|scope| {
            let syncs = [(); 2].map(|()| scope.spawn(|| engine.sync()));
            assert!(syncs.into_iter().all(|sync| sync.join().unwrap().is_err()));
        });
    }
}

#[test]
fn no_file_takes_synced_writes_along_in_silence() {
    for has_upkeep in [false, true] {
        let disk = SimDisk::new(1);
        let engine = open_on(&disk);
        write(&engine, 0, 10);

        // Every other write fills a segment, and leaves an empty one as the newest.
        for length in 40_000..40_012 {
            write(&engine, 1, length);
            engine.sync().unwrap();

            for file in disk.names() {
                let disk = disk.copy(1);
                disk.remove(&file).unwrap();
                let copy = open_on(&disk);
                let is_kept = |number| read(&copy, number).ok() == read(&engine, number).ok();
                let is_whole = is_kept(0) && is_kept(1);
                assert!(is_whole || copy.lost_synced_writes(), "{file} at {length}");
            }
            if has_upkeep {
                upkeep(&engine);
            }
        }
    }
}

#[test]
fn no_flipped_bit_of_a_manifest_or_its_mark_brings_a_deleted_key_back() {
    let disk = SimDisk::new(1);
    let engine = open_on(&disk);
    fill(&engine, (0..200).chain([1_000; 70]));
    let deleted_in = segment::log_name(engine.core.head.lock().segment.number);
    delete(&engine, 7);
    while disk.open(&deleted_in).is_ok() {
        fill(&engine, [1_000]);
    }
    let end = engine.core.head.lock().end();
    assert!(end.offset < 3_000, "the manifest is in the newest file");
    disk.kill();
    drop(engine);
    for offset in (0..end.offset).step_by(by_tier(7, 1)) {
        let disk = disk.copy(1);
        let file = disk.open(&segment::log_name(end.segment)).unwrap();
        let byte = files::read(file.as_ref(), offset.into(), 1).unwrap()[0];
        file.write_at(&[byte ^ 1], offset.into()).unwrap();
        let engine = open_on(&disk);
        assert_eq!(read(&engine, 7).unwrap(), None, "byte {offset}");
        assert!(read(&engine, 8).unwrap().is_some(), "byte {offset}");
    }
}

#[test]
fn a_disk_that_is_full_to_the_last_byte_piles_nothing_up() {
    let disk = SimDisk::new(1);
    let engine = open_on(&disk);
    for number in 0..500 {
        write(&engine, number % 10, 1_000);
        engine.flush().unwrap();
    }
    disk.set_free_space(disk.used() + 20);
    let pending = || {
        assert!((0..10).any(|_| engine.run_upkeep().is_err()));
        engine.core.head.lock().pending.len()
    };
    pending();
    assert_eq!(pending(), pending());
    assert!(!disk.names().iter().any(|name| segment::is_draft(name)));
    disk.set_free_space(u64::MAX);
    upkeep(&engine);
    assert!(disk.used() < 200_000 && engine.compaction_failure().is_none());
}
