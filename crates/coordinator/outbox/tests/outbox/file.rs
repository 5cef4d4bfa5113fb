//! The log of the file store: crashes, damage, space, and its format.

use std::fs;
use std::path::Path;
use std::time::Instant;

use dynamokv_outbox::{Error, FileStore};

use crate::support::{bodies, ids, new_directory, on_disk};

const LOG: &str = "outbox.log";
const HEADER_BYTES: usize = 28;
const SEAL_BYTES: usize = 20;

/// The log and the waiting bodies at the start, and after each of a few writes.
fn history() -> Vec<(Vec<u8>, Vec<u32>)> {
    let directory = new_directory();
    let outbox = on_disk(directory.path()).unwrap();
    let state = || {
        (
            fs::read(directory.path().join(LOG)).unwrap(),
            bodies(&outbox),
        )
    };
    let mut history = vec![state()];
    outbox.push("a", 10).unwrap();
    history.push(state());
    outbox.push_all([("b", 20), ("a", 30)]).unwrap();
    history.push(state());
    outbox.discard("a", 1).unwrap();
    history.push(state());
    outbox.push("b", 40).unwrap();
    history.push(state());
    history
}

/// Opens a store whose log has these bytes, and returns its bodies.
fn recover(directory: &Path, log: &[u8]) -> Result<Vec<u32>, Error> {
    fs::write(directory.join(LOG), log).unwrap();
    Ok(bodies(&on_disk(directory)?))
}

#[test]
fn a_log_cut_at_any_length_keeps_the_whole_writes_and_takes_more() {
    let history = history();
    let directory = new_directory();
    let (log, _) = history.last().unwrap();
    for length in 0..=log.len() {
        let recovered = recover(directory.path(), &log[..length]);
        let Some((_, whole)) = history
            .iter()
            .rfind(|(log, _)| log.len() - SEAL_BYTES <= length)
        else {
            assert!(matches!(recovered, Err(Error::Damaged { offset: 0, .. })));
            continue;
        };
        assert_eq!(&recovered.unwrap(), whole, "{length}");
        on_disk(directory.path()).unwrap().push("c", 50).unwrap();
        let found = bodies::<u32, _>(&on_disk(directory.path()).unwrap());
        assert_eq!(found, [&whole[..], &[50]].concat(), "{length}");
    }
}

#[test]
fn a_write_of_which_only_one_end_reached_the_disk_is_cut() {
    let history = history();
    let directory = new_directory();
    let [(before, kept), (after, _)] = &history[1..3] else {
        unreachable!()
    };
    let written = &after[..after.len() - SEAL_BYTES];
    let mut unwritten = before.clone();
    unwritten.resize(written.len(), 0);
    for split in before.len() - SEAL_BYTES..written.len() {
        for (front, back) in [(written, &unwritten[..]), (&unwritten, written)] {
            let log = [&front[..split], &back[split..]].concat();
            if log != written {
                assert_eq!(&recover(directory.path(), &log).unwrap(), kept, "{split}");
            }
        }
    }
}

#[test]
fn a_flipped_byte_is_an_error_even_in_the_last_write() {
    let (log, all) = history().pop().unwrap();
    let directory = new_directory();
    for (at, bits) in (0..log.len()).flat_map(|at| [(at, 0x01), (at, 0xff)]) {
        let mut flipped = log.clone();
        flipped[at] ^= bits;
        match recover(directory.path(), &flipped) {
            Ok(found) => assert!(at >= log.len() - SEAL_BYTES && found == all, "{at}"),
            Err(Error::Damaged { offset, .. }) => {
                assert_eq!(fs::read(directory.path().join(LOG)).unwrap(), flipped);
                // The way out that the error names.
                let cut = recover(directory.path(), &flipped[..offset as usize]);
                assert_eq!(cut.is_ok(), at >= HEADER_BYTES, "{at}");
            }
            Err(error) => panic!("{at}: {error}"),
        }
    }
}

#[test]
fn damage_while_the_store_is_open_is_never_delivered() {
    let directory = new_directory();
    let outbox = on_disk(directory.path()).unwrap();
    outbox.push("a", 10).unwrap();
    let mut log = fs::read(directory.path().join(LOG)).unwrap();
    let body = log.len() - SEAL_BYTES - 1;
    log[body] ^= 1;
    fs::write(directory.path().join(LOG), log).unwrap();
    assert!(matches!(
        outbox.poll(Instant::now()),
        Err(Error::Damaged { .. })
    ));
}

#[test]
fn space_comes_back_while_a_dead_receiver_keeps_a_message() {
    let directory = new_directory();
    let outbox = on_disk(directory.path()).unwrap();
    outbox.set_reachable("dead", false);
    outbox.push("dead", "kept".to_owned()).unwrap();
    for _ in 0..20 {
        outbox
            .push_all(vec![("a", "x".repeat(10_000)); 30])
            .unwrap();
        outbox
            .deliver(Instant::now(), |_, _| Ok::<_, ()>(()))
            .unwrap();
        assert!(fs::metadata(directory.path().join(LOG)).unwrap().len() < 1_050_000);
    }
    assert!(matches!(
        FileStore::open(directory.path()),
        Err(Error::InUse { .. })
    ));
    drop(outbox);
    assert_eq!(
        bodies::<String, _>(&on_disk(directory.path()).unwrap()),
        ["kept"]
    );
}

#[test]
fn a_compaction_keeps_more_messages_than_one_record_holds() {
    let directory = new_directory();
    let outbox = on_disk(directory.path()).unwrap();
    let kept = Vec::from_iter((0..50).map(|n| format!("{n:50000}")));
    outbox.push("gone", "x".repeat(3 << 20)).unwrap();
    outbox
        .push_all(kept.iter().map(|body| ("a", body.clone())))
        .unwrap();
    outbox.discard_all("gone").unwrap();
    assert!(fs::metadata(directory.path().join(LOG)).unwrap().len() < 3 << 20);
    assert_eq!(bodies(&outbox), kept);
    drop(outbox);
    assert_eq!(
        bodies::<String, _>(&on_disk(directory.path()).unwrap()),
        kept
    );
}

#[test]
fn a_batch_ends_with_the_message_that_fills_it() {
    let directory = new_directory();
    let outbox = on_disk(directory.path()).unwrap();
    outbox
        .push_all(vec![("a", "x".repeat(600_000)); 3])
        .unwrap();
    assert_eq!(ids(&outbox.poll(Instant::now()).unwrap().unwrap()), [1, 2]);
}

#[test]
fn a_log_of_format_1_stays_readable() {
    let directory = new_directory();
    let found = recover(directory.path(), include_bytes!("format-1.bin"));
    assert_eq!(found.unwrap(), [30, 20, 40]);
}

#[cfg(unix)]
#[test]
fn a_new_directory_is_private() {
    use std::os::unix::fs::MetadataExt;

    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("outbox");
    on_disk::<u32>(&directory).unwrap();
    assert_eq!(fs::metadata(directory).unwrap().mode() & 0o777, 0o700);
}
