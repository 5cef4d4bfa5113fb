//! An engine that breaks one promise.

use std::fs::File;
use std::ops::Bound::{Excluded, Included};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::task::Poll;
use std::thread::{self, ThreadId};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::engine::{Batch, Engine, Entries, Family, FaultEngine, KeyRange, Loss, Op, Snapshot};
use crate::testing::{Disk, FAMILIES};
use crate::{Error, Result};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Flaw {
    Sound,

    // Batches.
    AppliesPartOfARefusedBatch,
    IgnoresDeletesInAnUnknownFamily,
    AppliesDeletesLast,
    RefusesAnEmptyBatch,
    DeletesARangeInAllFamilies,
    DeletesTheEndOfARange,
    TakesAnEmptyValueForADelete,
    CutsLongKeys,
    ShowsHalfABatch,
    HidesWritesOfOtherThreads,

    // Reads.
    GetAcceptsAnUnknownFamily,
    TryGetAcceptsAnUnknownFamily,
    ReversedAcceptsAnUnknownFamily,
    ReturnsAnotherErrorForAnUnknownFamily,
    ListsFamiliesUnsorted,
    ListsNoFamilies,
    TryGetMissesWrites,
    FetchMissesWrites,
    SnapshotGetsNewValues,
    SnapshotListsNewValues,
    ComparesSignedBytes,
    IncludesAnExcludedStart,
    ReversedAscends,
    ReversedHasNoValues,

    // Crashes.
    FlushDoesNothing,
    SyncOnlyFlushes,
    DeniesThatItNeedsSyncs,
    LogsEachOperationAlone,
    RecoversBeyondAGap,
    NeverReportsALoss,
    AlwaysReportsALoss,
    ReportsALossOnce,
    ReportsALossForEver,

    // Files.
    HidesAMissingFile,
    IgnoresChecksums,
    RangesSkipDamage,
    KeepsFilesOpen,
    NeverCompacts,
}

use Flaw::*;

/// What outlives an engine.
#[derive(Default)]
pub(super) struct Remains {
    has_reported: AtomicBool,
    last_batch: Mutex<Batch>,
}

pub(super) struct Flawed {
    engine: Box<dyn Engine>,
    flaw: Flaw,
    remains: Arc<Remains>,
    opener: ThreadId,
    /// Hides from snapshots that a batch is written in parts.
    writing: Mutex<()>,
    is_half_written: AtomicBool,
    /// Whether a snapshot has half a batch. The writer waits for it, so that the race is certain.
    saw_half: AtomicBool,
    pub(super) directory: PathBuf,
    leaked: Mutex<Vec<File>>,
}

impl Flawed {
    pub(super) fn new(engine: impl Engine, flaw: Flaw, remains: &Arc<Remains>) -> Self {
        Self {
            engine: Box::new(engine),
            flaw,
            remains: Arc::clone(remains),
            opener: thread::current().id(),
            writing: Mutex::default(),
            is_half_written: AtomicBool::default(),
            saw_half: AtomicBool::default(),
            directory: PathBuf::new(),
            leaked: Mutex::default(),
        }
    }

    /// Adds to `batch` what the flaw makes of `op`.
    fn add(&self, batch: &mut Batch, op: Op) {
        match (self.flaw, op) {
            (IgnoresDeletesInAnUnknownFamily, Op::Delete { family, .. })
                if !FAMILIES.contains(&family) =>
            {
                batch
            }
            (DeletesARangeInAllFamilies, Op::DeleteRange { family, start, end })
                if FAMILIES.contains(&family) =>
            {
                FAMILIES.iter().fold(batch, |batch, family| {
                    batch.delete_range(family, start.clone(), end.clone())
                })
            }
            (DeletesTheEndOfARange, Op::DeleteRange { family, start, end }) => {
                batch.delete_range(&family, start, [&end[..], &[0]].concat())
            }
            (TakesAnEmptyValueForADelete, Op::Put { family, key, value }) if value.is_empty() => {
                batch.delete(&family, key)
            }
            (CutsLongKeys, Op::Put { family, key, value }) => {
                batch.put(&family, key.slice(..key.len().min(u16::MAX.into())), value)
            }
            (_, Op::Put { family, key, value }) => batch.put(&family, key, value),
            (_, Op::Delete { family, key }) => batch.delete(&family, key),
            (_, Op::DeleteRange { family, start, end }) => batch.delete_range(&family, start, end),
        };
    }

