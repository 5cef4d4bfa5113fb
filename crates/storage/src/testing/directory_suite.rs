//! Conformance suite of engines that keep their files in a directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;

use super::Dice;
use super::promise::check_promise;
use crate::Result;
use crate::engine::{Batch, EVERYTHING, Engine, Family};

type Open<'a> = &'a dyn Fn(&Path) -> Result<Box<dyn Engine>>;

/// The last value of each key; `None` after a delete.
type Content = BTreeMap<Bytes, Option<Bytes>>;

const FAMILY: Family = Family::OBJECTS;

/// Rounds of writes and deletes within which an engine must release disk space. All take 100 s.
const COMPACTION_ROUNDS: u64 = 100;

/// Checks that an engine has flushed writes in its files, that it loses nothing in silence when
/// these are damaged, and that it releases descriptors and disk space.
///
/// `directory` must be empty. `open` opens an engine with [`FAMILIES`](super::FAMILIES) that stores
/// values uncompressed or cannot compress random bytes. Its files should be as small as it allows,
/// down to 64 KiB, and it may keep 160 of them open.
///
/// # Panics
/// If a promise is broken, with its name.
pub fn directory_suite(directory: &Path, open: impl Fn(&Path) -> Result<Box<dyn Engine>>) {
    check_directory(directory, &open, COMPACTION_ROUNDS);
}

pub(super) fn check_directory(directory: &Path, open: Open<'_>, compaction_rounds: u64) {
    let check = |promise, check: &dyn Fn(&Path, Open<'_>)| {
        let own = directory.join("check");
        fs::create_dir(&own).unwrap();
        check_promise(promise, || check(&own, open));
        fs::remove_dir_all(own).unwrap();
    };
    check(
        "flushed writes survive the process",
        &flushed_writes_are_in_the_files,
    );
    check(
        "a shortened log is reported",
        &a_log_that_was_cut_short_is_reported_until_a_write,
    );
    check("a missing file is reported", &a_missing_file_is_reported);
    check("a flipped bit is reported", &a_flipped_bit_is_reported);
    check("descriptors are bounded", &descriptors_are_bounded);
    check("deletes release disk space", &|directory, open| {
        space_comes_back_after_deletes(directory, open, compaction_rounds);
    });
}

/// A copy of the files of an open engine is what the end of its process would leave.
fn flushed_writes_are_in_the_files(directory: &Path, open: Open<'_>) {
    let running = directory.join("running");
    let killed = directory.join("killed");
    let key = Bytes::from("key");
    let value = Bytes::from("flushed");

    let engine = open(&running).unwrap();
    write(engine.as_ref(), &key, Some(&value));
    engine.flush().unwrap();
    copy(&running, &killed);

    let found = open(&killed).unwrap().get(&FAMILY, &key).unwrap();
    assert_eq!(found, Some(value));
}

fn a_log_that_was_cut_short_is_reported_until_a_write(directory: &Path, open: Open<'_>) {
    let stopped = directory.join("stopped");
    let killed = directory.join("killed");
    let mut dice = Dice::new(1);
    let [old, new] = [(); 2].map(|()| random(&mut dice, 100));
    let key = Bytes::from("key");
    let write_synced = |engine: &dyn Engine, value: &Bytes| {
        write(engine, &key, Some(value));
        engine.sync().unwrap();
    };
    let engine = open(&stopped).unwrap();
    write_synced(engine.as_ref(), &old);
    write_synced(engine.as_ref(), &new);
    copy(&stopped, &killed);
    drop(engine);
    for directory in [stopped, killed] {
        let what = directory.display();
        let cut = |file: &PathBuf| {
            let bytes = fs::read(file).unwrap();
            let place = bytes.windows(new.len()).position(|found| found == new)?;
            fs::write(file, &bytes[..place]).ok()
        };
        assert!(
            files(&directory).iter().filter_map(cut).count() > 0,
            "{what}"
        );
        for opening in 1..=3 {
            let is_reported = open(&directory).unwrap().lost_synced_writes();
            assert!(is_reported, "{what}: opening {opening} reports no loss");
        }
        write_synced(open(&directory).unwrap().as_ref(), &new);
        let engine = open(&directory).unwrap();
        assert!(!engine.lost_synced_writes(), "{what}: it was reported");
        assert_eq!(engine.get(&FAMILY, &key).unwrap(), Some(new.clone()));
    }
}

fn a_missing_file_is_reported(directory: &Path, open: Open<'_>) {
    damage_each_file(directory, open, 1, |file, _| {
        fs::remove_file(file).unwrap();
        "is missing".to_owned()
    });
}

fn a_flipped_bit_is_reported(directory: &Path, open: Open<'_>) {
    damage_each_file(directory, open, 4, |file, dice| {
        let mut bytes = fs::read(file).unwrap();
        let place = dice.below(bytes.len());
        if let Some(byte) = bytes.get_mut(place) {
            *byte ^= 1 << dice.below(8);
        }
        fs::write(file, bytes).unwrap();
        format!("has a flipped bit in byte {place}")
    });
}

/// Damages one file at a time in copies of a store. `damage` returns what it did.
fn damage_each_file(
    directory: &Path,
    open: Open<'_>,
    times: usize,
    damage: fn(&Path, &mut Dice) -> String,
) {
    let whole = directory.join("whole");
    let damaged = directory.join("damaged");
    let mut dice = Dice::new(2);
    let (last, history) = overwrite_and_delete(&whole, open, &mut dice);
    for file in files(&whole) {
        let name = file.file_name().unwrap();
        for _ in 0..times {
            copy(&whole, &damaged);
            let what = damage(&damaged.join(name), &mut dice);
            let what = format!("{} {what}", name.display());
            // A refused opening is a report too.
            if let Ok(engine) = open(&damaged) {
                check_content(engine.as_ref(), &last, &history, &what);
            }
            fs::remove_dir_all(&damaged).unwrap();
        }
    }
}

