//! The disk of a node, for either storage engine: its faults, and what a crash leaves on it.

mod plug;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use dynamokv::storage::engine::EVERYTHING;
use dynamokv::storage::engine::log::Upkeep;
use dynamokv::storage::{
    Batch, Engine, Error, Failing, Family, FaultEngine, FaultPoint, LogEngine, LogOptions,
    ObjectStore, Result, State,
};
use dynamokv_storage::testing::SimDisk;
use parking_lot::Mutex;

use self::plug::Log;
pub use self::plug::Plug;
use crate::dice::Dice;
use crate::history::Key;
use crate::invariants::{Violation, crashes_leave_what_was_synced, losses_are_reported};

/// The storage engine of a run's nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum EngineKind {
    /// A model in memory. A power loss keeps a prefix of the unsynced batches.
    Memory,
    /// The log engine on simulated files. A power loss keeps any of the unsynced sectors.
    Log,
}

impl fmt::Display for EngineKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Memory => "memory",
            Self::Log => "log",
        })
    }
}

/// A disk, which outlives the nodes that run on it.
pub struct Disk {
    /// The batches that were written, and which of them are durable. For the log engine this is the
    /// account against which it is checked.
    content: FaultEngine,
    /// The files of the log engine.
    files: Option<SimDisk>,
    /// The connection of the running node.
    plug: Weak<Plug>,
    /// Whether the last node has read damaged data: then the next start rebuilds the log.
    is_damaged: bool,
    /// Whether data was damaged on purpose: then the account no longer says what must be there.
    has_damage: bool,
    /// The last crash, with the account as it was then.
    before: Option<(FaultEngine, Crash)>,
    /// What has happened to a file since the last crash.
    harm: Option<String>,
    /// Whether a file was ever cut short or deleted.
    has_lost_a_file: bool,
    /// The free space that the log engine keeps.
    reserve_bytes: u64,
    /// The size of the disk, if it is limited over restarts.
    size_bytes: Option<u64>,
    /// The records that [`safe_copies`](Self::safe_copies) has read, since most stay as they are.
    read: HashMap<Key, (Bytes, Option<State>)>,
    dice: Dice,
}

/// What ends a node without warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// The end of the process: flushed batches survive.
    Process,
    /// A power loss: synced batches survive.
    Power {
        /// The number of unsynced batches that the memory engine keeps. The files of the log engine
        /// decide by themselves.
        kept: usize,
    },
}

/// What happens to a file while its node is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Harm {
    /// It loses a synced end.
    Cut,
    /// It is deleted.
    Missing,
}

impl Disk {
    /// An empty disk.
    pub fn new(engine: EngineKind, mut dice: Dice) -> Self {
        Self {
            content: FaultEngine::new(Family::CLUSTER),
            files: (engine == EngineKind::Log).then(|| SimDisk::new(dice.number())),
            plug: Weak::new(),
            is_damaged: false,
            has_damage: false,
            before: None,
            harm: None,
            has_lost_a_file: false,
            reserve_bytes: FREE_SPACE_BYTES_MIN,
            size_bytes: None,
            read: HashMap::new(),
            dice,
        }
    }

    /// The same disk with a log engine that keeps so many bytes free.
    #[must_use]
    pub fn with_reserve(mut self, bytes: u64) -> Self {
        self.reserve_bytes = bytes;
        self
    }

    /// Opens the engine for the next node. The one before can no longer reach the disk.
    ///
    /// # Errors
    /// The engine's failure.
    pub fn plug_in(&mut self) -> Result<Arc<Plug>> {
        let log = self.open_log()?;
        let plug = Arc::new(Plug::new(self.content.clone(), log));
        self.plug = Arc::downgrade(&plug);
        Ok(plug)
    }

