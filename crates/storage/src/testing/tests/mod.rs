//! The suites fail an engine that breaks a promise, and name that promise.

mod flawed;
mod flaws;
mod own_buffer;

use std::path::Path;
use std::sync::Arc;

use super::directory_suite::check_directory;
use super::{FAMILIES, engine_suite};
use crate::engine::log::Upkeep;
use crate::engine::{Engine, LogEngine, LogOptions};
use flawed::Flaw::{self, *};
use flawed::{Flawed, FlawedDisk};
use flaws::assert_each_fails;

#[test]
fn the_wrapper_without_a_flaw_conforms() {
    engine_suite(|| FlawedDisk::new(Sound));
}

#[test]
fn the_engine_suite_fails_each_flaw() {
    let flaws = [
        (AppliesPartOfARefusedBatch, "a refused batch"),
        (IgnoresDeletesInAnUnknownFamily, "a refused batch"),
        (AppliesDeletesLast, "operations apply in order"),
        (RefusesAnEmptyBatch, "an empty batch is no error"),
        (DeletesARangeInAllFamilies, "families are independent"),
        (DeletesTheEndOfARange, "range deletes exclude their end"),
        (TakesAnEmptyValueForADelete, "an empty value is a value"),
        (CutsLongKeys, "entries of any size are kept"),
        (ShowsHalfABatch, "a snapshot has half a batch"),
        (HidesWritesOfOtherThreads, "a write is not visible"),
        (GetAcceptsAnUnknownFamily, "reads refuse"),
        (TryGetAcceptsAnUnknownFamily, "reads refuse"),
        (ReversedAcceptsAnUnknownFamily, "reads refuse"),
        (ReturnsAnotherErrorForAnUnknownFamily, "reads refuse"),
        (ListsFamiliesUnsorted, "families are listed in order"),
        (ListsNoFamilies, "families are listed in order"),
        (TryGetMissesWrites, "`try_get` differs"),
        (FetchMissesWrites, "`fetch` differs"),
        (SnapshotGetsNewValues, "snapshots do not change"),
        (SnapshotListsNewValues, "snapshots do not change"),
        (ComparesSignedBytes, "ranges are ordered and bounded"),
        (IncludesAnExcludedStart, "ranges are ordered and bounded"),
        (ReversedAscends, "ranges are ordered and bounded"),
        (ReversedHasNoValues, "ranges are ordered and bounded"),
        (FlushDoesNothing, "flushed writes survive the process"),
        (SyncOnlyFlushes, "synced writes survive a power loss"),
        (DeniesThatItNeedsSyncs, "synced writes survive a power loss"),
        (LogsEachOperationAlone, "leaves the synced batches"),
        (RecoversBeyondAGap, "leaves the synced batches"),
        (NeverReportsALoss, "are reported: damage"),
        (AlwaysReportsALoss, "are reported: a new disk"),
        (ReportsALossOnce, "are reported: nothing was synced since"),
        (ReportsALossForEver, "are reported: it was said"),
    ];
    assert_each_fails(&flaws, |flaw| engine_suite(|| FlawedDisk::new(flaw)));
}

#[test]
fn the_directory_suite_fails_each_flaw() {
    let flaws = [
        (FlushDoesNothing, "flushed writes survive the process"),
        (NeverReportsALoss, "opening 1 reports no loss"),
        (ReportsALossOnce, "opening 2 reports no loss"),
        (ReportsALossForEver, "it was reported"),
        (HidesAMissingFile, "a missing file is reported"),
        (IgnoresChecksums, "a flipped bit is reported"),
        (RangesSkipDamage, "a range omits"),
        #[cfg(target_os = "linux")]
        (KeepsFilesOpen, "descriptors are bounded"),
        (NeverCompacts, "deletes release disk space"),
    ];
    assert_each_fails(&flaws, check_log_in_a_directory);
}

fn check_log_in_a_directory(flaw: Flaw) {
    // Without the upkeep thread, each run has the same files, and none is ever compacted.
    let options = LogOptions {
        segment_bytes_max: 64 << 10,
        free_space_bytes_min: 0,
        upkeep: Upkeep::Manual,
        buffers_writes: true,
    };

    let remains = Arc::default();
    let open = |path: &Path| {
        let mut engine = Flawed::new(LogEngine::open(path, FAMILIES, &options)?, flaw, &remains);
        engine.directory = path.into();
        Ok(Box::new(engine) as Box<dyn Engine>)
    };

    // In memory, a sync takes no time.
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    check_directory(directory.unwrap().path(), &open, 1);
}
