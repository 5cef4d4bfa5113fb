//! Answers the probes of nodes and clients. Each error is a text for people.

use std::time::Duration;

use dynamokv_storage::{Batch, Error, ObjectStore, WriteSeq};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::{probe_timeout, reach};
use crate::base::Base;
use crate::local::blocking::Duty;

/// The entry that each test of the disk writes.
pub(crate) const ENTRY: &str = "probe";

/// Time for which a test of the disk answers all probes, however many clients send them.
const DISK_TEST_LASTS: Duration = Duration::from_millis(500);

/// Time for which a disk counts as slow after a slow test. One that stalls passes some by luck.
const SLOW_DISK_LASTS: Duration = Duration::from_secs(2);

/// Tests what requests need of this node.
#[derive(Default)]
pub(crate) struct SelfTest {
    disk: Mutex<DiskTests>,
}

/// When tests of the disk have ended.
#[derive(Default)]
struct DiskTests {
    last: Option<Instant>,
    last_slow: Option<Instant>,
}

impl SelfTest {
    /// Answers [`Probe::Health`](dynamokv_api::Probe::Health).
    pub(crate) async fn health(&self, base: &Base) -> Result<(), String> {
        readiness(base)?;
        reach::check_links(base)?;

        if self.is_disk_slow(base).await {
            let limit_ms = probe_timeout(base).as_millis();
            return Err(format!("its disk takes over {limit_ms} ms for a write"));
        }
        Ok(())
    }

    async fn is_disk_slow(&self, base: &Base) -> bool {
        let mut tests = self.disk.lock().await;
        if tests.last.is_none_or(|at| at.elapsed() >= DISK_TEST_LASTS) {
            if is_write_slow(base).await {
                tests.last_slow = Some(Instant::now());
            }
            tests.last = Some(Instant::now());
        }
        tests
            .last_slow
            .is_some_and(|at| at.elapsed() < SLOW_DISK_LASTS)
    }
}

/// Returns whether a test write takes too long. Its failure does not count: a disk that is full or
/// fails delays no request, and has its own kinds of problems.
async fn is_write_slow(base: &Base) -> bool {
    let store = &base.store;
    // Work of a watchdog gets a turn even while all other blocking work hangs.
    let write = base.blocking.run_as(Duty::Watchdog, async {
        store.engine().check_free_space()?;
        let written = write_entry(store)?;

        // Writes of linearizable keys are synced in every durability mode.
        match base.keyspaces.has_linearizable() {
            true => store.wait_fsync(written).await,
            false => store.wait_durable(written).await,
        }
    });

    // No timeout interrupts a write that blocks, so the clock decides.
    let limit = probe_timeout(base);
    let began = Instant::now();
    let _ = timeout(limit, write).await;
    began.elapsed() >= limit
}

/// Answers [`Probe::Readiness`](dynamokv_api::Probe::Readiness) by the last health checks.
pub(crate) fn readiness(base: &Base) -> Result<(), String> {
    match base.problems.not_ready().first() {
        Some(problem) => Err(format!("it reports `{}`: {problem}", problem.kind.name())),
        None => Ok(()),
    }
}

/// Writes [`ENTRY`].
pub(crate) fn write_entry(store: &ObjectStore) -> Result<WriteSeq, Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, ENTRY, b"");
    store.write(batch)
}
