//! A disk in memory with the faults of real ones: power loss, failed calls, lack of space or
//! descriptors, slow reads, flipped bits, and files that are cut short or missing.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::dice::Dice;
use crate::engine::log::{Files, LogFile};

/// A directory on a simulated disk, for a [`LogEngine`](crate::LogEngine). Clones are handles of
/// one disk.
///
/// Unsynced writes survive the end of the process. A power loss keeps or loses each unsynced sector
/// and each unsynced change of a name, in any combination. The seed and the calls determine all
/// faults.
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<State>>);

/// A sector is written whole or not at all.
const SECTOR_BYTES: usize = 512;

/// The error number of "too many open files".
const EMFILE: i32 = 24;

type Hook = Arc<dyn Fn() + Send + Sync>;

#[derive(Clone)]
struct State {
    dice: Dice,
    files: Vec<Content>,
    names: BTreeMap<String, usize>,
    /// Names that survive a power loss.
    safe_names: BTreeMap<String, usize>,
    /// Changes of names since the last sync.
    renamed: Vec<Renamed>,
    /// Calls until the power loss.
    power_for: Option<u64>,
    /// Calls until one fails.
    works_for: Option<u64>,
    /// Whether the next sync of unsynced changes of a file fails.
    fails_next_sync: bool,
    capacity_bytes: u64,
    open_files_max: usize,
    calls: u64,
    reads: u64,
    process: Process,
}

/// What belongs to the process that uses the disk, and ends with it.
#[derive(Clone, Default)]
struct Process {
    /// Each open file holds a clone.
    descriptor: Arc<()>,
    /// Called when the power is lost during a call.
    outage: Option<Hook>,
    /// Called before each read.
    read: Option<Hook>,
    /// Called before a file is created.
    create: Option<Hook>,
    /// Called between the failure of a sync and its report.
    failed_sync: Option<Hook>,
}

#[derive(Clone, Default)]
struct Content {
    bytes: Vec<u8>,
    /// Bytes that survive a power loss.
    safe: Vec<u8>,
    /// Changes since the last sync.
    changes: Vec<Change>,
}

#[derive(Clone)]
enum Change {
    Written { offset: usize, bytes: Vec<u8> },
    Cut { length: usize },
}

#[derive(Clone)]
enum Renamed {
    Made { name: String, file: usize },
    Moved { from: String, to: String },
    Removed { name: String },
}

