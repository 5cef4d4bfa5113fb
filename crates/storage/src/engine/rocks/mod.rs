//! The storage engine on RocksDB.
//!
//! It adds what the `Engine` contract needs and RocksDB lacks: `mark` notices lost writes, `range`
//! reads past damage, and `reclaim` and `resume` handle a full disk. `pending` collects small puts
//! into one write. A `Forecast` guesses from earlier calls whether the next one will wait for the
//! disk, so that the program can be told that the thread blocks.

mod checkpoint;
mod mark;
mod pending;
mod range;
mod read;
mod rebuild;
mod reclaim;
mod resume;
mod reversed;
mod setup;
mod snapshot;
mod stalls;
mod statistics;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::{
    ColumnFamily, DB, ErrorKind, FlushOptions, IteratorMode, Options, ReadOptions, WriteBatch,
    WriteOptions, properties,
};

pub use setup::RocksOptions;

use mark::{Found, Mark};
use pending::Pending;
use reclaim::Reclaimer;
use resume::Resume;
use setup::Setup;
use snapshot::RocksSnapshot;
use stalls::Stalls;

use crate::engine::directory::create_directory;
use crate::engine::free_space::{self, FreeSpaceGuard};
use crate::engine::{Batch, Claim, Engine, EngineStatistics, Family, Op, Snapshot, draft};
use crate::waiting::Forecast;
use crate::{Error, Result};

/// An engine on RocksDB, in a directory of its own.
///
/// Every write goes to the write-ahead log. It reaches the operating system with
/// [`flush`](Engine::flush) and the disk with [`sync`](Engine::sync), so that many writes share a
/// system call.
pub struct RocksEngine {
    /// `None` if the database is open for reading, or for a rebuild.
    reclaimer: Option<Reclaimer>,
    db: Arc<DB>,
    path: PathBuf,
    families: Vec<Family>,
    setup: Setup,
    free_space: Arc<FreeSpaceGuard>,
    pending: Pending,
    stalls: Stalls,
    resume: Resume,
    /// The options of all gets, since creating them costs an allocation.
    memory_only: ReadOptions,
    with_disk: ReadOptions,
    /// For reads of keys that miss the block cache, and for steps of iterators. RocksDB does not
    /// tell whether the page cache has a block.
    gets: Forecast,
    steps: Forecast,
    /// A write waits while the log is being flushed, and while compactions are behind.
    writes: Forecast,
    /// A write failed because the disk was full, in spite of the free space guard. Stays set until
    /// all data was written again.
    disk_was_full: AtomicBool,
    /// Up to where the log was synced; `None` if the database is open for reading.
    mark: Option<Mark>,
    lost_synced_writes: bool,
    /// An error that only opening the database again can end: a failed write, or damage.
    failure: Mutex<Option<Error>>,
}

impl RocksEngine {
    /// Opens the database in `path`. Creates the directory and missing families.
    ///
    /// # Errors
    /// [`Error::InUse`] if another process has it open, [`Error::NotWritable`],
    /// [`Error::ForeignFamily`] if it has a family that is not in `families`,
    /// [`Error::MissingFamily`] if a family of a node's store is missing, [`Error::Unfinished`] if
    /// a restore was interrupted, or [`Error::Engine`].
    pub fn open(
        path: impl AsRef<Path>,
        families: impl IntoIterator<Item = Family>,
        options: &RocksOptions,
    ) -> Result<Self> {
        let mut engine = Self::open_without_reclaimer(path.as_ref(), families, options)?;
        engine.reclaimer = Some(Reclaimer::start(
            Arc::clone(&engine.db),
            engine.families.clone(),
            Arc::clone(&engine.free_space),
        )?);
        Ok(engine)
    }

