//! An engine for tests and simulations, with injected failures and crashes.
//!
//! A write is first visible, then *flushed*, so that it survives the end of the process, and then
//! *synced*, so that it survives a power loss.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::tables::Tables;
use super::{Batch, Engine, Entries, Family, KeyRange, Op, Snapshot};
use crate::{Error, Result};

/// A simulated disk in memory for tests: it fails on request, and a crash loses unsynced writes.
///
/// Deterministic: there are no other faults than the requested ones. Clones are handles of the same
/// disk.
#[derive(Clone)]
pub struct FaultEngine {
    disk: Arc<Mutex<Disk>>,
}

/// Operation at which a [`FaultEngine`] fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultPoint {
    /// Reads fail, including those of snapshots.
    Read,
    /// Writes fail and have no effect.
    Write,
    /// Writes fail, but the batch is in the log: it is not visible, and reappears after a crash
    /// that keeps it.
    WriteAfterLog,
    /// Flushes fail and have no effect.
    Flush,
    /// Syncs fail and make nothing durable.
    Sync,
    /// Syncs fail because the disk is full, and make nothing durable.
    SyncWithoutSpace,
}

/// How often a [`FaultPoint`] fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Failing {
    /// Never.
    #[default]
    Never,
    /// This number of times.
    Next(u32),
    /// Always.
    Always,
}

impl FaultEngine {
    /// Creates an empty disk with these families and without faults.
    #[must_use]
    pub fn new(families: impl IntoIterator<Item = Family>) -> Self {
        Self::holding(Tables::new(families))
    }

    /// Sets how often `point` fails from now on.
    pub fn fail(&self, point: FaultPoint, failing: Failing) {
        *self.disk.lock().faults.at(point) = failing;
    }

    /// Sets whether the disk is full. If it is, every write is [`Error::DiskFull`]; reads and syncs
    /// work.
    pub fn set_full(&self, full: bool) {
        self.disk.lock().faults.full = full;
    }

    /// Damages the value of `key`: reading it is [`Error::Corrupted`] until it is written again.
    pub fn damage(&self, family: &Family, key: impl Into<Bytes>) {
        let damaged = (family.clone(), key.into());
        Arc::make_mut(&mut self.disk.lock().damaged.0).insert(damaged);
    }

    /// Makes the engine stop, as after a failure to open a file. Writes and syncs fail until the
    /// disk is opened again after a [`crash`](Self::crash) or a [`kill`](Self::kill).
    pub fn give_up(&self) {
        self.disk.lock().gave_up = true;
    }

    /// Number of unsynced batches.
    #[must_use]
    pub fn unsynced(&self) -> usize {
        self.disk.lock().unsynced.len()
    }

    /// Number of unsynced batches that were flushed to the operating system.
    #[must_use]
    pub fn flushed(&self) -> usize {
        self.disk.lock().flushed
    }

    /// Number of gets, ranges and entries of ranges that were read since the disk was opened.
    #[must_use]
    pub fn reads(&self) -> u64 {
        self.disk.lock().reads
    }

    /// Number of successful syncs since the disk was opened.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.disk.lock().syncs
    }

    /// Number of ranges that were begun since the disk was opened.
    #[cfg(test)]
    pub(crate) fn seeks(&self) -> u64 {
        self.disk.lock().seeks
    }

    /// Power loss: unsynced writes are lost. Returns the disk afterwards, without faults. All older
    /// handles fail from now on.
    #[must_use]
    pub fn crash(&self) -> Self {
        self.crash_keeping(0)
    }

    /// End of the process: unflushed writes are lost.
    #[must_use]
    pub fn kill(&self) -> Self {
        self.crash_keeping(self.flushed())
    }

    /// Power loss that the first `kept` unsynced batches survive, as may happen with a log.
    #[must_use]
    pub fn crash_keeping(&self, kept: usize) -> Self {
        let found = self.image(kept);
        let mut old = self.disk.lock();
        old.unplugged = true;
        let mut new = found.disk.lock();
        new.damaged = old.damaged.clone();
        // A loss of synced writes is reported until a later write is synced.
        new.lost_synced = old.lost_synced && old.syncs == 0;
        drop(new);
        found
    }

    /// Power loss that also loses the writes of the last sync, as if the log were damaged. The
    /// engine notices it.
    #[must_use]
    pub fn crash_losing_synced(&self) -> Self {
        let mut old = self.disk.lock();
        old.unplugged = true;
        let found = Self::holding(old.durable_before.clone());
        found.disk.lock().lost_synced = old.syncs > 0 || old.lost_synced;
        found
    }

    /// Returns a copy of the disk as a crash would leave it now, with the first `kept` unsynced
    /// batches. This disk is not affected. Use it to simulate backups.
    #[must_use]
    pub fn image(&self, kept: usize) -> Self {
        let disk = self.disk.lock();
        let mut found = disk.durable.clone();
        for batch in disk.unsynced.iter().take(kept) {
            found.apply(batch.clone());
        }
        Self::holding(found)
    }

    fn holding(content: Tables) -> Self {
        Self {
            disk: Arc::new(Mutex::new(Disk {
                visible: content.clone(),
                durable_before: content.clone(),
                durable: content,
                unsynced: Vec::new(),
                flushed: 0,
                faults: Faults::default(),
                damaged: Damaged::default(),
                gave_up: false,
                unplugged: false,
                syncs: 0,
                seeks: 0,
                reads: 0,
                lost_synced: false,
            })),
        }
    }
}