impl SimDisk {
    /// Creates an empty disk without faults.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::holding(State::new(seed))
    }

    fn holding(state: State) -> Self {
        Self(Arc::new(Mutex::new(state)))
    }

    /// Returns another disk with the same content, synced and unsynced, and without faults.
    #[must_use]
    pub fn copy(&self, seed: u64) -> Self {
        let mut state = self.0.lock().clone();
        state.dice = Dice::new(seed);
        state.process = Process::default();
        let copy = Self::holding(state);
        copy.restart();
        copy
    }

    /// Moves the content and the faults to a new handle, for the next process. All later calls
    /// through older handles fail.
    #[must_use]
    pub fn take_over(&self) -> Self {
        let mut nothing = State::new(0);
        nothing.power_for = Some(0);
        let mut state = std::mem::replace(&mut *self.0.lock(), nothing);
        state.process = Process::default();
        Self::holding(state)
    }

    /// Cuts the power during the call that follows `calls` successful ones. That call may take
    /// effect in part. All later calls fail.
    pub fn cut_power_after(&self, calls: u64) {
        self.0.lock().power_for = Some(calls + 1);
    }

    /// Sets a function that is called when the power is lost during a call, until the next
    /// [`take_over`](Self::take_over).
    pub fn on_outage(&self, tell: impl Fn() + Send + Sync + 'static) {
        self.0.lock().process.outage = Some(Arc::new(tell));
    }

    /// Ends the process that uses the disk: all later calls fail, and nothing is lost.
    pub fn kill(&self) {
        self.0.lock().power_for = Some(0);
    }

    /// Returns whether the power is off.
    #[must_use]
    pub fn is_off(&self) -> bool {
        self.0.lock().power_for == Some(0)
    }

    /// Lets one call fail, after `calls` successful ones. It may take effect in part.
    pub fn fail_after(&self, calls: u64) {
        self.0.lock().works_for = Some(calls);
    }

    /// Lets the next sync of a file with unsynced changes fail, as it does on Linux.
    ///
    /// The failure is reported once. Those changes can be read until a power loss, but no later
    /// sync writes them. A sync that fails by [`fail_after`](Self::fail_after) has the same effect.
    pub fn fail_next_sync(&self) {
        self.0.lock().fails_next_sync = true;
    }

    /// Cancels [`fail_next_sync`](Self::fail_next_sync). Returns whether that failure was still to
    /// come.
    pub fn spare_next_sync(&self) -> bool {
        std::mem::take(&mut self.0.lock().fails_next_sync)
    }

    /// Sets a function that is called after a sync has failed and before that call returns, until
    /// the next [`take_over`](Self::take_over). Other threads can use the disk meanwhile.
    pub fn on_failed_sync(&self, tell: impl Fn() + Send + Sync + 'static) {
        self.0.lock().process.failed_sync = Some(Arc::new(tell));
    }

    /// Sets a function that is called before each read, until the next
    /// [`take_over`](Self::take_over). It makes reads slow by blocking, or by adding to a simulated
    /// time. Other threads can use the disk meanwhile.
    pub fn on_read(&self, wait: impl Fn() + Send + Sync + 'static) {
        self.0.lock().process.read = Some(Arc::new(wait));
    }

    /// As [`on_read`](Self::on_read), before a file is created.
    pub fn on_create(&self, wait: impl Fn() + Send + Sync + 'static) {
        self.0.lock().process.create = Some(Arc::new(wait));
    }

    /// Returns the number of reads so far.
    #[must_use]
    pub fn reads(&self) -> u64 {
        self.0.lock().reads
    }

    /// Limits the number of open files. At the limit, the calls that need a descriptor fail with
    /// `EMFILE`: creating and opening a file, and listing and syncing the directory.
    pub fn set_open_files_max(&self, files: usize) {
        self.0.lock().open_files_max = files;
    }

    /// Returns the number of handles of files that the process holds.
    #[must_use]
    pub fn open_files(&self) -> usize {
        self.0.lock().open_files()
    }

    /// Limits the total size of the files.
    pub fn set_free_space(&self, bytes: u64) {
        self.0.lock().capacity_bytes = bytes;
    }

    /// Returns the total size of the files in bytes.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.0.lock().used()
    }

    /// Returns the number of calls so far.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.0.lock().calls
    }

    /// Loses a random part of the unsynced changes.
    pub fn lose_unsynced(&self) {
        let mut state = self.0.lock();
        let state = &mut *state;
        let kept = [0, 20, 50, 80, 100][state.dice.below(5)];
        for file in &mut state.files {
            file.lose_unsynced(&mut state.dice, kept);
        }
        for change in std::mem::take(&mut state.renamed) {
            if state.dice.percent(kept) {
                change.apply(&mut state.safe_names);
            }
        }
        state.names.clone_from(&state.safe_names);
    }

    /// Ends all faults, for the next process.
    pub fn restart(&self) {
        let mut state = self.0.lock();
        state.power_for = None;
        state.works_for = None;
        state.capacity_bytes = u64::MAX;
        state.fails_next_sync = false;
        state.open_files_max = usize::MAX;
    }

    /// Flips a bit of the named file, or of any file without a name. Returns the file and the
    /// offset.
    pub fn flip_bit(&self, name: Option<&str>) -> Option<(String, usize)> {
        let mut state = self.0.lock();
        let state = &mut *state;
        let (name, file) = state.choose(name, |file| !file.bytes.is_empty())?;
        let content = &mut state.files[file];
        let place = state.dice.below(content.bytes.len());
        let bit = 1 << state.dice.below(8);
        content.bytes[place] ^= bit;
        if let Some(byte) = content.safe.get_mut(place) {
            *byte ^= bit;
        }
        Some((name, place))
    }

    /// Cuts the named file short, or any file without a name. It loses at least one synced byte
    /// that is not zero. Returns the file and its new length.
    pub fn cut_file(&self, name: Option<&str>) -> Option<(String, usize)> {
        let mut state = self.0.lock();
        let state = &mut *state;
        let (name, file) = state.choose(name, |file| file.synced_bytes() > 0)?;
        let content = &mut state.files[file];
        let length = state.dice.below(content.synced_bytes());
        let length = length.min(content.bytes.len());
        content.change(Change::Cut { length });
        content.sync();
        Some((name, length))
    }

    /// Deletes the named file for good, or any file without a name. Returns the file.
    pub fn lose_file(&self, name: Option<&str>) -> Option<String> {
        let mut state = self.0.lock();
        let (name, file) = state.choose(name, |_| true)?;
        state.names.remove(&name);
        state.safe_names.retain(|_, found| *found != file);
        let makes_it =
            |change: &Renamed| matches!(change, Renamed::Made { file: made, .. } if *made == file);
        state.renamed.retain(|change| !makes_it(change));
        Some(name)
    }

    /// Returns the names of the files, in order. It is no call of the disk, and never fails.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.0.lock().names.keys().cloned().collect()
    }

    /// Overwrites the last occurrence of `old` in a file with `new`, which has the same length. Returns
    /// whether there was one.
    pub fn replace(&self, old: &[u8], new: &[u8]) -> bool {
        let mut state = self.0.lock();
        let state = &mut *state;
        for file in state.names.values().rev() {
            let content = &mut state.files[*file];
            let mut places = content.bytes.windows(old.len().max(1));
            let Some(place) = places.rposition(|found| found == old) else {
                continue;
            };
            for bytes in [&mut content.bytes, &mut content.safe] {
                if let Some(found) = bytes.get_mut(place..place + old.len()) {
                    found.copy_from_slice(new);
                }
            }
            return true;
        }
        false
    }

    fn call(&self) -> io::Result<MutexGuard<'_, State>> {
        let (state, fate) = self.attempt()?;
        fate.error().map_or(Ok(state), Err)
    }

    fn call_with_descriptor(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.call()?;
        if state.open_files() >= state.open_files_max {
            return Err(io::Error::from_raw_os_error(EMFILE));
        }
        Ok(state)
    }

    /// Fails if the power was lost before: then nothing is done.
    fn attempt(&self) -> io::Result<(MutexGuard<'_, State>, Fate)> {
        let mut state = self.0.lock();
        state.calls += 1;
        match state.fate() {
            Some(fate) => Ok((state, fate)),
            None => Err(no_power()),
        }
    }
}