    fn open_without_reclaimer(
        path: &Path,
        families: impl IntoIterator<Item = Family>,
        options: &RocksOptions,
    ) -> Result<Self> {
        setup::check_processor()?;
        let mut families: Vec<Family> = families.into_iter().collect();
        families.sort();
        families.dedup();
        create_directory(path).map_err(|error| Error::NotWritable {
            path: path.into(),
            reason: error.to_string().into(),
        })?;
        // Complete a restore or a rebuild that was interrupted while it moved its files.
        draft::go_on(path)?;
        refuse_other_families(path, &families)?;
        let noted = noted(path)?;

        let setup = Setup::new(options);
        let names: Vec<&str> = families
            .iter()
            .filter(|family| **family != Family::DEFAULT)
            .chain([&Family::DEFAULT]) // RocksDB insists on having it open.
            .map(Family::as_str)
            .collect();
        let db = DB::open_cf_descriptors(&setup.database, path, setup.families(&names))
            .map_err(|error| explain(path, &error))?;
        let mark = Mark::keep(path).map_err(|error| Error::NotWritable {
            path: path.into(),
            reason: error.to_string().into(),
        })?;
        let mut engine = Self::opened(db, path, noted, families, setup, options);
        engine.mark = Some(mark);
        if engine.lost_synced_writes {
            tracing::error!(
                directory = %path.display(),
                "synced writes are missing, the disk has lost them"
            );
        }
        Ok(engine)
    }

    /// Opens the database in `path` for reading, with all its families. Changes nothing in the
    /// directory; writes fail. No other process should have it open: its writes are not seen, and
    /// files that it deletes are missing here. Reads the log into memory.
    ///
    /// # Errors
    /// [`Error::NoStore`] if there is none, or [`Error::Engine`].
    pub fn open_read_only(path: impl AsRef<Path>, options: &RocksOptions) -> Result<Self> {
        setup::check_processor()?;
        let path = path.as_ref();
        if !path.join("CURRENT").exists() {
            return Err(Error::NoStore { path: path.into() });
        }
        let noted = noted(path)?;
        let setup = Setup::new(options);
        let names = DB::list_cf(&setup.database, path).map_err(|error| explain(path, &error))?;
        let mut families = names
            .iter()
            .map(|name| Family::new(name))
            .collect::<Result<Vec<Family>>>()?;
        families.sort();
        let descriptors = setup.families(&Vec::from_iter(names.iter().map(String::as_str)));
        let db = DB::open_cf_descriptors_read_only(&setup.database, path, descriptors, false)
            .map_err(|error| explain(path, &error))?;
        Ok(Self::opened(db, path, noted, families, setup, options))
    }

    fn opened(
        db: DB,
        path: &Path,
        noted: Found,
        families: Vec<Family>,
        setup: Setup,
        options: &RocksOptions,
    ) -> Self {
        Self {
            lost_synced_writes: noted.is_beyond(db.latest_sequence_number()),
            reclaimer: None,
            db: Arc::new(db),
            path: path.into(),
            families,
            setup,
            free_space: Arc::new(
                FreeSpaceGuard::new("rocksdb", path, options.free_space_bytes_min, {
                    let path = path.to_owned();
                    move || free_space::free_bytes(&path)
                })
                .compacting_up_to(2 * setup::COMPACTION_BYTES_TARGET),
            ),
            pending: Pending::default(),
            stalls: Stalls::default(),
            resume: Resume::default(),
            memory_only: read::memory_only(),
            with_disk: ReadOptions::default(),
            gets: Forecast::default(),
            steps: Forecast::default(),
            writes: Forecast::of_writes(),
            disk_was_full: AtomicBool::new(false),
            mark: None,
            failure: Mutex::default(),
        }
    }

    /// Replaces the damaged database in `path` by a new one with all readable data. No process may
    /// have it open. The new database reports that [synced writes are
    /// missing](Engine::lost_synced_writes). For stores whose entries have copies on other nodes; a
    /// lost entry is never replaced by an older version of it. O(data), and needs as much disk
    /// space again.
    ///
    /// # Errors
    /// [`Error::Corrupted`] if the database cannot be opened, or if the store's own entries
    /// ([`Family::META`]) are damaged: empty or restore the directory. [`Error::DiskFull`], or the
    /// engine's failure. The old database is unchanged then.
    pub fn rebuild(
        path: impl AsRef<Path>,
        families: impl IntoIterator<Item = Family>,
        options: &RocksOptions,
    ) -> Result<()> {
        let families: Vec<Family> = families.into_iter().collect();
        rebuild::rebuild(path.as_ref(), &families, options)
    }

