//! A log-structured engine in pure Rust, like Bitcask: the values are in a log on disk, and an
//! index of all keys is in memory.
//!
//! Each batch is one `record` at the end of the log. The index maps each key to the place of its
//! newest value. The values stay on disk, where the operating system caches them. The index is a
//! copy-on-write tree, so a snapshot is a clone of it.
//!
//! ```text
//!  log-0000000003  log-0000000004  log-0000000005        segments, the oldest first
//!  [put a][put b]  [del a][put c]  [mark][put b] 000000  one record for each batch; zeros after the end
//!  index-…3        index-…4                              the records without their values
//! ```
//!
//! - `head` has the records that are not in a file yet. `append` writes them: many batches share a
//!   write, and even more a sync.
//! - `compact` copies the live values of the oldest segment to the end of the log and deletes the
//!   segment. So the log stays in the order of the writes: the last record of a key is valid, and a
//!   deletion can be dropped with its segment.
//! - `recover` reads the index files, and the records of segments without one. A mark in the log
//!   tells how far the log was synced. Damage before the last mark is a loss and is reported;
//!   damage after it is a write that a crash interrupted.
//! - `keeper` is the background thread, which writes marks and index files and compacts. Simulators
//!   do without it and call each step.
//! - `files` is the interface to the file system.

mod append;
mod checkpoint;
mod compact;
mod disk;
mod files;
mod head;
mod index;
mod keeper;
mod open;
mod rebuild;
mod record;
mod recover;
mod segment;
#[cfg(test)]
mod tests;

use std::fmt;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

pub use files::{Files, LogFile};

use append::Turn;
use compact::Compaction;
use head::Head;
use index::Index;
use keeper::Keeper;
use record::Place;
use segment::Segment;

use super::free_space::FreeSpaceGuard;
use super::{Batch, Engine, EngineStatistics, Entries, Family, KeyRange, Snapshot};
use crate::{Error, Result};

const NAME: &str = "log";

/// Disk settings of a [`LogEngine`].
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Greatest size of a log segment in bytes. Small logs have smaller ones. Default 64 MiB.
    pub segment_bytes_max: u32,
    /// Free disk space in bytes below which writes fail with [`Error::DiskFull`], except those to
    /// [`Family::META`] only. Default 64 MiB.
    pub room_bytes_min: u64,
    /// What runs the background work. Default [`Upkeep::Thread`].
    pub upkeep: Upkeep,
}

/// What runs the background work of a [`LogEngine`]: compaction, index files and marks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Upkeep {
    /// A thread of the engine, which sleeps while there are no writes.
    #[default]
    Thread,
    /// The caller, with [`LogEngine::run_upkeep`]. For deterministic simulators.
    Manual,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            segment_bytes_max: 64 << 20,
            room_bytes_min: 64 << 20,
            upkeep: Upkeep::default(),
        }
    }
}

/// A log-structured engine in pure Rust, in a folder of its own. Its index of all keys is in memory
/// and takes about 110 bytes for each, plus the key.
///
/// Writes are cheap. Reading a value that the operating system has not cached costs one disk
/// access. The same holds for each step of an iteration, since values are stored in the order of
/// the writes.
pub struct LogEngine {
    core: Arc<Core>,
    keeper: Option<Keeper>,
}

/// State that the engine shares with its thread.
struct Core {
    path: PathBuf,
    files: Arc<dyn Files>,
    options: LogOptions,
    /// Locks the folder while it is open.
    _lock: Option<File>,
    index: RwLock<Index>,
    /// Lock order: `head` before `index`.
    head: Mutex<Head>,
    turn: Mutex<Turn>,
    upkeep: Mutex<Option<Compaction>>,
    free_space: FreeSpaceGuard,
    failure: Mutex<Option<Error>>,
    has_lost: bool,
    counters: Counters,
}

/// Counters since the opening, in bytes except for the syncs.
#[derive(Default)]
struct Counters {
    /// Written batches.
    written: AtomicU64,
    log_bytes: AtomicU64,
    log_syncs: AtomicU64,
    /// Read by compactions.
    compacted: AtomicU64,
    /// Copied by compactions.
    copied: AtomicU64,
    errors: AtomicU64,
}

impl Core {
    fn read(&self, segment: &Segment, value: Place) -> Result<Bytes> {
        let end = value.at.offset + value.length;
        if segment.written() < end
            && let Some(found) = self.head.lock().find(value)
        {
            return Ok(found);
        }
        self.read_file(segment, value)
    }