    fn write_ops(&self, ops: impl IntoIterator<Item = Op>) -> Result<()> {
        let mut batch = Batch::new();
        ops.into_iter().for_each(|op| self.add(&mut batch, op));
        self.engine.write(batch)
    }

    fn error(&self, reason: String) -> Error {
        Error::Engine {
            engine: self.name(),
            reason: reason.into(),
        }
    }
}

impl Engine for Flawed {
    fn name(&self) -> &'static str {
        "flawed"
    }

    fn families(&self) -> Vec<Family> {
        let mut families = self.engine.families();
        match self.flaw {
            ListsFamiliesUnsorted => families.reverse(),
            ListsNoFamilies => families.clear(),
            _ => {}
        }
        families
    }

    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        let is_of_a_checksum = |error: &Error| error.to_string().contains("has a damaged value");
        match (self.flaw, self.engine.get(family, key)) {
            (GetAcceptsAnUnknownFamily, Err(_)) => Ok(None),
            (ReturnsAnotherErrorForAnUnknownFamily, Err(error)) => {
                Err(self.error(error.to_string()))
            }
            (IgnoresChecksums, Err(error)) if is_of_a_checksum(&error) => Ok(Some("junk".into())),
            (HidesAMissingFile, Err(error)) if !is_of_a_checksum(&error) => Ok(None),
            (_, found) => found,
        }
    }

    fn try_get(&self, family: &Family, key: &[u8]) -> Poll<Result<Option<Bytes>>> {
        Poll::Ready(match (self.flaw, self.engine.get(family, key)) {
            (TryGetAcceptsAnUnknownFamily, Err(_)) | (TryGetMissesWrites, Ok(_)) => Ok(None),
            (_, found) => found,
        })
    }

    fn fetch(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        let found = self.engine.fetch(family, key)?;
        Ok(found.filter(|_| self.flaw != FetchMissesWrites))
    }

    fn write(&self, batch: Batch) -> Result<()> {
        self.remains.last_batch.lock().clone_from(&batch);
        let is_known = batch.ops().all(|op| FAMILIES.contains(op.family()));
        let is_of_another_thread = thread::current().id() != self.opener;
        let mut ops = batch.into_ops();
        let write_each = |ops: Vec<Op>| {
            let _writing = self.writing.lock();
            ops.into_iter().try_for_each(|op| self.write_ops([op]))
        };

        match self.flaw {
            AppliesPartOfARefusedBatch if !is_known => write_each(ops),
            LogsEachOperationAlone if is_known => write_each(ops),
            RefusesAnEmptyBatch if ops.is_empty() => Err(self.error("no operations".into())),
            HidesWritesOfOtherThreads if is_of_another_thread => Ok(()),
            ShowsHalfABatch if is_of_another_thread && !self.saw_half.load(SeqCst) => {
                let rest = ops.split_off(1);
                self.write_ops(ops)?;
                self.is_half_written.store(true, SeqCst);
                while !self.saw_half.load(SeqCst) {
                    thread::yield_now();
                }
                self.write_ops(rest)
            }
            AppliesDeletesLast => {
                ops.sort_by_key(|op| !matches!(op, Op::Put { .. }));
                self.write_ops(ops)
            }
            _ => self.write_ops(ops),
        }
    }

    fn flush(&self) -> Result<()> {
        match self.flaw {
            FlushDoesNothing => Ok(()),
            _ => self.engine.flush(),
        }
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        let _writing = self.writing.lock();
        let is_half = self.is_half_written.load(SeqCst);
        let view = self.engine.snapshot();
        self.saw_half.fetch_or(is_half, SeqCst);
        Box::new(FlawedSnapshot { of: self, view })
    }

    fn sync(&self) -> Result<()> {
        if self.flaw == KeepsFilesOpen {
            self.leaked
                .lock()
                .push(File::open(&self.directory).unwrap());
        }
        match self.flaw {
            SyncOnlyFlushes => self.engine.flush(),
            _ => self.engine.sync(),
        }
    }

    fn needs_sync(&self) -> bool {
        self.flaw != DeniesThatItNeedsSyncs
    }

    fn lost_synced_writes(&self) -> bool {
        let is_lost = self.engine.lost_synced_writes();
        let has_reported = self.remains.has_reported.fetch_or(is_lost, SeqCst);
        match self.flaw {
            NeverReportsALoss => false,
            AlwaysReportsALoss => true,
            ReportsALossOnce => is_lost && !has_reported,
            ReportsALossForEver => is_lost || has_reported,
            _ => is_lost,
        }
    }

    fn losses(&self) -> Vec<Loss> {
        self.engine.losses()
    }
}