    /// The directory of the database.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn handle(&self, family: &Family) -> Result<&ColumnFamily> {
        // RocksDB always opens `default`, even if it was not requested.
        let known = *family != Family::DEFAULT || self.families.contains(family);
        known
            .then(|| self.db.cf_handle(family.as_str()))
            .flatten()
            .ok_or_else(|| Error::UnknownFamily {
                family: family.clone(),
            })
    }

    /// Converts an error of RocksDB. If it is damage, the engine must be opened again, since a
    /// compaction that reads it stops all writes.
    fn explain(&self, error: &rocksdb::Error) -> Error {
        let error = explain(&self.path, error);
        if matches!(error, Error::Corrupted { .. }) {
            self.must_reopen(&error);
        }
        error
    }

    /// Remembers a failure that only a new opening ends. The first one stays, except that any other
    /// failure replaces damage.
    fn must_reopen(&self, why: &Error) {
        let is_damage = |error: &Error| matches!(error, Error::Corrupted { .. });
        let mut known = self.failure.lock();
        if known
            .as_ref()
            .is_none_or(|known| is_damage(known) && !is_damage(why))
        {
            tracing::error!(%why, "engine must be restarted");
            *known = Some(why.clone());
        }
    }

    /// Demands a new opening if the disk has had space again for long, and RocksDB still refuses
    /// writes. It does not always recover from a full disk, and never from an exceeded quota.
    fn check_resumed(&self, error: &Error) {
        if self.resume.is_overdue(&self.free_space) {
            let engine = self.name();
            let reason =
                format!("it has not resumed although the disk has space again: {error}").into();
            self.must_reopen(&Error::Engine { engine, reason });
        }
    }

    /// Stores that all writes up to this sequence number are on disk.
    fn note_synced(&self, sequence: u64) {
        // If this fails, a later loss of the log may not be noticed, but nothing else is wrong.
        if let Some(Err(error)) = self.mark.as_ref().map(|mark| mark.note(sequence)) {
            tracing::debug!(%error, "updating SYNCED failed");
        }
    }

    /// Returns whether RocksDB can be expected to take the puts of a batch later.
    fn may_defer(&self, batch: &Batch) -> bool {
        // A database that is open for reading has no `mark`.
        self.mark.is_some()
            && batch.ops().all(|op| self.families.contains(op.family()))
            && !self.disk_was_full.load(Ordering::Acquire)
            && self.failure.lock().is_none()
    }

    fn write_pending(&self) -> Result<()> {
        self.pending
            .pass_on(|puts, bytes| self.write_ops(puts, bytes))
    }

    /// Passes operations with `bytes` of keys and values to RocksDB, as one batch.
    fn write_ops(&self, ops: &[Op], bytes: usize) -> Result<()> {
        let mut writes = WriteBatch::with_capacity_bytes(bytes + OP_BYTES * (ops.len() + 1));
        for op in ops {
            let handle = self.handle(op.family())?;
            match op {
                Op::Put { key, value, .. } => writes.put_cf(handle, key, value),
                Op::Delete { key, .. } => writes.delete_cf(handle, key),
                // RocksDB refuses the whole batch if the end of a range is less than its start.
                Op::DeleteRange { start, end, .. } if start >= end => {}
                Op::DeleteRange { start, end, .. } => writes.delete_range_cf(handle, start, end),
            }
        }

        // The write consumes its batch, and is called once.
        let mut writes = Some(writes);
        let mut apply = || match writes.take() {
            Some(writes) => self.db.write_opt(writes, &WriteOptions::default()),
            None => Ok(()),
        };
        let write = || self.writes.run(&mut apply);
        self.record_disk_full(self.stalls.watch(&self.setup, write))
    }

    fn flush_log(&self, sync: bool) -> Result<()> {
        if self.disk_was_full.load(Ordering::Acquire) {
            return Err(Error::DiskFull {
                engine: self.name(),
                reason: format!(
                    "{}: an earlier write found the disk full",
                    self.path.display()
                )
                .into(),
            });
        }
        self.record_disk_full(self.db.flush_wal(sync))
    }

    /// Remembers that the log could not be written. RocksDB recovers by itself only from a full
    /// disk.
    fn record_disk_full<R>(&self, outcome: std::result::Result<R, rocksdb::Error>) -> Result<R> {
        outcome
            .map_err(|error| self.explain(&error))
            .inspect_err(|error| match error {
                Error::DiskFull { .. } => self.disk_was_full.store(true, Ordering::Release),
                _ => self.must_reopen(error),
            })
    }
}