struct Disk {
    /// Data that readers see.
    visible: Tables,
    /// Data that survives a crash.
    durable: Tables,
    /// What `durable` was before the last sync.
    durable_before: Tables,
    /// Unsynced batches, in order.
    unsynced: Vec<Batch>,
    /// Number of these that the operating system has.
    flushed: usize,
    faults: Faults,
    damaged: Damaged,
    gave_up: bool,
    /// Whether the disk has crashed, so that all its handles fail.
    unplugged: bool,
    syncs: u64,
    seeks: u64,
    reads: u64,
    /// Synced writes were missing when the disk was opened.
    lost_synced: bool,
}

impl Disk {
    fn seek(&mut self) -> Result<()> {
        self.seeks += 1;
        self.attempt(FaultPoint::Read)
    }

    /// Fails if a fault is due at `point`.
    fn attempt(&mut self, point: FaultPoint) -> Result<()> {
        self.reads += u64::from(point == FaultPoint::Read);
        if self.unplugged {
            return Err(failure("the disk was lost in a crash"));
        }
        if self.gave_up && point != FaultPoint::Read {
            return Err(failure(GAVE_UP));
        }
        let failing = self.faults.at(point);
        match failing {
            Failing::Never => return Ok(()),
            Failing::Next(0) => {
                *failing = Failing::Never;
                return Ok(());
            }
            Failing::Next(left) => *left -= 1,
            Failing::Always => {}
        }
        Err(failure(match point {
            FaultPoint::Read => "injected read failure",
            FaultPoint::Write => "injected write failure",
            FaultPoint::WriteAfterLog => "injected write failure after the log",
            FaultPoint::Flush => "injected flush failure",
            FaultPoint::Sync => "injected sync failure",
            FaultPoint::SyncWithoutSpace => "injected sync failure for lack of space",
        }))
    }
}

const GAVE_UP: &str = "injected failure that only a new opening ends";

/// Keys whose values are damaged.
#[derive(Clone, Default)]
struct Damaged(Arc<BTreeSet<(Family, Bytes)>>);

impl Damaged {
    fn check(&self, family: &Family, key: &[u8]) -> Result<()> {
        let is_damaged = |(of, damaged): &(Family, Bytes)| of == family && damaged == key;
        if !self.0.iter().any(is_damaged) {
            return Ok(());
        }
        Err(Error::Corrupted {
            engine: "fault",
            reason: format!("injected damage at {key:02x?}").into(),
        })
    }

    /// A new value is readable again.
    fn repair(&mut self, batch: &Batch) {
        if self.0.is_empty() {
            return;
        }
        let damaged = Arc::make_mut(&mut self.0);
        for op in batch.ops() {
            match op {
                Op::Put { family, key, .. } | Op::Delete { family, key } => {
                    damaged.remove(&(family.clone(), key.clone()));
                }
                Op::DeleteRange { family, start, end } => {
                    damaged.retain(|(of, key)| of != family || key < start || key >= end);
                }
            }
        }
    }
}

#[derive(Default)]
struct Faults {
    read: Failing,
    write: Failing,
    write_after_log: Failing,
    flush: Failing,
    sync: Failing,
    sync_without_space: Failing,
    full: bool,
}

