//! A log-structured engine in pure Rust, like Bitcask: the values are in a log on disk, and an
//! index of all keys is in memory.
//!
//! Each batch is one `record` at the end of the log. The index maps each key to the extent of its
//! newest value: its file, offset and length. The values stay on disk, where the operating system
//! caches them. The index is a copy-on-write tree, so a snapshot is a clone of it.
//!
//! A *step* is one entry of a record: a put without its value, a delete, or a note for recovery.
//!
//! ```text
//!  log-0000000003  log-0000000007  log-0000000008        segments, the oldest first
//!  [put a][put b]  [del a][put c]  [mark][put b] 000000  one record for each batch; zeros after the end
//!  index-…3        index-…7                              the steps: the records without their values
//! ```
//!
//! - `head` has the records that are not in a file yet. `append` writes them: many batches share a
//!   write, and even more a sync.
//! - `usage` knows which puts of each segment are alive. `policy` chooses the emptiest segment, and
//!   `compact` copies its live values to the end of the log and deletes it. So the last put of a key
//!   is always the valid one.
//! - `recover` reads the index files, and the records of segments without one. Marks in the log and
//!   the file of `synced` tell how far the log was synced. Damage before that point is a loss and is
//!   reported; damage after it is a write that a crash interrupted.
//! - A value that `read` or `scrub` finds damaged stays in the index as lost, so that no older one
//!   takes its place.
//! - `keeper` is the background thread, which writes marks and index files and compacts. Simulators
//!   do without it and run its work themselves.
//! - `files` is the interface to the file system.

mod append;
mod checkpoint;
mod compact;
mod descriptors;
mod disk;
mod fault;
mod files;
mod head;
mod index;
mod keeper;
mod open;
mod policy;
mod position;
mod read;
mod rebuild;
mod record;
mod recover;
mod replay;
mod scan;
mod scrub;
mod segment;
mod step;
mod synced;
#[cfg(test)]
mod tests;
mod usage;
mod walk;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

pub use files::{Files, LogFile};

use append::FlushState;
use descriptors::Descriptors;
use head::Head;
use index::Index;
use keeper::{Keeper, Work};
use read::LogSnapshot;
use scrub::Scrub;

use super::file_lock::FileLock;
use super::free_space::FreeSpaceGuard;
use super::{Batch, Claim, Engine, EngineStatistics, Family, Loss, ScrubPage, Snapshot};
use crate::{Error, Result};

const NAME: &str = "log";

/// Disk settings of a [`LogEngine`].
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Greatest size of a log segment in bytes. Small logs have smaller ones, and none is larger
    /// than a quarter of `free_space_bytes_min`, or 1 MiB, unless that is 0. Default 64 MiB.
    pub segment_bytes_max: u32,
    /// Free disk space in bytes below which writes fail with [`Error::DiskFull`], except those
    /// with a [`Claim`] on this reserve. Default 64 MiB.
    pub free_space_bytes_min: u64,
    /// What runs the background work. Default [`Upkeep::Thread`].
    pub upkeep: Upkeep,
    /// Whether writes wait in memory until [`flush`](Engine::flush) or [`sync`](Engine::sync), and
    /// so are lost if the process ends before. That saves a system call for each batch. Default
    /// `false`.
    pub buffers_writes: bool,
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
            free_space_bytes_min: 64 << 20,
            upkeep: Upkeep::default(),
            buffers_writes: false,
        }
    }
}

/// A log-structured engine in pure Rust, in a directory of its own. Its index of all keys is in
/// memory and takes about 50 bytes for each, plus the key.
///
/// Writes are cheap. Reading a value that the operating system has not cached costs one disk
/// access. The same holds for each value of an iteration, since values are stored in the order of
/// the writes.
pub struct LogEngine {
    core: Arc<Core>,
    keeper: Option<Keeper>,
}

/// State that the engine shares with its thread.
struct Core {
    path: PathBuf,
    descriptors: Arc<Descriptors>,
    options: LogOptions,
    /// Locks the directory while it is open.
    _lock: Option<FileLock>,
    index: RwLock<Index>,
    /// Lock order: `scrub`, `upkeep`, `syncing` or `flushing`, `head`, `index`.
    head: Mutex<Head>,
    /// Held during a flush.
    flushing: Mutex<FlushState>,
    /// Held during a sync. Has the file `SYNCED`, unless the log is only read.
    syncing: Mutex<Option<Arc<dyn LogFile>>>,
    upkeep: Mutex<Work>,
    scrub: Mutex<Scrub>,
    free_space: FreeSpaceGuard,
    /// Why nothing more is written.
    failure: Mutex<Option<Error>>,
    /// Why the last round of the background work failed.
    upkeep_failure: Mutex<Option<Error>>,
    /// Whether the files must stay readable for earlier releases.
    is_format_held: AtomicBool,
    /// The opening found synced writes missing.
    has_lost: bool,
    /// The losses that the opening found, and whose keys are unknown.
    holes: Vec<Loss>,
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
    fn failed(&self, error: &io::Error) -> Error {
        failed(&self.path, error)
    }