    fn open_log(&mut self) -> Result<Option<Log>> {
        let Some(files) = &mut self.files else {
            return Ok(None);
        };
        *files = files.take_over();

        let options = LogOptions {
            // Small, so that files are completed and compacted within a short run.
            segment_bytes_max: [2 << 10, 8 << 10, 32 << 10][self.dice.index(3)],
            free_space_bytes_min: self.reserve_bytes,
            upkeep: Upkeep::Manual,
            buffers_writes: true,
        };
        let open = |files: &SimDisk| {
            LogEngine::open_on(Arc::new(files.clone()), Family::CLUSTER, &options)
        };

        if let Some((_, crash)) = &self.before
            && self.dice.chance(CRASHES_DURING_RECOVERY)
        {
            files.cut_power_after(self.dice.below(RECOVERY_CALLS));
            // It fails, unless it needs fewer calls.
            drop(open(files));
            *files = survivors(files, *crash);
        }
        if let Some(bytes) = self.size_bytes {
            files.set_free_space(bytes);
        }
        if self.is_damaged {
            LogEngine::rebuild_on(Arc::new(files.clone()), Family::CLUSTER, &options)?;
            self.is_damaged = false;
        }

        let engine = open(files)?;
        self.content = content_of(&engine)?;
        Ok(Some(Log {
            engine: Arc::new(engine),
            files: files.clone(),
            fails_upkeep: AtomicBool::new(false),
            dice: Mutex::new(Dice::new(self.dice.number(), "upkeep")),
        }))
    }

    /// Checks the content that the engine was opened with against the account of the last crash.
    ///
    /// # Errors
    /// The engine has lost what it had synced.
    pub fn check(&mut self) -> Result<(), Violation> {
        match (self.before.take(), self.harm.take()) {
            (Some((before, _)), Some(harm)) => {
                let reporting = self.plug.upgrade().filter(|plug| plug.lost_synced_writes());
                let reported = reporting.map(|plug| plug.losses());
                losses_are_reported::check(&before, &harm, reported.as_deref(), &self.content)
            }
            (Some((before, crash)), None) => {
                let kept_min = match crash {
                    Crash::Process => before.flushed(),
                    Crash::Power { .. } => 0,
                };
                crashes_leave_what_was_synced::check(&before, kept_min, &self.content)
            }
            (None, _) => Ok(()),
        }
    }

    /// Ends the running node, and leaves on the disk what survives the crash.
    pub fn crash(&mut self, crash: Crash) {
        if let Some(files) = &mut self.files {
            let failure = self.plug.upgrade().and_then(|plug| plug.failure());
            let is_damage = matches!(failure, Some(Error::Corrupted { .. }));
            self.is_damaged |= is_damage && !files.is_off();
            *files = survivors(files, crash);
            let is_known = !self.has_damage && self.plug.strong_count() > 0;
            self.before = is_known.then(|| (self.content.clone(), crash));
        }
        self.content = match crash {
            Crash::Power { kept } if self.files.is_none() => self.content.crash_keeping(kept),
            Crash::Power { .. } => self.content.crash(),
            Crash::Process => self.content.kill(),
        };
        self.plug = Weak::new();
    }

    /// Another disk with what would survive a power loss at this moment, as a snapshot has it.
    pub fn copy(&mut self) -> Self {
        let seed = self.dice.number();
        let copy = |files: &SimDisk| {
            let copy = files.copy(seed);
            copy.lose_unsynced();
            copy
        };
        Self {
            content: self.content.image(0),
            files: self.files.as_ref().map(copy),
            plug: Weak::new(),
            is_damaged: self.is_damaged,
            has_damage: self.has_damage,
            before: None,
            harm: None,
            has_lost_a_file: self.has_lost_a_file,
            reserve_bytes: self.reserve_bytes,
            size_bytes: None,
            read: HashMap::new(),
            dice: Dice::new(seed, "copy"),
        }
    }

    /// An empty disk for the same engine.
    pub fn another(&mut self) -> Self {
        let engine = match self.files {
            None => EngineKind::Memory,
            Some(_) => EngineKind::Log,
        };
        Self::new(engine, Dice::new(self.dice.number(), "another")).with_reserve(self.reserve_bytes)
    }

    /// Makes the next `times` calls at `point` fail. On the files of the log engine, one call of
    /// any kind fails after `times` others.
    pub fn fail(&self, point: FaultPoint, times: u32) {
        match &self.files {
            Some(files) => files.fail_after(times.into()),
            None => self.content.fail(point, Failing::Next(times)),
        }
    }

    /// Fills the disk, or makes room.
    pub fn set_full(&mut self, full: bool) {
        match &self.files {
            // With some room left, so that the engine notices either in time or too late.
            Some(files) if full => {
                files.set_free_space(files.used() + self.dice.below(2 * self.reserve_bytes));
            }
            Some(files) => files.set_free_space(u64::MAX),
            None => self.content.set_full(full),
        }
    }