/// Writes the same keys in several lives of an engine. Returns the content, and all puts.
fn overwrite_and_delete(
    directory: &Path,
    open: Open<'_>,
    dice: &mut Dice,
) -> (Content, Vec<(Bytes, Bytes)>) {
    let mut last = Content::new();
    let mut history = Vec::new();
    for _ in 0..3 {
        let engine = open(directory).unwrap();
        for number in 0..100 {
            let key = Bytes::from(format!("key {}", dice.below(200)));
            let value = dice.percent(85).then(|| random(dice, 1_000));
            write(engine.as_ref(), &key, value.as_ref());
            history.extend(value.clone().map(|value| (key.clone(), value)));
            last.insert(key, value);
            if number % 20 == 19 {
                engine.sync().unwrap();
            }
        }
    }
    (last, history)
}

/// Each read fails or returns the last value. Only after the report of a loss without a key may it
/// return an older one.
fn check_content(engine: &dyn Engine, last: &Content, history: &[(Bytes, Bytes)], what: &str) {
    let losses = engine.losses();
    let has_names = !losses.is_empty() && losses.iter().all(|loss| loss.entry.is_some());
    let may_be_older = engine.lost_synced_writes() && !has_names;
    let check = |key: &Bytes, found: Option<Bytes>| {
        let was_written = |value: &Bytes| history.contains(&(key.clone(), value.clone()));
        assert!(
            found.as_ref().is_none_or(was_written),
            "{what}: {key:?} has a value that was never written"
        );
        assert!(
            may_be_older || last.get(key) == Some(&found),
            "{what}: {key:?} has lost its last write in silence"
        );
    };
    for key in last.keys() {
        if let Ok(found) = engine.get(&FAMILY, key) {
            check(key, found);
        }
    }

    let view = engine.snapshot();
    let entries: Vec<_> = view.range(&FAMILY, EVERYTHING).unwrap().collect();
    let has_failed = entries.iter().any(Result::is_err);
    assert!(
        may_be_older || has_failed || entries.len() >= last.values().flatten().count(),
        "{what}: a range omits entries in silence"
    );
    for (key, value) in entries.into_iter().flatten() {
        check(&key, Some(value));
    }
}

/// Checks nothing on a system without `/proc`.
fn descriptors_are_bounded(directory: &Path, open: Open<'_>) {
    const OPEN_MAX: usize = 160;
    const KEYS: usize = 2 * OPEN_MAX;
    let directory = directory.canonicalize().unwrap();
    let check = |when: &str| {
        let descriptors = fs::read_dir("/proc/self/fd").into_iter().flatten();
        let targets = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
        let open = targets.filter(|file| file.starts_with(&directory)).count();
        assert!(open <= OPEN_MAX, "{open} files are open {when}");
    };
    let key = |number: usize| Bytes::from(number.to_string());
    let value = random(&mut Dice::new(3), 64 << 10);
    let engine = open(&directory).unwrap();
    for number in 0..KEYS {
        write(engine.as_ref(), &key(number), Some(&value));
        engine.sync().unwrap();
    }
    check("after writes");
    drop(engine);
    let engine = open(&directory).unwrap();
    check("after the opening");
    for number in 0..KEYS {
        assert!(engine.get(&FAMILY, &key(number)).unwrap() == Some(value.clone()));
    }
    check("after reads");
}

fn space_comes_back_after_deletes(directory: &Path, open: Open<'_>, rounds: u64) {
    const VALUES: u64 = 32;
    const VALUE_BYTES: usize = 64 << 10;
    let engine = open(directory).unwrap();
    let mut dice = Dice::new(4);
    // An engine may need time or further writes before it compacts, so it gets more of both.
    let has_shrunk = (1..=rounds).any(|round| {
        let keys = (0..VALUES).map(|number| Bytes::from(format!("{number}/{round}")));
        for key in keys.clone() {
            write(engine.as_ref(), &key, Some(&random(&mut dice, VALUE_BYTES)));
            engine.flush().unwrap();
        }
        keys.for_each(|key| write(engine.as_ref(), &key, None));
        engine.sync().unwrap();
        std::thread::sleep(Duration::from_millis(20 * round));
        let size = |file: &PathBuf| Some(file.metadata().ok()?.len());
        let used: u64 = files(directory).iter().filter_map(size).sum();
        used < round * VALUES * VALUE_BYTES as u64 / 4
    });
    assert!(has_shrunk, "deleted values keep their disk space");
}

fn write(engine: &dyn Engine, key: &Bytes, value: Option<&Bytes>) {
    let mut batch = Batch::new();
    match value {
        Some(value) => batch.put(&FAMILY, key.clone(), value.clone()),
        None => batch.delete(&FAMILY, key.clone()),
    };
    engine.write(batch).unwrap();
}

fn random(dice: &mut Dice, bytes: usize) -> Bytes {
    let numbers = std::iter::repeat_with(|| dice.number().to_le_bytes());
    numbers.flatten().take(bytes).collect()
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.is_file());
    files.sort();
    files
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for file in files(from) {
        // An open engine may delete an obsolete file meanwhile, as RocksDB does after its start.
        if let Err(error) = fs::copy(&file, to.join(file.file_name().unwrap())) {
            assert!(!file.exists(), "{}: {error}", file.display());
        }
    }
}
