//! Refuses writes while free disk space is low.
//!
//! The *reserve* is the space that ordinary writes must leave free. Deletes may use a part of it,
//! which their [`Claim`] sets.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::engine::{Batch, Claim, DiskSpace};
use crate::planted;
use crate::{Error, Result};

/// Keeps a part of the disk free, for deletes, compactions and the store's own entries.
pub(super) struct FreeSpaceGuard {
    engine: &'static str,
    pub(super) path: PathBuf,
    free: Box<dyn Fn() -> Option<u64> + Send + Sync>,
    pub(super) bytes_min: u64,
    /// Bytes that the engine needs to compact its data. Writes leave them free besides the reserve.
    pub(super) compaction_bytes: AtomicU64,
    /// The size up to which `compaction_bytes` grows with the data.
    compaction_bytes_max: u64,
    /// Approximate number of bytes written since the last check of the disk.
    written: AtomicU64,
    /// Whether the last check found too little space for ordinary writes.
    full: AtomicBool,
}

/// Bytes after which the disk is checked again. A system call for every write would cost too much.
const CHECK_EVERY_BYTES: u64 = 64 << 10;

/// Bytes that each write counts in addition to its content, so that many small ones count too.
const WRITE_BYTES: u64 = 1 << 10;

impl FreeSpaceGuard {
    /// `free` returns the free bytes of the disk; `None` if it cannot tell.
    pub(super) fn new(
        engine: &'static str,
        path: &Path,
        bytes_min: u64,
        free: impl Fn() -> Option<u64> + Send + Sync + 'static,
    ) -> Self {
        Self {
            engine,
            path: path.to_owned(),
            free: Box::new(free),
            bytes_min,
            compaction_bytes: AtomicU64::new(0),
            compaction_bytes_max: 0,
            // The first write checks the disk.
            written: AtomicU64::new(CHECK_EVERY_BYTES),
            full: AtomicBool::new(false),
        }
    }

    /// Declares that the space needed for compaction grows with the data, up to so many bytes.
    #[cfg(feature = "rocksdb")]
    pub(super) fn compacting_up_to(self, compaction_bytes_max: u64) -> Self {
        Self {
            compaction_bytes_max,
            ..self
        }
    }

    /// Checks whether the disk has space for `bytes` more and stays above the limit.
    pub(super) fn check_for(&self, bytes: u64) -> Result<()> {
        self.check_above(self.bytes_min, bytes)
    }

    fn check_above(&self, floor: u64, wanted: u64) -> Result<()> {
        let free = self.free_bytes();
        if free >= wanted.saturating_add(floor) {
            return Ok(());
        }
        Err(self.low_space_error(free, floor, wanted))
    }

    fn low_space_error(&self, free: u64, floor: u64, wanted: u64) -> Error {
        let wanted = match wanted {
            0 => String::new(),
            bytes => format!("{} MiB are needed, ", (bytes >> 20) + 1),
        };
        Error::DiskFull {
            engine: self.engine,
            reason: format!(
                "{} has {} MiB free, {wanted}and {} MiB must stay free",
                self.path.display(),
                free >> 20,
                floor >> 20
            )
            .into(),
        }
    }

    /// Returns `u64::MAX` if the free space is unknown: the disk itself then reports when it is
    /// full.
    pub(super) fn free_bytes(&self) -> u64 {
        (self.free)().unwrap_or(u64::MAX)
    }

    pub(super) fn space(&self) -> Option<DiskSpace> {
        let free_bytes = (self.free)()?;
        let compaction_bytes = self.compaction_bytes.load(Ordering::Relaxed);
        let reserve_bytes = self.bytes_min + compaction_bytes;
        let missing_bytes = reserve_bytes.saturating_sub(free_bytes);

        Some(DiskSpace {
            free_bytes,
            free_space_bytes: free_bytes.saturating_sub(reserve_bytes),
            missing_bytes,
            // A *loan* lets the copies of a membership change use the reserve; see
            // `ObjectStore::lend_reserve`. It ends at 3/8 of the reserve: half is for deletes, and
            // the last write under a loan may go beyond its bound.
            can_lend: missing_bytes < self.bytes_min / 8 * 3,
            doubled_bytes: self.compaction_bytes_max.saturating_sub(compaction_bytes),
        })
    }

    /// Refuses a batch of `bytes` if free space is too low for its [`Claim`].
    pub(super) fn check(&self, batch: &Batch, bytes: usize) -> Result<()> {
        let claim = batch.claim();
        // The store's own entries are small, and always accepted.
        if claim == Claim::Meta {
            return Ok(());
        }
        let bytes = WRITE_BYTES + bytes as u64;
        let written = self.written.fetch_add(bytes, Ordering::Relaxed);
        if written < CHECK_EVERY_BYTES && !self.full.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.check_claim(claim)
    }

    /// Refuses a large batch that does not fit behind the `unwritten` bytes of earlier ones. It
    /// would hold up all later batches. Even a delete can be large, since it writes the remaining
    /// siblings again. On a full disk small batches count together, or a burst of them would take
    /// the free space that compaction needs.
    pub(super) fn check_fit(&self, batch: &Batch, bytes: usize, unwritten: usize) -> Result<()> {
        let is_burst = unwritten > 0 && self.full.load(Ordering::Relaxed);
        if (bytes as u64) < CHECK_EVERY_BYTES && !is_burst {
            return Ok(());
        }

        // Even an ordinary write may reach as far into the reserve as a tombstone. The disk is then
        // full for all sizes, instead of refusing only large batches.
        match batch.claim().max(Claim::Tombstone) {
            Claim::Meta => Ok(()),
            claim => self.check_above(claim.leaves(self.bytes_min), (unwritten + bytes) as u64),
        }
    }

    /// Checks the disk. Returns an error if free space is too low for `claim`.
    pub(super) fn check_claim(&self, claim: Claim) -> Result<()> {
        self.check_disk().or_else(|refused| match claim {
            Claim::Meta => Ok(()),
            Claim::Write => Err(refused),
            _ if planted::is("reserve-refused") => Err(refused),
            _ => self.check_above(claim.leaves(self.bytes_min), 0),
        })
    }

    /// Checks the disk. Returns an error if free space is too low for [`Claim::Write`].
    pub(super) fn check_disk(&self) -> Result<()> {
        self.written.store(0, Ordering::Relaxed);
        let outcome = self.check_for(self.compaction_bytes.load(Ordering::Relaxed));
        self.full.store(outcome.is_err(), Ordering::Relaxed);
        outcome
    }
}

/// Bytes on the disk of a directory that this process can use. A file system without a size, such
/// as ramfs, reports zeros.
#[cfg(unix)]
pub(super) fn free_bytes(path: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(path).ok()?;
    (disk.f_blocks > 0).then(|| disk.f_bavail.saturating_mul(disk.f_frsize))
}

#[cfg(not(unix))]
pub(super) fn free_bytes(_: &Path) -> Option<u64> {
    None
}