impl Engine for RocksEngine {
    fn name(&self) -> &'static str {
        "rocksdb"
    }

    fn families(&self) -> Vec<Family> {
        self.families.clone()
    }

    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        match self.try_get(family, key) {
            Poll::Ready(found) => found,
            Poll::Pending => self.gets.run(|| self.fetch(family, key)),
        }
    }

    fn try_get(&self, family: &Family, key: &[u8]) -> Poll<Result<Option<Bytes>>> {
        if let Some(value) = self.pending.get(family, key) {
            return Poll::Ready(Ok(Some(value)));
        }
        let family = self.handle(family)?;
        read::from_memory(self.db.get_pinned_cf_opt(family, key, &self.memory_only)).map(Ok)
    }

    fn fetch(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        if let Some(value) = self.pending.get(family, key) {
            return Ok(Some(value));
        }
        let family = self.handle(family)?;
        read::from_disk(
            self,
            self.db.get_pinned_cf_opt(family, key, &self.with_disk),
        )
    }

    fn write(&self, batch: Batch) -> Result<()> {
        let bytes = batch.content_bytes();
        self.free_space.check(&batch, bytes)?;
        self.free_space.check_fit(&batch, bytes, 0)?;
        let claim = batch.claim();

        let direct = match self.may_defer(&batch) {
            true => self.pending.add(batch, bytes),
            false => Some(batch),
        };
        // The batch cannot wait. The waiting puts go first, so that the order is kept.
        if let Some(batch) = direct {
            self.write_pending()?;
            self.write_ops(batch.as_slice(), bytes)?;
        }

        if let Some(reclaimer) = &self.reclaimer {
            // On a full disk, the reclaimer compacts once enough was written or deleted.
            reclaimer.note(claim, bytes);
        }
        Ok(())
    }

    fn flush(&self) -> Result<()> {
        self.write_pending()?;
        self.flush_log(false)
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        Box::new(RocksSnapshot::new(self))
    }

    /// After a failed append, RocksDB cannot sync that log, and an attempt stops it for good. So
    /// [`rewrite`](Engine::rewrite) writes the data from memory instead.
    fn sync(&self) -> Result<()> {
        self.write_pending()?;
        let newest = self.db.latest_sequence_number();
        self.flush_log(true)?;
        self.note_synced(newest);
        Ok(())
    }

    /// Writes the data from memory into tables and syncs them, whatever state the log is in. While
    /// RocksDB stops writes, it refuses this too. After a full disk it looks for space every few
    /// seconds and resumes by itself, unless a sync began at the moment of the failed write: then
    /// it has stopped for good.
    fn rewrite(&self) -> Result<()> {
        self.write_pending()
            .inspect_err(|error| self.check_resumed(error))?;

        let newest = self.db.latest_sequence_number();
        let families = self.families.iter();
        let handles: Vec<&ColumnFamily> = families
            .map(|family| self.handle(family))
            .collect::<Result<_>>()?;
        self.db
            .flush_cfs_opt(&handles, &FlushOptions::default())
            .and_then(|()| self.db.flush_wal(true))
            .map_err(|error| self.explain(&error))
            .inspect_err(|error| self.check_resumed(error))?;
        self.resume.done();
        self.disk_was_full.store(false, Ordering::Release);
        self.note_synced(newest);
        Ok(())
    }

    fn check_free_space(&self) -> Result<()> {
        self.free_space.check_disk()
    }

    fn disk_space(&self) -> Option<super::DiskSpace> {
        self.free_space.space()
    }

    fn check_space_for(&self, claim: Claim) -> Result<()> {
        self.free_space.check_claim(claim)
    }

    fn checkpoint(&self, path: &Path) -> Result<()> {
        self.write_pending()?;
        checkpoint::write(self, path)
    }

    fn statistics(&self) -> Result<Option<EngineStatistics>> {
        statistics::read(self).map(Some)
    }

    fn lost_synced_writes(&self) -> bool {
        self.lost_synced_writes
    }

    fn compaction_failure(&self) -> Option<Error> {
        let failed = self.db.property_int_value(properties::BACKGROUND_ERRORS);
        // The count never falls, but a failure that RocksDB has overcome is not kept.
        let has_failed = failed.is_ok_and(|failed| failed > Some(0));
        self.failure.lock().clone().filter(|_| has_failed)
    }

    fn failure(&self) -> Option<Error> {
        let failed = self.db.property_int_value(properties::BACKGROUND_ERRORS);
        if self.failure.lock().is_none() && failed.is_ok_and(|failed| failed > Some(0)) {
            // Only a write shows whether RocksDB has stopped for good.
            if let Err(error) = self.record_disk_full(self.db.write(WriteBatch::default())) {
                self.check_resumed(&error);
            }
        }
        let failure = self.failure.lock().clone()?;
        if !matches!(failure, Error::Corrupted { .. }) {
            return Some(failure);
        }
        // Damage is mended by a rebuild, which copies all tables. If the disk has no space for
        // that, the lack of space is reported instead.
        let bytes = statistics::read(self).map_or(0, |now| now.table_bytes);
        Some(self.free_space.check_for(bytes).err().unwrap_or(failure))
    }
}