struct FlawedSnapshot<'a> {
    of: &'a Flawed,
    view: Box<dyn Snapshot + 'a>,
}

impl Snapshot for FlawedSnapshot<'_> {
    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        match self.of.flaw {
            SnapshotGetsNewValues => self.of.engine.get(family, key),
            _ => self.view.get(family, key),
        }
    }

    fn range(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>> {
        let mut entries: Vec<_> = match (self.of.flaw, range) {
            (SnapshotListsNewValues, _) => {
                self.of.engine.snapshot().range(family, range)?.collect()
            }
            (IncludesAnExcludedStart, (Excluded(start), end)) => {
                self.view.range(family, (Included(start), end))?.collect()
            }
            _ => self.view.range(family, range)?.collect(),
        };

        match self.of.flaw {
            RangesSkipDamage => entries.retain(Result::is_ok),
            ComparesSignedBytes => entries.sort_by_key(|entry| {
                let (key, _) = entry.as_ref().unwrap();
                Vec::from_iter(key.iter().map(|byte| byte.cast_signed()))
            }),
            _ => {}
        }
        Ok(Box::new(entries.into_iter()))
    }

    fn range_reversed(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>> {
        match (self.of.flaw, self.view.range_reversed(family, range)) {
            (ReversedAcceptsAnUnknownFamily, Err(_)) => Ok(Box::new(std::iter::empty())),
            (ReversedAscends, _) => self.view.range(family, range),
            (ReversedHasNoValues, Ok(entries)) => {
                Ok(Box::new(entries.map(|entry| Ok((entry?.0, Bytes::new())))))
            }
            (_, entries) => entries,
        }
    }
}

pub(super) struct FlawedDisk {
    disk: FaultEngine,
    flaw: Flaw,
    remains: Arc<Remains>,
}

impl FlawedDisk {
    pub(super) fn new(flaw: Flaw) -> Self {
        Self {
            disk: FaultEngine::new(FAMILIES),
            flaw,
            remains: Arc::default(),
        }
    }
}

impl Disk for FlawedDisk {
    fn open(&mut self) -> Box<dyn Engine> {
        Box::new(Flawed::new(self.disk.clone(), self.flaw, &self.remains))
    }

    fn kill_and_open(&mut self, _: Box<dyn Engine>) -> Box<dyn Engine> {
        self.disk = self.disk.kill();
        self.open()
    }

    fn lose_power(&mut self) {
        let has_gap = self.disk.unsynced() > 2;
        self.disk = self.disk.crash_keeping(1);
        if self.flaw == RecoversBeyondAGap && has_gap {
            self.disk
                .write(self.remains.last_batch.lock().clone())
                .unwrap();
        }
    }

    fn lose_synced(&mut self) -> bool {
        self.disk = self.disk.crash_losing_synced();
        true
    }
}
