//! Ordered key-value engines: the only code in this crate that reads and writes a disk.
//!
//! This is the lower half of the crate. It stores bytes, and knows nothing of versions.
//!
//! [`Engine`] is the contract; its implementations are the log, RocksDB, memory, and a disk with
//! faults for tests. A *family* is a column family. The *reserve* is the disk space that ordinary
//! writes must leave free, and the *claim* of a batch says how much of it the batch may use.

mod backwards;
mod batch;
mod claim;
mod cow;
mod directory;
mod draft;
mod family;
mod fault;
mod file_lock;
mod free_space;
pub mod log;
mod loss;
mod mark;
mod memory;
mod packed_keys;
pub(crate) mod raw;
#[cfg(feature = "rocksdb")]
mod rocks;
mod scrub;
mod snug;
mod statistics;
pub(crate) mod sync;
mod tables;
#[cfg(test)]
mod tests;

use std::ops::Bound;
use std::path::Path;
use std::task::Poll;

use bytes::Bytes;

pub use batch::{Batch, Op};
pub use claim::Claim;
pub use directory::{DirectoryKind, open_directory, open_directory_read_only};
pub use draft::Draft;
pub use family::Family;
pub use fault::{Failing, FaultEngine, FaultPoint};
pub use log::{LogEngine, LogOptions};
pub use loss::Loss;
pub use memory::MemoryEngine;
#[cfg(feature = "rocksdb")]
pub use rocks::{RocksEngine, RocksOptions};
pub use scrub::ScrubPage;
pub use statistics::EngineStatistics;

use crate::{Error, Result};
use backwards::Backwards;

/// A range of keys in byte order. Empty if the end is less than the start.
pub type KeyRange<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The entries of a range in key order.
pub type Entries<'a> = Box<dyn Iterator<Item = Result<(Bytes, Bytes)>> + 'a>;

/// All keys of a family, as a [`KeyRange`].
pub const EVERYTHING: KeyRange<'static> = (Bound::Unbounded, Bound::Unbounded);

/// The free space on the disk of an engine.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskSpace {
    /// The bytes that the process can use.
    pub free_bytes: u64,
    /// The part of them that writes can use. The engine keeps the rest in reserve.
    pub free_space_bytes: u64,
    /// The bytes that must be freed before there is any free space for writes.
    missing_bytes: u64,
    /// Whether enough of the reserve is left for a [loan](crate::ObjectStore::lend_reserve).
    pub can_lend: bool,
    /// For this many further bytes of data, each byte counts twice: the engine keeps as much again
    /// free, to compact it.
    doubled_bytes: u64,
}

impl DiskSpace {
    /// Returns the bytes of further data that fit.
    pub fn capacity(&self) -> u64 {
        self.free_space_bytes - self.doubled_bytes.min(self.free_space_bytes / 2)
    }

    /// Returns by how much the disk must grow to take so many further bytes.
    pub fn shortfall(&self, bytes: u64) -> u64 {
        let needed = bytes + bytes.min(self.doubled_bytes) + self.missing_bytes;
        needed.saturating_sub(self.free_space_bytes)
    }
}