impl Drop for RocksEngine {
    fn drop(&mut self) {
        // Puts that fail here were never flushed or synced, so they may be lost.
        let _ = self.write_pending();
    }
}

impl fmt::Debug for RocksEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RocksEngine")
            .field("path", &self.path)
            .field("families", &self.families)
            .finish_non_exhaustive()
    }
}

/// Reads from the file `SYNCED` how far the log was synced. Call it before the log is read.
fn noted(path: &Path) -> Result<Found> {
    Found::read(path).map_err(|error| Error::Engine {
        engine: "rocksdb",
        reason: format!("{}: {error}", path.display()).into(),
    })
}

/// Greatest overhead of an operation in a RocksDB batch: a type, a family and two lengths.
const OP_BYTES: usize = 16;

fn refuse_other_families(path: &Path, known: &[Family]) -> Result<()> {
    if !path.join("CURRENT").exists() {
        return Ok(());
    }
    let found = DB::list_cf(&Options::default(), path).map_err(|error| explain(path, &error))?;
    let foreign = found.iter().find(|name| {
        **name != *Family::DEFAULT.as_str()
            && !known.iter().any(|family| family.as_str() == name.as_str())
    });
    match foreign {
        Some(name) => Err(Error::ForeignFamily {
            path: path.into(),
            family: name.as_str().into(),
        }),
        None => refuse_incomplete_store(path, &found, known),
    }
}

/// Fails if a node's store lacks one of its families. A directory whose first opening was
/// interrupted lacks families too, but has no entries of a store yet.
fn refuse_incomplete_store(path: &Path, found: &[String], known: &[Family]) -> Result<()> {
    let has = |family: &Family| found.iter().any(|name| name == family.as_str());
    let missing = Family::CLUSTER
        .into_iter()
        .find(|family| known.contains(family) && !has(family));
    let Some(family) = missing.filter(|_| has(&Family::META)) else {
        return Ok(());
    };
    let meta = [Family::META.as_str()];
    let db = DB::open_cf_for_read_only(&Options::default(), path, meta, false)
        .map_err(|error| explain(path, &error))?;
    let empty = db
        .cf_handle(Family::META.as_str())
        .is_none_or(|handle| db.iterator_cf(handle, IteratorMode::Start).next().is_none());
    if empty {
        return Ok(());
    }
    Err(Error::MissingFamily {
        path: path.into(),
        family,
    })
}

/// An exceeded quota counts as a full disk. RocksDB does not know it.
fn is_lack_of_space(text: &str) -> bool {
    ["No space left", "NoSpace", "quota exceeded"]
        .iter()
        .any(|words| text.contains(words))
}

/// Converts an error of RocksDB, which distinguishes most failures only by their text.
fn explain(path: &Path, error: &rocksdb::Error) -> Error {
    let text = error.to_string();
    let says = |words: &[&str]| words.iter().any(|word| text.contains(word));
    let reason = text.as_str().into();

    if is_lack_of_space(&text) {
        Error::DiskFull {
            engine: "rocksdb",
            reason,
        }
    } else if says(&["lock hold by", "/LOCK: Resource temporarily unavailable"]) {
        Error::InUse {
            path: path.into(),
            reason,
        }
    } else if says(&[
        "Permission denied",
        "Read-only file system",
        "Not a directory",
    ]) {
        Error::NotWritable {
            path: path.into(),
            reason,
        }
    } else {
        let reason = format!("{}: {text}", path.display()).into();
        let engine = "rocksdb";
        // A sector that the disk cannot read counts as damaged.
        if matches!(error.kind(), ErrorKind::Corruption)
            || (says(&["pread"]) && says(&["Input/output error"]))
        {
            Error::Corrupted { engine, reason }
        } else {
            Error::Engine { engine, reason }
        }
    }
}