/// Outcome of a call while the power is on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Works,
    /// It fails, and may take effect in part.
    Fails,
    /// The power is cut during the call, which may take effect in part.
    IsCutOff,
}

impl Fate {
    fn error(self) -> Option<io::Error> {
        match self {
            Self::Works => None,
            Self::Fails => Some(io::Error::other("simulated disk error")),
            Self::IsCutOff => Some(no_power()),
        }
    }
}

fn no_power() -> io::Error {
    io::Error::other("simulated power loss")
}

impl State {
    fn new(seed: u64) -> Self {
        Self {
            dice: Dice::new(seed),
            files: Vec::new(),
            names: BTreeMap::new(),
            safe_names: BTreeMap::new(),
            renamed: Vec::new(),
            power_for: None,
            works_for: None,
            fails_next_sync: false,
            capacity_bytes: u64::MAX,
            open_files_max: usize::MAX,
            calls: 0,
            reads: 0,
            process: Process::default(),
        }
    }

    fn open_files(&self) -> usize {
        Arc::strong_count(&self.process.descriptor) - 1
    }

    /// Returns the named file if it fits, or without a name a random file that fits.
    fn choose(
        &mut self,
        name: Option<&str>,
        fits: fn(&Content) -> bool,
    ) -> Option<(String, usize)> {
        let files = self.names.iter().filter(|(found, file)| {
            name.is_none_or(|name| name == found.as_str()) && fits(&self.files[**file])
        });
        let files: Vec<_> = files.collect();
        let (name, file) = *files.get(self.dice.below(files.len()))?;
        Some((name.clone(), *file))
    }

    /// Returns the outcome of the next call, or `None` if the power is off.
    fn fate(&mut self) -> Option<Fate> {
        match &mut self.power_for {
            Some(0) => return None,
            Some(left) => {
                *left -= 1;
                if *left == 0 {
                    if let Some(tell) = &self.process.outage {
                        tell();
                    }
                    return Some(Fate::IsCutOff);
                }
            }
            None => {}
        }
        self.works_for = match self.works_for {
            Some(0) => {
                self.works_for = None;
                return Some(Fate::Fails);
            }
            left => left.map(|left| left - 1),
        };
        Some(Fate::Works)
    }

    fn used(&self) -> u64 {
        let sizes = self
            .names
            .values()
            .map(|file| self.files[*file].bytes.len());
        sizes.sum::<usize>() as u64
    }

    fn rename(&mut self, change: Renamed) {
        change.apply(&mut self.names);
        self.renamed.push(change);
    }
}

impl Renamed {
    fn apply(&self, names: &mut BTreeMap<String, usize>) {
        match self {
            Self::Made { name, file } => drop(names.insert(name.clone(), *file)),
            Self::Moved { from, to } => {
                if let Some(file) = names.remove(from) {
                    names.insert(to.clone(), file);
                }
            }
            Self::Removed { name } => drop(names.remove(name)),
        }
    }
}

impl Content {
    fn change(&mut self, change: Change) {
        change.apply(&mut self.bytes);
        self.changes.push(change);
    }

    /// Returns the length of what is synced, without the zeros at its end.
    fn synced_bytes(&self) -> usize {
        let last = self.safe.iter().rposition(|byte| *byte != 0);
        last.map_or(0, |last| last + 1)
    }

    fn sync(&mut self) {
        for change in self.changes.drain(..) {
            change.apply(&mut self.safe);
        }
    }