    /// Limits the files to so many further bytes above the reserve, also over restarts. `None` ends
    /// the limit.
    pub fn leave_space(&mut self, bytes: Option<u64>) {
        if let Some(files) = &self.files {
            self.size_bytes = bytes.map(|bytes| files.used() + self.reserve_bytes + bytes);
            files.set_free_space(self.size_bytes.unwrap_or(u64::MAX));
        }
    }

    /// Returns the size of the files.
    pub fn used_bytes(&self) -> u64 {
        self.files.as_ref().map_or(0, SimDisk::used)
    }

    /// Adds to a size that [`leave_space`](Self::leave_space) has limited.
    pub fn enlarge(&mut self, bytes: u64) {
        if let Some((files, size_bytes)) = self.files.as_ref().zip(self.size_bytes.as_mut()) {
            *size_bytes += bytes;
            files.set_free_space(*size_bytes);
        }
    }

    /// Leaves the files half their reserve, until [`leave_space`](Self::leave_space) ends that. The
    /// memory engine has no reserve, and is [full](Self::set_full).
    pub fn fill_into_reserve(&mut self) {
        let Some(files) = &self.files else {
            return self.set_full(true);
        };
        let size_bytes = files.used() + self.reserve_bytes / 2;
        self.size_bytes = Some(size_bytes);
        files.set_free_space(size_bytes);

        // The engine would look only after more writes than a small transfer has.
        if let Some(plug) = self.plug.upgrade() {
            let _ = plug.check_free_space();
        }
    }

    /// Lets the next sync fail that the background work of the running log engine makes.
    pub fn fail_upkeep(&self) {
        if let Some(plug) = self.plug.upgrade() {
            plug.set_failing_upkeep(true);
        }
    }

    /// Calls `wait` for each read of a file by the running node.
    pub fn on_read(&self, wait: impl Fn() + Send + Sync + 'static) {
        if let Some(files) = &self.files {
            files.on_read(wait);
        }
    }

    /// Returns whether a node runs on files that have power.
    pub fn has_files_in_use(&self) -> bool {
        self.plug.strong_count() > 0 && self.files.as_ref().is_some_and(|files| !files.is_off())
    }

    /// Damages the newest log or any file. No node may be running. Returns what was done.
    pub fn lose_file(&mut self, harm: Harm) -> Option<String> {
        let files = self.files.as_ref()?;
        let newest = files
            .names()
            .into_iter()
            .rfind(|name| name.starts_with("log-"));
        let name = newest.as_deref().filter(|_| self.dice.chance(300));
        let done = match harm {
            Harm::Cut => {
                let (name, bytes) = files.cut_file(name)?;
                format!("{name} is cut to {bytes} bytes")
            }
            Harm::Missing => format!("{} is missing", files.lose_file(name)?),
        };
        self.harm = Some(done.clone());
        self.has_lost_a_file = true;
        Some(done)
    }

    /// Returns whether a lost file is the reason that no node starts on this disk any more.
    pub fn explains(&self, error: &Error) -> bool {
        self.has_lost_a_file && matches!(error, Error::Corrupted { .. } | Error::DamagedMeta { .. })
    }

    /// Cuts the power in the middle of a later call of the running node.
    pub fn lose_power_after(&self, calls: u64, logged: bool) {
        if let Some(plug) = self.plug.upgrade() {
            plug.lose_power_after(calls, logged);
        }
    }

    /// Ends all faults.
    pub fn heal(&self) {
        match &self.files {
            Some(files) if files.is_off() => {}
            Some(files) => files.restart(),
            None => {
                for point in FAULT_POINTS {
                    self.content.fail(point, Failing::Never);
                }
                self.content.set_full(false);
            }
        }
        if let Some(plug) = self.plug.upgrade() {
            plug.spare();
            plug.set_failing_upkeep(false);
        }
        self.on_read(|| {});
    }

    /// The number of batches that a power loss may take.
    pub fn unsynced(&self) -> usize {
        self.content.unsynced()
    }