    /// Remembers an error that only a new opening ends.
    fn must_reopen(&self, why: Error) -> Error {
        self.failure.lock().get_or_insert_with(|| {
            tracing::error!(%why, "engine must be restarted");
            why.clone()
        });
        why
    }

    fn refuse_if_failed(&self) -> Result<()> {
        self.failure.lock().clone().map_or(Ok(()), Err)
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
        self.core.index.read().view.tables.names()
    }

    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        self.core.get(family, key)
    }

    fn try_get(&self, family: &Family, key: &[u8]) -> Poll<Result<Option<Bytes>>> {
        self.core.try_get(family, key)
    }

    fn write(&self, batch: Batch) -> Result<()> {
        self.core
            .write(&batch)
            .inspect_err(|_| self.wake_keeper())?;
        self.report_progress();

        // The batch is visible, so a failure here must not fail it. The next flush or sync tries
        // again, and reports that.
        if !self.core.options.buffers_writes
            && let Err(error) = self.core.flush()
        {
            tracing::warn!(%error, "write not flushed");
        }
        Ok(())
    }

    fn flush(&self) -> Result<()> {
        self.core.flush()
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        Box::new(LogSnapshot::of(&self.core))
    }

    fn sync(&self) -> Result<()> {
        self.core.sync()?;
        self.report_progress();
        Ok(())
    }

    /// Data that did not fit on the disk is still in memory and is written as if for the first
    /// time.
    fn rewrite(&self) -> Result<()> {
        self.core.sync()
    }

    fn check_free_space(&self) -> Result<()> {
        self.check_space_for(Claim::Write)
    }

    fn disk_space(&self) -> Option<super::DiskSpace> {
        self.core.free_space.space()
    }

    fn check_space_for(&self, claim: Claim) -> Result<()> {
        let checked = self.core.free_space.check_claim(claim);
        checked.inspect_err(|_| self.wake_keeper())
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
        self.core.refuse_if_failed().err().or_else(|| {
            let index = self.core.index.read();
            let Loss { file, reason, .. } = &index.damaged.values().next()?.loss;
            Some(self.core.corrupted(file, reason))
        })
    }

    fn losses(&self) -> Vec<Loss> {
        let index = self.core.index.read();
        let values = index.damaged.values().map(|damaged| &damaged.loss);
        self.core.holes.iter().chain(values).cloned().collect()
    }

    fn scrub(&self, from: u64, limit_bytes: usize) -> Result<Option<ScrubPage>> {
        // A log that takes no writes cannot mend its files.
        if self.core.refuse_if_failed().is_err() {
            return Ok(None);
        }
        let page = self.core.scrub(from, limit_bytes);
        // The scrub may have found a damaged segment, which compaction must now empty.
        self.wake_keeper();
        page.map(Some)
    }

    fn compaction_failure(&self) -> Option<Error> {
        self.core.upkeep_failure.lock().clone()
    }

    fn hold_format(&self, is_held: bool) {
        self.core.is_format_held.store(is_held, Ordering::Relaxed);
    }
}

impl LogEngine {
    /// Runs one round of the background work: writes marks and index files, and compacts. Returns
    /// whether there is more to do.
    ///
    /// # Errors
    /// The disk's failure. [`failure`](Engine::failure) tells whether the engine must be opened
    /// again.
    pub fn run_upkeep(&self) -> Result<bool> {
        self.core.run_upkeep(true)
    }

    /// Sets how many complete segments stay open, 128 by default. Reading another one opens it
    /// again. The engine needs about a dozen more descriptors for its writes.
    pub fn limit_open_files(&self, segments: usize) {
        self.core.descriptors.set_limit(segments);
    }

    /// Wakes the thread if enough was written for it.
    fn report_progress(&self) {
        if let Some(keeper) = &self.keeper {
            keeper.wake_for(self.core.counters.written.load(Ordering::SeqCst));
        }
    }

    fn wake_keeper(&self) {
        if let Some(keeper) = &self.keeper {
            keeper.wake();
        }
    }
}

impl Drop for LogEngine {
    fn drop(&mut self) {
        // The upkeep thread stops first, or it could write after the log is closed.
        self.keeper = None;
        if let Err(error) = self.core.stop() {
            tracing::debug!(%error, "closing the log failed");
        }
    }
}

impl Core {
    fn statistics(&self) -> EngineStatistics {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let stats = self.stats(u64::MAX);
        let counters = &self.counters;
        let index_bytes = self.index.read().view.tables.memory_bytes();
        let pending = self.head.lock().pending.len() as u64;
        EngineStatistics {
            log_bytes: count(&counters.log_bytes),
            log_syncs: count(&counters.log_syncs),
            compaction_read_bytes: count(&counters.compacted),
            compaction_written_bytes: count(&counters.copied),
            compaction_pending_bytes: stats.excess_bytes(),
            background_errors: count(&counters.errors),
            memory_bytes: index_bytes + pending,
            write_buffer_bytes: pending,
            table_bytes: stats.bytes,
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