    /// Reads a value that is no longer in the head's buffer. The caller may hold the head's lock.
    fn read_file(&self, segment: &Segment, value: Place) -> Result<Bytes> {
        let read = || {
            files::read(
                segment.file.as_ref(),
                value.at.offset.into(),
                value.length as usize,
            )
        };
        // One failure can pass, and must not cost a good copy. A sector that stays unreadable counts
        // as damaged.
        let what = match read().or_else(|_| read()).or_else(|_| read()) {
            Ok(found) if value.is(&found) => return Ok(found.into()),
            Ok(_) => "it does not match its checksum".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(self.must_reopen(Error::Corrupted {
            engine: NAME,
            reason: format!(
                "{}: the value at byte {} of {}: {what}",
                self.path.display(),
                value.at.offset,
                segment::log_name(segment.number)
            )
            .into(),
        }))
    }

    fn failed(&self, error: &io::Error) -> Error {
        failed(&self.path, error)
    }

    /// Remembers an error that only a new opening ends. A failed write replaces damage, since reads
    /// and writes continue after the latter.
    fn must_reopen(&self, why: Error) -> Error {
        let is_damage = |error: &Error| matches!(error, Error::Corrupted { .. });
        let mut known = self.failure.lock();
        if known
            .as_ref()
            .is_none_or(|known| is_damage(known) && !is_damage(&why))
        {
            tracing::error!(%why, "engine must be restarted");
            *known = Some(why.clone());
        }
        why
    }

    fn refuse_if_failed(&self) -> Result<()> {
        match &*self.failure.lock() {
            None | Some(Error::Corrupted { .. }) => Ok(()),
            Some(failure) => Err(failure.clone()),
        }
    }
}

fn failed(path: &Path, error: &io::Error) -> Error {
    Error::Engine {
        engine: NAME,
        reason: format!("{}: {error}", path.display()).into(),
    }
}

impl Engine for LogEngine {
    fn name(&self) -> &'static str {
        NAME
    }

    fn families(&self) -> Vec<Family> {
        self.core.index.read().tables.names()
    }

    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        let index = self.core.index.read();
        let Some(value) = index.tables.table(family)?.get(key).copied() else {
            return Ok(None);
        };
        let segment = Arc::clone(index.segment(value)?);
        drop(index);
        self.core.read(&segment, value).map(Some)
    }

    fn write(&self, batch: Batch) -> Result<()> {
        self.core.write(&batch)?;
        self.wake_keeper();
        Ok(())
    }

    fn flush(&self) -> Result<()> {
        self.core.flush()
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        Box::new(LogSnapshot {
            core: &self.core,
            index: self.core.index.read().clone(),
        })
    }

    fn sync(&self) -> Result<()> {
        self.core.sync()?;
        self.wake_keeper();
        Ok(())
    }

    /// Data that did not fit on the disk is still in memory and is written as if for the first
    /// time.
    fn rewrite(&self) -> Result<()> {
        self.core.sync()
    }

    fn check_room(&self) -> Result<()> {
        self.core.free_space.check_disk()
    }

    fn checkpoint(&self, path: &Path) -> Result<()> {
        self.core.checkpoint(path)
    }

    fn statistics(&self) -> Result<Option<EngineStatistics>> {
        Ok(Some(self.core.statistics()))
    }

    fn lost_synced_writes(&self) -> bool {
        self.core.has_lost
    }

    fn failure(&self) -> Option<Error> {
        self.core.failure.lock().clone()
    }
}

impl LogEngine {
    /// Runs one step of the background work: writes marks and index files, and compacts. Returns
    /// whether there is more to do.
    ///
    /// # Errors
    /// The disk's failure. [`failure`](Engine::failure) tells whether the engine must be opened
    /// again.
    pub fn run_upkeep(&self) -> Result<bool> {
        self.core.run_upkeep(true)
    }

    fn wake_keeper(&self) {
        if let Some(keeper) = &self.keeper {
            keeper.wake();
        }
    }
}

impl Drop for LogEngine {
    fn drop(&mut self) {
        // Stops the thread first.
        self.keeper = None;
        if let Err(error) = self.core.stop() {
            tracing::debug!(%error, "closing the log failed");
        }
    }
}

impl Core {
    fn statistics(&self) -> EngineStatistics {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let (index, counters) = (self.index.read(), &self.counters);
        let (index_bytes, segments) = (index.tables.memory_bytes(), Arc::clone(&index.segments));
        drop(index);
        let pending = self.head.lock().pending.len() as u64;
        EngineStatistics {
            log_bytes: count(&counters.log_bytes),
            log_syncs: count(&counters.log_syncs),
            compaction_read_bytes: count(&counters.compacted),
            compaction_written_bytes: count(&counters.copied),
            compaction_pending_bytes: self.excess_bytes(),
            background_errors: count(&counters.errors),
            memory_bytes: index_bytes + pending,
            write_buffer_bytes: pending,
            table_bytes: segments.values().map(|s| u64::from(s.written())).sum(),
            ..EngineStatistics::default()
        }
    }
}

impl fmt::Debug for LogEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogEngine")
            .field("path", &self.core.path)
            .field("families", &self.families())
            .finish_non_exhaustive()
    }
}

struct LogSnapshot<'a> {
    core: &'a Core,
    index: Index,
}

impl Snapshot for LogSnapshot<'_> {
    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        let value = self.index.tables.table(family)?.get(key);
        value.map(|value| self.read(*value)).transpose()
    }

    fn range(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>> {
        let entries = self.index.tables.table(family)?.range(range);
        Ok(Box::new(entries.map(|entry| self.entry(entry))))
    }

    fn range_reversed(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>> {
        let entries = self.index.tables.table(family)?.range(range).rev();
        Ok(Box::new(entries.map(|entry| self.entry(entry))))
    }
}

impl LogSnapshot<'_> {
    fn entry(&self, (key, value): (Bytes, &Place)) -> Result<(Bytes, Bytes)> {
        Ok((key, self.read(*value)?))
    }

    fn read(&self, value: Place) -> Result<Bytes> {
        self.core.read(self.index.segment(value)?, value)
    }
}