    /// The states of these keys that survive the worst possible crash: a power loss, or only the
    /// end of the process.
    pub fn safe_copies(&mut self, keys: &[Key], power_may_go: bool) -> BTreeMap<Key, State> {
        let kept = if power_may_go {
            0
        } else {
            self.content.flushed()
        };
        let found = self.content.image(kept);
        let copy = |key: &Key| {
            let object = key.object_key().ok()?;
            let stored = found.get(&Family::OBJECTS, &object.encode()).ok()??;
            // Bytes that are held here do not change, and no others have their address.
            let is_same = |(before, _): &&(Bytes, _)| {
                before.as_ptr() == stored.as_ptr() && before.len() == stored.len()
            };
            if let Some((_, state)) = self.read.get(key).filter(is_same) {
                return Some((*key, state.clone()?));
            }
            let state = ObjectStore::peek(&found, &object).ok().flatten();
            self.read.insert(*key, (stored, state.clone()));
            Some((*key, state?))
        };
        keys.iter().filter_map(copy).collect()
    }

    /// Flips a bit of a random object record. Returns whether there was a record.
    ///
    /// # Errors
    /// The disk's failure. The record may be damaged or not.
    pub fn damage_record(&mut self, dice: &mut Dice) -> Result<bool> {
        let snapshot = self.content.snapshot();
        let records = snapshot.range(&Family::OBJECTS, EVERYTHING)?;
        let records: Vec<(Bytes, Bytes)> = records.collect::<Result<_>>()?;
        let Some((key, record)) = dice.pick(&records) else {
            return Ok(false);
        };
        let mut damaged = record.to_vec();
        let at = dice.index(damaged.len());
        damaged[at] ^= 1 << dice.below(8);
        if let Some(files) = &self.files {
            if !files.replace(record, &damaged) {
                return Ok(false);
            }
            self.has_damage = true;
            // The last crash did not do this.
            self.before = None;
        }
        let mut batch = Batch::new();
        batch.put(&Family::OBJECTS, key.clone(), damaged);
        self.content.write(batch)?;
        // The account of the log engine is synced with the engine.
        if self.files.is_none() {
            self.content.sync()?;
        }
        Ok(true)
    }
}

/// The files after a crash, for the next process.
fn survivors(files: &SimDisk, crash: Crash) -> SimDisk {
    let files = files.take_over();
    if crash != Crash::Process {
        files.lose_unsynced();
    }
    files.restart();
    files
}