    fn lose_unsynced(&mut self, dice: &mut Dice, kept: usize) {
        for change in std::mem::take(&mut self.changes) {
            let Change::Written { offset, bytes } = change else {
                if dice.percent(kept) {
                    change.apply(&mut self.safe);
                }
                continue;
            };
            let mut done = 0;
            while done < bytes.len() {
                let at = offset + done;
                let sector = (SECTOR_BYTES - at % SECTOR_BYTES).min(bytes.len() - done);
                if dice.percent(kept) {
                    write(&mut self.safe, at, &bytes[done..done + sector]);
                }
                done += sector;
            }
        }
        self.bytes.clone_from(&self.safe);
    }
}

impl Change {
    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Written { offset, bytes } => write(content, *offset, bytes),
            Self::Cut { length } => content.resize(*length, 0),
        }
    }
}

fn write(content: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    if content.len() < offset {
        content.resize(offset, 0);
    }

    // Without optimisation, `resize` writes byte by byte, so it fills only a gap.
    let (within, beyond) = bytes.split_at(bytes.len().min(content.len() - offset));
    content[offset..][..within.len()].copy_from_slice(within);
    content.extend_from_slice(beyond);
}

impl Files for SimDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.call_with_descriptor()?.names.keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn LogFile>> {
        let wait = self.0.lock().process.create.clone();
        if let Some(wait) = wait {
            wait();
        }

        let mut state = self.call_with_descriptor()?;
        let file = state.files.len();
        state.files.push(Content::default());
        let name = name.to_owned();
        state.rename(Renamed::Made { name, file });
        Ok(self.handle(&state, file))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn LogFile>> {
        let state = self.call_with_descriptor()?;
        let file = state.names.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(self.handle(&state, *file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let from = from.to_owned();
        let to = to.to_owned();
        self.call()?.rename(Renamed::Moved { from, to });
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let name = name.to_owned();
        self.call()?.rename(Renamed::Removed { name });
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.call_with_descriptor()?;
        state.renamed.clear();
        state.safe_names = state.names.clone();
        Ok(())
    }

    fn free_bytes(&self) -> Option<u64> {
        let state = self.0.lock();
        Some(state.capacity_bytes.saturating_sub(state.used()))
    }

    fn link(&self, _: &str, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl SimDisk {
    fn handle(&self, state: &State, file: usize) -> Arc<dyn LogFile> {
        Arc::new(SimFile {
            disk: self.clone(),
            file,
            _descriptor: state.process.descriptor.clone(),
        })
    }
}

struct SimFile {
    disk: SimDisk,
    file: usize,
    _descriptor: Arc<()>,
}

impl LogFile for SimFile {
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let wait = self.disk.0.lock().process.read.clone();
        if let Some(wait) = wait {
            wait();
        }
        let mut state = self.disk.call()?;
        state.reads += 1;
        let is_short = state.dice.percent(10);
        let content = &state.files[self.file].bytes;
        let found = content.get(offset as usize..).unwrap_or_default();
        let mut length = found.len().min(bytes.len());
        if is_short {
            length = length.div_ceil(2);
        }
        bytes[..length].copy_from_slice(&found[..length]);
        Ok(length)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let (mut state, fate) = self.disk.attempt()?;
        let length = state.files[self.file].bytes.len() as u64;
        let growth = (offset + bytes.len() as u64).saturating_sub(length);
        if state.used() + growth > state.capacity_bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let written = match fate {
            Fate::Works => bytes.len(),
            Fate::Fails | Fate::IsCutOff => state.dice.below(bytes.len() + 1),
        };
        if written > 0 {
            let offset = offset as usize;
            let bytes = bytes[..written].to_vec();
            state.files[self.file].change(Change::Written { offset, bytes });
        }
        fate.error().map_or(Ok(()), Err)
    }

    fn sync(&self) -> io::Result<()> {
        let (mut state, mut fate) = self.disk.attempt()?;
        let is_dirty = !state.files[self.file].changes.is_empty();
        if fate == Fate::Works && is_dirty && std::mem::take(&mut state.fails_next_sync) {
            fate = Fate::Fails;
        }
        let file = &mut state.files[self.file];
        match fate {
            Fate::Works => file.sync(),
            // As on Linux: pages that could not be written count as clean, and can be read until
            // the power loss.
            Fate::Fails => file.changes.clear(),
            Fate::IsCutOff => {}
        }
        let tell = state.process.failed_sync.clone();
        drop(state);
        if let (Fate::Fails, Some(tell)) = (fate, tell) {
            tell();
        }
        fate.error().map_or(Ok(()), Err)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.disk.call()?.files[self.file].bytes.len() as u64)
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        let length = length as usize;
        self.disk.call()?.files[self.file].change(Change::Cut { length });
        Ok(())
    }
}
