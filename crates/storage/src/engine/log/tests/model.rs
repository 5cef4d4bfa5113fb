//! Thousands of short runs of a log on a simulated disk, compared with a plain map.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::*;
use crate::engine::Op;
use crate::planted;
use crate::testing::Dice;
use crate::tier::by_tier;

type Entry = (usize, Bytes);
type Content = BTreeMap<Entry, Bytes>;

/// A log, and the states that it may have.
struct Life {
    disk: SimDisk,
    dice: Dice,
    engine: Option<LogEngine>,
    /// The content after each batch: the first is durable, the last is visible.
    history: Vec<Content>,
    /// Number of these that were flushed to the operating system.
    flushed: usize,
    /// Every value that was ever written.
    written: BTreeSet<(Entry, Bytes)>,
}

const KEYS: usize = 24;
const SEEDS: u64 = 2_000;
const STEPS: usize = 60;

impl Life {
    fn new(seed: u64) -> Self {
        let mut life = Self {
            disk: SimDisk::new(seed),
            dice: Dice::new(!seed),
            engine: None,
            history: vec![Content::new()],
            flushed: 0,
            written: BTreeSet::new(),
        };
        life.open();
        life
    }

    /// If the disk fails during the opening, it is opened again.
    fn open(&mut self) {
        let options = LogOptions {
            segment_bytes_max: [300, 2_000, 8_000][self.dice.below(3)],
            free_space_bytes_min: 0,
            upkeep: Upkeep::Manual,
            buffers_writes: true,
        };
        for _ in 0..8 {
            let files = Arc::new(self.disk.clone());
            match LogEngine::open_on(files, FAMILIES, &options) {
                Ok(engine) => {
                    engine.hold_format(self.dice.percent(30));
                    self.engine = Some(engine);
                    return;
                }
                Err(_) => self.lose(),
            }
        }
        panic!("the log does not open");
    }

    /// The process ends, or the power fails.
    fn lose(&mut self) {
        let is_power = self.disk.is_off() || self.dice.percent(50);
        self.disk.kill();
        self.engine = None;
        if is_power {
            self.disk.lose_unsynced();
            self.flushed = 0;
        }
        self.disk.restart();
        if self.dice.percent(10) {
            self.disk.cut_power_after(self.dice.below(30) as u64);
        }
    }

    fn engine(&self) -> &LogEngine {
        self.engine.as_ref().unwrap()
    }

    fn visible(&self) -> &Content {
        self.history.last().unwrap()
    }

    fn step(&mut self) {
        let fails = self.dice.percent(5);
        if fails {
            let calls = self.dice.below(12) as u64;
            if self.dice.percent(50) {
                self.disk.cut_power_after(calls);
            } else {
                self.disk.fail_after(calls);
            }
        }
        let works = match self.dice.below(16) {
            0..9 => self.write(),
            9..11 => self.sync(),
            11 => self.flush(),
            12..15 => (0..1 + self.dice.below(6)).all(|_| self.engine().run_upkeep().is_ok()),
            _ => {
                // A clean stop, unless the disk fails.
                self.engine = None;
                self.flushed = if fails {
                    self.flushed
                } else {
                    self.history.len() - 1
                };
                false
            }
        };
        if works && !self.disk.is_off() {
            self.disk.restart();
            self.check();
            return;
        }
        if self.engine.is_some() || self.disk.is_off() {
            self.lose();
        }
        self.open();
        while self.disk.is_off() {
            self.lose();
            self.open();
        }
        self.disk.restart();
        self.find();
    }

    fn write(&mut self) -> bool {
        let mut batch = Batch::new();
        for _ in 0..self.dice.below(4) {
            let family = &FAMILIES[self.dice.below(FAMILIES.len())];
            match self.dice.below(12) {
                0..3 => batch.delete(family, self.key()),
                3 => batch.delete_range(family, self.key(), self.key()),
                _ => {
                    let magnitude = self.dice.below(10);
                    let length = self.dice.below(1 << magnitude);
                    let value = vec![self.dice.number() as u8; length];
                    batch.put(family, self.key(), value)
                }
            };
        }
        let mut content = self.visible().clone();
        for op in batch.ops() {
            let family = FAMILIES.iter().position(|family| family == op.family());
            let family = family.unwrap();
            match op {
                Op::Put { key, value, .. } => {
                    let entry = (family, key.clone());
                    self.written.insert((entry.clone(), value.clone()));
                    content.insert(entry, value.clone());
                }
                Op::Delete { key, .. } => drop(content.remove(&(family, key.clone()))),
                Op::DeleteRange { start, end, .. } => {
                    content.retain(|(of, key), _| *of != family || key < start || key >= end);
                }
            }
        }
        let view = self.engine().snapshot();
        let outcome = self.engine().write(batch);
        if let Some(found) = content_of(&*view) {
            assert!(found == *self.visible(), "a snapshot changed");
        }
        drop(view);
        // After an error, the batch may still be there.
        self.history.push(content);
        outcome.is_ok()
    }

    fn key(&mut self) -> Bytes {
        let key = self.dice.below(KEYS);
        vec![b'k'; key % 4].into_iter().chain([key as u8]).collect()
    }