/// The readable content of an engine that was just opened, all of which is durable.
fn content_of(engine: &LogEngine) -> Result<FaultEngine> {
    let content = FaultEngine::new(Family::CLUSTER);
    let view = engine.snapshot();
    let mut batch = Batch::new();
    for family in Family::CLUSTER {
        for entry in view.range(&family, EVERYTHING)? {
            match entry {
                Ok((key, value)) => {
                    batch.put(&family, key, value);
                }
                Err(Error::Corrupted { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }
    content.write(batch)?;
    content.sync()?;
    Ok(content)
}

/// The points at which a disk fails.
pub const FAULT_POINTS: [FaultPoint; 4] = [
    FaultPoint::Read,
    FaultPoint::Write,
    FaultPoint::WriteAfterLog,
    FaultPoint::Sync,
];

/// How long a sync takes.
pub fn sync_time(dice: &mut Dice, slow: bool) -> Duration {
    dice.duration(SHORTEST_SYNC, if slow { SLOW_SYNC } else { SYNC })
}

const SHORTEST_SYNC: Duration = Duration::from_micros(100);
const SYNC: Duration = Duration::from_millis(8);
const SLOW_SYNC: Duration = Duration::from_millis(500);
/// The room that the log engine reserves.
const FREE_SPACE_BYTES_MIN: u64 = 8 << 10;
/// In so many of 1,000 starts after a crash another crash interrupts the recovery of the log,
const CRASHES_DURING_RECOVERY: u32 = 200;
/// after at most so many calls.
const RECOVERY_CALLS: u64 = 40;

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(engine: EngineKind) -> Disk {
        Disk::new(engine, Dice::new(1, "disk"))
    }

    fn write(plug: &Plug, key: &'static str) -> Result<()> {
        let mut batch = Batch::new();
        batch.put(&Family::META, key, "v");
        plug.write(batch)
    }

    fn has(plug: &Plug, key: &str) -> bool {
        plug.get(&Family::META, key.as_bytes()).unwrap().is_some()
    }

    #[test]
    fn power_goes_in_the_middle_of_the_write_that_was_named() {
        for logged in [false, true] {
            let mut disk = disk(EngineKind::Memory);
            let plug = disk.plug_in().unwrap();
            disk.lose_power_after(1, logged);
            write(&plug, "first").unwrap();
            write(&plug, "second").unwrap_err();
            write(&plug, "third").unwrap_err();
            plug.sync().unwrap_err();
            disk.crash(Crash::Power { kept: usize::MAX });
            let plug = disk.plug_in().unwrap();
            let found = ["first", "second", "third"].map(|key| has(&plug, key));
            assert_eq!(found, [true, logged, false]);
        }
    }

    #[test]
    fn a_crash_leaves_what_was_synced_and_ends_the_node_on_either_engine() {
        for engine in [EngineKind::Memory, EngineKind::Log] {
            let mut disk = disk(engine);
            let mut older = None;
            for round in ["first", "second", "third"] {
                let plug = disk.plug_in().unwrap();
                write(&plug, round).unwrap();
                assert_eq!(disk.unsynced(), 1);
                plug.sync().unwrap();
                assert_eq!(disk.unsynced(), 0);
                older.get_or_insert_with(|| disk.copy());
                disk.crash(Crash::Power { kept: 0 });
                write(&plug, "too late").unwrap_err();
            }
            let has = |mut disk: Disk| {
                let plug = disk.plug_in().unwrap();
                ["first", "third", "too late"].map(|key| has(&plug, key))
            };
            assert_eq!(has(disk.another()), [false; 3]);
            assert_eq!(has(disk), [true, true, false]);
            assert_eq!(has(older.unwrap()), [true, false, false]);
        }
    }

    #[test]
    fn damage_changes_one_bit_of_one_record_and_outlives_a_crash() {
        let mut disk = disk(EngineKind::Memory);
        let mut dice = Dice::new(1, "damage");
        assert!(!disk.damage_record(&mut dice).unwrap());
        let mut batch = Batch::new();
        let keys = ["first", "second", "third"];
        for key in keys {
            batch.put(&Family::OBJECTS, key, vec![0; 20]);
        }
        disk.plug_in().unwrap().write(batch).unwrap();
        assert!(disk.damage_record(&mut dice).unwrap());
        disk.crash(Crash::Power { kept: 0 });
        let plug = disk.plug_in().unwrap();
        let ones = |key: &str| -> u32 {
            let record = plug.get(&Family::OBJECTS, key.as_bytes()).unwrap();
            record.unwrap().iter().map(|byte| byte.count_ones()).sum()
        };
        let mut changed: Vec<u32> = keys.into_iter().map(ones).collect();
        changed.sort();
        assert_eq!(changed, [0, 0, 1]);
    }

    #[test]
    fn a_damaged_record_of_the_log_is_let_go_of_when_it_was_met() {
        let mut disk = disk(EngineKind::Log);
        let plug = disk.plug_in().unwrap();
        // The second write records that the first one was synced. Damage after the last such mark
        // would count as a torn end of the log.
        for (family, value) in [(Family::OBJECTS, 7), (Family::META, 8)] {
            let mut batch = Batch::new();
            batch.put(&family, "key", vec![value; 20]);
            plug.write(batch).unwrap();
            plug.sync().unwrap();
        }
        assert!(disk.damage_record(&mut Dice::new(1, "damage")).unwrap());
        let read = |plug: &Plug| plug.get(&Family::OBJECTS, b"key");
        assert!(matches!(read(&plug), Err(Error::Corrupted { .. })));
        disk.crash(Crash::Power { kept: 0 });
        let plug = disk.plug_in().unwrap();
        assert!(plug.lost_synced_writes());
        assert_eq!(read(&plug).unwrap(), None);
    }

    #[test]
    fn damage_after_a_crash_is_not_taken_for_its_work() {
        let mut disk = disk(EngineKind::Log);
        let plug = disk.plug_in().unwrap();
        for value in [7, 8] {
            let mut batch = Batch::new();
            batch.put(&Family::OBJECTS, "key", vec![value; 20]);
            plug.write(batch).unwrap();
            plug.sync().unwrap();
        }
        disk.crash(Crash::Power { kept: 0 });
        assert!(disk.damage_record(&mut Dice::new(1, "damage")).unwrap());
        disk.plug_in().unwrap();
        assert!(disk.check().is_ok());
    }
}