/// An ordered key-value store with named families, atomic batches, snapshots and explicit syncs.
///
/// Every engine must keep these promises. `testing::engine_suite` (feature `testing`) checks them,
/// those about crashes as far as its `Disk` can simulate these:
///
/// - A batch is applied completely or not at all, and its operations in order.
/// - A write is visible to every reader as soon as [`write`](Engine::write) returns.
/// - After a crash, the engine has a prefix of the written batches. It includes every batch written
///   before the last successful [`sync`](Engine::sync) began and, if only the process has ended,
///   before the last [`flush`](Engine::flush).
/// - If synced writes are missing because the disk lost them,
///   [`lost_synced_writes`](Engine::lost_synced_writes) reports it.
/// - A snapshot never changes, and iteration is in byte order.
/// - An unknown family is [`Error::UnknownFamily`], and changes nothing.
///
/// Calls block the caller. A cached read costs a look-up, a sync a disk flush.
pub trait Engine: Send + Sync + 'static {
    /// Short name for logs: `memory`, `log`, `rocksdb`.
    fn name(&self) -> &'static str;

    /// The families that the engine was opened with, sorted.
    fn families(&self) -> Vec<Family>;

    /// Returns the newest value of `key`. O(log n).
    ///
    /// # Errors
    /// An unknown family, or a failure to read the disk.
    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>>;

    /// As [`get`](Engine::get), but returns [`Poll::Pending`] instead of waiting for the disk; the
    /// caller can then [`fetch`](Engine::fetch) the value on another thread. The default never
    /// does.
    fn try_get(&self, family: &Family, key: &[u8]) -> Poll<Result<Option<Bytes>>> {
        Poll::Ready(self.get(family, key))
    }

    /// As [`get`](Engine::get), on a thread that may wait for the disk. So the engine need not find
    /// out first whether it must announce [a wait](crate::waiting).
    ///
    /// # Errors
    /// As those of [`get`](Engine::get).
    fn fetch(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        self.get(family, key)
    }

    /// Applies `batch` atomically. It is visible at once. It survives the end of the process after
    /// the next [`flush`](Engine::flush), and a power loss after the next [`sync`](Engine::sync).
    ///
    /// # Errors
    /// Nothing of the batch is visible, but it may reappear after a crash. Its outcome is unknown
    /// until the engine is opened again.
    fn write(&self, batch: Batch) -> Result<()>;

    /// Passes every batch written before this call to the operating system, so that it survives the
    /// end of the process. Costs at most one system call, and no disk access. The default does
    /// nothing, for engines whose writes survive without it. An engine that keeps writes in a
    /// buffer of its own must override it.
    ///
    /// # Errors
    /// As those of [`sync`](Engine::sync).
    fn flush(&self) -> Result<()> {
        Ok(())
    }

    /// Takes a snapshot, which later writes do not change.
    fn snapshot(&self) -> Box<dyn Snapshot + '_>;

    /// Makes every batch written before this call durable.
    ///
    /// # Errors
    /// After a failed sync, the state of all unsynced writes is unknown: stop writing.
    fn sync(&self) -> Result<()>;

    /// Writes all visible data again and syncs it, without relying on the result of an earlier,
    /// failed sync. For a store whose sync failed because the disk was full. O(data that is in no
    /// table yet).
    ///
    /// # Errors
    /// The state of the disk is still unknown. [`Error::DiskFull`] if there is still no space.
    /// [`Error::Engine`] if the engine does not support this and must be opened again.
    fn rewrite(&self) -> Result<()> {
        Err(Error::Engine {
            engine: self.name(),
            reason: "it cannot write its data again".into(),
        })
    }

    /// Checks whether the disk has space for a write. Always asks the disk, which costs a system
    /// call; [`write`](Engine::write) asks only now and then.
    ///
    /// # Errors
    /// [`Error::DiskFull`] if writes are refused, except those with a greater [`Claim`].
    fn check_free_space(&self) -> Result<()> {
        Ok(())
    }

    /// Returns the free space of the disk; `None` if the engine has none, or cannot tell.
    #[doc(hidden)]
    fn disk_space(&self) -> Option<DiskSpace> {
        None
    }

    /// As [`check_free_space`](Engine::check_free_space), for a batch with this claim. The default
    /// accepts all that may use the reserve.
    ///
    /// # Errors
    /// [`Error::DiskFull`] if such batches are refused.
    fn check_space_for(&self, claim: Claim) -> Result<()> {
        match claim {
            Claim::Write => self.check_free_space(),
            _ => Ok(()),
        }
    }

    /// Writes a consistent copy of the running engine into the new directory `path`, whose parent
    /// must exist.
    ///
    /// The copy has every batch whose write returned before this call, and a prefix of later ones.
    /// It is durable when the call returns, and can be opened like any directory of this engine.
    /// Reads and writes continue. Blocks for a flush; O(files) within one file system, O(data)
    /// across two.
    ///
    /// # Errors
    /// [`Error::CheckpointExists`], [`Error::CheckpointUnsupported`] or [`Error::Checkpoint`]: no
    /// copy was made.
    fn checkpoint(&self, path: &Path) -> Result<()> {
        Err(Error::CheckpointUnsupported {
            engine: self.name(),
            path: path.into(),
        })
    }

    /// Counters since the opening, and current resource usage. `None` if the engine has none.
    /// O(families), reads no disk.
    ///
    /// # Errors
    /// The engine's failure.
    fn statistics(&self) -> Result<Option<EngineStatistics>> {
        Ok(None)
    }

    /// Returns whether [`sync`](Engine::sync) has an effect. If not, every write is as durable as
    /// it can be.
    fn needs_sync(&self) -> bool {
        true
    }

    /// Returns whether synced writes were missing when the engine was opened, because the disk lost
    /// or damaged them. An engine whose disk stopped without a warning may not notice a loss within
    /// its last moments.
    ///
    /// Each opening reports the loss until a later write was synced. To remember it, write that
    /// first.
    fn lost_synced_writes(&self) -> bool {
        false
    }

    /// Why the engine must be opened again; `None` if it need not. Either it accepts no writes, or
    /// it has found damaged data ([`Error::Corrupted`]) and will soon stop working.
    /// [`Error::DiskFull`] means that replacing such data needs disk space first. O(1); call it
    /// about once a second.
    fn failure(&self) -> Option<Error> {
        None
    }

    /// The losses that the engine knows of: damaged entries that no write has replaced yet, and
    /// what was missing at the opening. Reads no disk; O(losses).
    ///
    /// While all of them name their entry, the engine keeps working despite its
    /// [`failure`](Engine::failure), which ends when the last of them is written or deleted.
    fn losses(&self) -> Vec<Loss> {
        Vec::new()
    }

    /// Reads and checks about `limit_bytes` of the entries in the order of the disk, from the
    /// position `from` on; 0 is the beginning. Repeated calls meet every entry that is not written
    /// meanwhile, and mend the files that the engine can make again. Returns `None` if the order of
    /// the disk is that of the keys, as by default: use a [`snapshot`](Engine::snapshot) then.
    ///
    /// # Errors
    /// The engine's failure. Damaged entries are in the result.
    fn scrub(&self, _from: u64, _limit_bytes: usize) -> Result<Option<ScrubPage>> {
        Ok(None)
    }

    /// Why compaction does not advance although it is due; `None` if it does. O(1).
    fn compaction_failure(&self) -> Option<Error> {
        None
    }

    /// Sets whether the engine keeps to the format of files that all releases read, at a cost in
    /// disk writes. Has no effect once the files have a newer one. Call it before the first write.
    fn hold_format(&self, _is_held: bool) {}
}

/// A snapshot of an [`Engine`].
pub trait Snapshot: Send + Sync {
    /// Returns the value that `key` had when the snapshot was taken. O(log n).
    ///
    /// # Errors
    /// An unknown family, or a failure to read the disk.
    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>>;

    /// Returns the entries of `family` within `range`, ascending. O(log n) to start, amortised O(1)
    /// for each step.
    ///
    /// # Errors
    /// An unknown family. Failures to read are returned as items. The iteration ends after one,
    /// except for [`Error::Corrupted`]: it then continues after the damaged part.
    fn range(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>>;

    /// As [`range`](Self::range), but descending. The default reads the whole range for each 1,024
    /// entries, or fewer if they are large.
    ///
    /// # Errors
    /// As for [`range`](Self::range).
    fn range_reversed(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>> {
        Ok(Box::new(Backwards::new(self, family, range)))
    }
}

/// Returns whether no key can be within `range`.
pub(crate) fn holds_nothing(range: KeyRange<'_>) -> bool {
    match range {
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (
            Bound::Included(start) | Bound::Excluded(start),
            Bound::Included(end) | Bound::Excluded(end),
        ) => start >= end,
        _ => false,
    }
}