    fn sync(&mut self) -> bool {
        let done = self.engine().sync().is_ok();
        if done {
            self.history.drain(..self.history.len() - 1);
            self.flushed = 0;
        }
        done
    }

    fn flush(&mut self) -> bool {
        let done = self.engine().flush().is_ok();
        if done {
            self.flushed = self.history.len() - 1;
        }
        done
    }

    fn check(&self) {
        if let Some(found) = content_of(&*self.engine().snapshot()) {
            assert!(found == *self.visible(), "another content");
        }
    }

    /// After a stop, the content is that after one of the batches. No batch that was synced, or
    /// flushed if only the process ended, may be missing.
    fn find(&mut self) {
        assert!(!self.engine().lost_synced_writes(), "no loss");
        let Some(found) = content_of(&*self.engine().snapshot()) else {
            return;
        };
        let kept = self.history.iter().rposition(|content| *content == found);
        let kept = kept.expect("a prefix of the batches");
        assert!(
            kept >= self.flushed,
            "what was flushed survives the process"
        );
        self.history.truncate(kept + 1);
        self.history.drain(..kept);
        self.flushed = 0;
    }
}

/// Returns nothing if the disk fails.
fn content_of(view: &dyn Snapshot) -> Option<Content> {
    let mut content = Content::new();
    for (family, name) in FAMILIES.iter().enumerate() {
        for entry in view.range(name, EVERYTHING).unwrap() {
            let (key, value) = entry.ok()?;
            content.insert((family, key), value);
        }
    }
    Some(content)
}

fn live(seed: u64) {
    let mut life = Life::new(seed);
    for _ in 0..STEPS {
        life.step();
    }
}

fn seeds() -> std::ops::Range<u64> {
    let seeds = std::env::var("DYNAMOKV_LOG_SEEDS").ok();
    0..seeds
        .as_deref()
        .map_or(by_tier(60, SEEDS), |seeds| seeds.parse().unwrap())
}

#[test]
fn no_crash_loses_a_synced_write_or_leaves_part_of_a_batch() {
    for seed in seeds() {
        let outcome = std::panic::catch_unwind(|| live(seed));
        assert!(outcome.is_ok(), "seed {seed}");
    }
}

#[test]
fn each_planted_bug_is_caught() {
    // The search begins at a seed that is known to catch the bug.
    for (bug, first) in [
        ("log-sync-forgotten", 6),
        ("log-checksum-ignored", 159),
        ("log-removed-early", 28),
        ("log-deletion-dropped", 710),
    ] {
        let mut seeds = (first..SEEDS).chain(0..first);
        let is_caught = |seed: &u64| std::panic::catch_unwind(|| live(*seed)).is_err();
        let caught = planted::with(Some(bug), || seeds.find(is_caught));
        assert!(caught.is_some(), "{bug:?}");
        eprintln!("{bug:?}: seed {caught:?}");
    }
}

/// After a bit flip in a closed log, there is no effect, an error, or a reported loss, but never
/// another value.
#[test]
fn a_flipped_bit_is_noticed_or_has_no_effect() {
    let mut lost = 0;
    let mut unreadable = 0;
    for seed in seeds() {
        let mut life = Life::new(seed);
        for _ in 0..STEPS {
            life.write();
            match life.dice.below(4) {
                0 => assert!(life.sync()),
                1 => drop(life.engine().run_upkeep().unwrap()),
                _ => {}
            }
        }
        // A clean stop, or the end of the process.
        if life.dice.percent(50) {
            assert!(life.sync());
            life.disk.kill();
        }
        life.engine = None;
        life.disk.restart();
        let extent = life.disk.flip_bit(None);
        life.open();
        let view = life.engine().snapshot();
        let mut found = Content::new();
        let mut errors = 0;
        for (family, name) in FAMILIES.iter().enumerate() {
            for entry in view.range(name, EVERYTHING).unwrap() {
                match entry {
                    Ok((key, value)) => {
                        let entry = ((family, key), value);
                        assert!(life.written.contains(&entry), "seed {seed}: {extent:?}");
                        found.insert(entry.0, entry.1);
                    }
                    Err(Error::Corrupted { .. }) => errors += 1,
                    Err(error) => panic!("{error}"),
                }
            }
        }
        drop(view);
        let is_lost = life.engine().lost_synced_writes();
        let is_whole = errors == 0 && found == *life.visible();
        assert!(is_whole || is_lost || errors > 0, "seed {seed}: {extent:?}");
        let is_newest = |(entry, value)| life.visible().get(entry) == Some(value);
        let is_named = life
            .engine()
            .losses()
            .iter()
            .all(|loss| loss.entry.is_some());
        assert!(
            !is_named || found.iter().all(is_newest),
            "seed {seed}: {extent:?}"
        );
        lost += usize::from(is_lost);
        unreadable += errors;
        // Reported once more, but not after a write.
        life.engine = None;
        life.open();
        assert_eq!(life.engine().lost_synced_writes(), is_lost, "seed {seed}");
        put(life.engine(), "later");
        life.engine = None;
        life.open();
        assert!(
            !life.engine().lost_synced_writes(),
            "seed {seed}: {extent:?}"
        );
    }
    assert!(lost > 0 && unreadable > 0, "{lost} {unreadable}");
}