impl Faults {
    fn at(&mut self, point: FaultPoint) -> &mut Failing {
        match point {
            FaultPoint::Read => &mut self.read,
            FaultPoint::Write => &mut self.write,
            FaultPoint::WriteAfterLog => &mut self.write_after_log,
            FaultPoint::Flush => &mut self.flush,
            FaultPoint::Sync => &mut self.sync,
            FaultPoint::SyncWithoutSpace => &mut self.sync_without_space,
        }
    }
}

fn no_space(reason: &'static str) -> Error {
    Error::DiskFull {
        engine: "fault",
        reason: reason.into(),
    }
}

fn failure(reason: &'static str) -> Error {
    Error::Engine {
        engine: "fault",
        reason: reason.into(),
    }
}

impl Engine for FaultEngine {
    fn name(&self) -> &'static str {
        "fault"
    }

    fn families(&self) -> Vec<Family> {
        self.disk.lock().visible.names()
    }

    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        let mut disk = self.disk.lock();
        disk.attempt(FaultPoint::Read)?;
        disk.damaged.check(family, key)?;
        disk.visible.get(family, key)
    }

    fn write(&self, batch: Batch) -> Result<()> {
        let mut disk = self.disk.lock();
        disk.visible.check(&batch)?;
        disk.attempt(FaultPoint::Write)?;
        if disk.faults.full {
            return Err(no_space("injected full disk"));
        }
        if let Err(error) = disk.attempt(FaultPoint::WriteAfterLog) {
            disk.unsynced.push(batch);
            return Err(error);
        }
        disk.unsynced.push(batch.clone());
        disk.damaged.repair(&batch);
        disk.visible.apply(batch);
        Ok(())
    }

    fn flush(&self) -> Result<()> {
        let mut disk = self.disk.lock();
        disk.attempt(FaultPoint::Flush)?;
        disk.flushed = disk.unsynced.len();
        Ok(())
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        let disk = self.disk.lock();
        Box::new(FaultSnapshot {
            engine: self,
            content: disk.visible.clone(),
            damaged: disk.damaged.clone(),
        })
    }

    fn sync(&self) -> Result<()> {
        let mut disk = self.disk.lock();
        disk.attempt(FaultPoint::Sync)?;
        disk.attempt(FaultPoint::SyncWithoutSpace)
            .map_err(|_| no_space("injected sync failure for lack of space"))?;
        disk.durable_before = disk.durable.clone();
        for batch in std::mem::take(&mut disk.unsynced) {
            disk.durable.apply(batch);
        }
        disk.flushed = 0;
        disk.syncs += 1;
        Ok(())
    }

    fn rewrite(&self) -> Result<()> {
        let mut disk = self.disk.lock();
        disk.attempt(FaultPoint::Sync)?;
        if disk.faults.full {
            return Err(no_space("injected full disk"));
        }
        disk.durable_before = disk.durable.clone();
        disk.durable = disk.visible.clone();
        disk.unsynced.clear();
        disk.flushed = 0;
        disk.syncs += 1;
        Ok(())
    }

    fn lost_synced_writes(&self) -> bool {
        self.disk.lock().lost_synced
    }

    fn failure(&self) -> Option<Error> {
        self.disk.lock().gave_up.then(|| failure(GAVE_UP))
    }
}

impl fmt::Debug for FaultEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let disk = self.disk.lock();
        f.debug_struct("FaultEngine")
            .field("unsynced", &disk.unsynced.len())
            .field("syncs", &disk.syncs)
            .field("seeks", &disk.seeks)
            .field("unplugged", &disk.unplugged)
            .finish_non_exhaustive()
    }
}

struct FaultSnapshot<'a> {
    engine: &'a FaultEngine,
    content: Tables,
    damaged: Damaged,
}

impl Snapshot for FaultSnapshot<'_> {
    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        self.engine.disk.lock().attempt(FaultPoint::Read)?;
        self.damaged.check(family, key)?;
        self.content.get(family, key)
    }

    fn range(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>> {
        self.engine.disk.lock().seek()?;
        Ok(self.checked(family, self.content.range(family, range)?))
    }

    fn range_reversed(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>> {
        self.engine.disk.lock().seek()?;
        Ok(self.checked(family, self.content.range_reversed(family, range)?))
    }
}

impl FaultSnapshot<'_> {
    fn checked<'a>(&'a self, family: &Family, entries: Entries<'a>) -> Entries<'a> {
        let family = family.clone();
        Box::new(entries.map(move |entry| {
            let (key, value) = entry?;
            self.engine.disk.lock().reads += 1;
            self.damaged.check(&family, &key)?;
            Ok((key, value))
        }))
    }
}
