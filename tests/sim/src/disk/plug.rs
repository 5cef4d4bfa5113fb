//! The storage engine of a running node, with its power supply and its background work.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dynamokv::storage::engine::{Entries, KeyRange};
use dynamokv::storage::{
    Batch, Claim, DiskSpace, Engine, Error, Family, FaultEngine, LogEngine, Loss, ObjectStore,
    Result, ScrubPage, Snapshot,
};
use dynamokv_storage::testing::SimDisk;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::dice::Dice;

/// The storage engine of a running node. It fails once the power is lost.
pub struct Plug {
    engine: Arc<dyn Engine>,
    /// The account of what the engine has written and synced; the memory engine is its own.
    content: FaultEngine,
    log: Option<Log>,
    written: Notify,
    outage: Mutex<Outage>,
    power_lost: Arc<Notify>,
}

/// The log engine and its files.
pub(super) struct Log {
    pub(super) engine: Arc<LogEngine>,
    pub(super) files: SimDisk,
    /// Whether the next sync of the background work fails.
    pub(super) fails_upkeep: AtomicBool,
    pub(super) dice: Mutex<Dice>,
}

/// A power loss of the memory engine.
#[derive(Clone, Copy)]
enum Outage {
    None,
    /// Comes after so many further writes, and keeps the interrupted one or not.
    After(u64, bool),
    Now,
}

impl Plug {
    /// Connects to `log` with its account `content`, or to `content` as the memory engine.
    pub(super) fn new(content: FaultEngine, log: Option<Log>) -> Self {
        let power_lost = Arc::<Notify>::default();
        let engine: Arc<dyn Engine> = match &log {
            Some(log) => {
                let lost = Arc::clone(&power_lost);
                log.files.on_outage(move || lost.notify_one());
                Arc::clone(&log.engine) as _
            }
            None => Arc::new(content.clone()),
        };
        Self {
            engine,
            content,
            log,
            written: Notify::new(),
            outage: Mutex::new(Outage::None),
            power_lost,
        }
    }

    /// Runs syncs and background work after each write until nothing is left, with a pause of
    /// `time` before each. Never completes.
    pub async fn keep_synced(&self, store: &ObjectStore, mut time: impl FnMut() -> Duration) {
        loop {
            self.written.notified().await;
            let mut has_work = false;
            while has_work || self.content.unsynced() > 0 {
                tokio::time::sleep(time()).await;
                store.run_pending_syncs();
                has_work = self.run_upkeep();
            }
        }
    }

    /// A refusal for lack of space wakes the background work, as it wakes the engine's own thread.
    fn compact_if_full(&self, error: &Error) {
        if self.log.is_some() && matches!(error, Error::DiskFull { .. }) {
            self.written.notify_one();
        }
    }

    /// Does a step of the background work, or skips it at random. Returns whether there is more.
    fn run_upkeep(&self) -> bool {
        let Some(log) = &self.log else {
            return false;
        };
        if log.dice.lock().chance(500) {
            return true;
        }
        if log.fails_upkeep.load(Ordering::Relaxed) {
            log.files.fail_next_sync();
        }
        let has_more = self.with_power(|_| log.engine.run_upkeep());
        self.set_failing_upkeep(log.files.spare_next_sync());
        // After a failure the work goes on with the next write.
        has_more.unwrap_or(false)
    }

    /// Sets whether the next sync of the background work fails.
    pub(super) fn set_failing_upkeep(&self, fails: bool) {
        if let Some(log) = &self.log {
            log.fails_upkeep.store(fails, Ordering::Relaxed);
        }
    }

    /// Cuts the power in the middle of a later call. `logged` says whether the memory engine keeps
    /// the batch of that call.
    pub(super) fn lose_power_after(&self, calls: u64, logged: bool) {
        match &self.log {
            Some(log) => log.files.cut_power_after(calls),
            None => *self.outage.lock() = Outage::After(calls, logged),
        }
    }

    /// Cancels a power loss that has not happened yet.
    pub(super) fn spare(&self) {
        let mut outage = self.outage.lock();
        if let Outage::After(..) = *outage {
            *outage = Outage::None;
        }
    }

    /// Completes when the power is lost.
    pub async fn power_lost(&self) {
        self.power_lost.notified().await;
    }

    fn has_power(&self) -> bool {
        match &self.log {
            Some(log) => !log.files.is_off(),
            None => !matches!(*self.outage.lock(), Outage::Now),
        }
    }

    fn with_power<R>(&self, work: impl FnOnce(&dyn Engine) -> Result<R>) -> Result<R> {
        if !self.has_power() {
            return Err(no_power());
        }
        let done = work(self.engine.as_ref());
        // No process lives to see what comes of a call during which the power is lost.
        if self.has_power() {
            done
        } else {
            Err(no_power())
        }
    }

    /// Repeats on the account of the log engine what that engine has done.
    fn account(&self, done: impl FnOnce(&FaultEngine) -> Result<()>) -> Result<()> {
        match &self.log {
            Some(_) => done(&self.content),
            None => Ok(()),
        }
    }
}

impl Engine for Plug {
    fn name(&self) -> &'static str {
        "sim"
    }

    fn families(&self) -> Vec<Family> {
        self.engine.families()
    }

    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        self.with_power(|engine| engine.get(family, key))
    }

    fn write(&self, batch: Batch) -> Result<()> {
        let mut outage = self.outage.lock();
        match *outage {
            Outage::None | Outage::Now => {}
            Outage::After(0, logged) => {
                if logged {
                    self.engine.write(batch)?;
                }
                *outage = Outage::Now;
                self.power_lost.notify_one();
                return Err(no_power());
            }
            Outage::After(left, logged) => *outage = Outage::After(left - 1, logged),
        }
        drop(outage);
        let done = batch.clone();
        let written = self.with_power(|engine| engine.write(batch));
        written.inspect_err(|error| self.compact_if_full(error))?;
        self.account(|content| content.write(done))?;
        self.written.notify_one();
        Ok(())
    }

    fn flush(&self) -> Result<()> {
        self.with_power(|engine| engine.flush())?;
        self.account(|content| content.flush())
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        Box::new(Powered {
            snapshot: self.engine.snapshot(),
            plug: self,
        })
    }

    fn sync(&self) -> Result<()> {
        self.with_power(|engine| engine.sync())?;
        self.account(|content| content.sync())
    }

    fn rewrite(&self) -> Result<()> {
        self.with_power(|engine| engine.rewrite())?;
        self.account(|content| content.rewrite())
    }

    fn check_free_space(&self) -> Result<()> {
        self.engine.check_free_space()
    }

    fn check_space_for(&self, claim: Claim) -> Result<()> {
        let room = self.engine.check_space_for(claim);
        room.inspect_err(|error| self.compact_if_full(error))
    }

    /// A disk without a limit reports nothing, which spares its node the checks.
    fn disk_space(&self) -> Option<DiskSpace> {
        let is_limited = |space: &DiskSpace| space.free_bytes < u64::MAX / 2;
        self.engine.disk_space().filter(is_limited)
    }

    fn losses(&self) -> Vec<Loss> {
        self.engine.losses()
    }

    fn scrub(&self, from: u64, limit_bytes: usize) -> Result<Option<ScrubPage>> {
        self.engine.scrub(from, limit_bytes)
    }

    fn compaction_failure(&self) -> Option<Error> {
        self.engine.compaction_failure()
    }

    fn hold_format(&self, is_held: bool) {
        self.engine.hold_format(is_held);
    }

    fn lost_synced_writes(&self) -> bool {
        self.engine.lost_synced_writes()
    }

    fn failure(&self) -> Option<Error> {
        self.engine.failure()
    }
}

/// A snapshot that cannot be read without power.
struct Powered<'a> {
    snapshot: Box<dyn Snapshot + 'a>,
    plug: &'a Plug,
}

impl Snapshot for Powered<'_> {
    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        self.plug.with_power(|_| self.snapshot.get(family, key))
    }

    fn range(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>> {
        let entries = self
            .plug
            .with_power(|_| self.snapshot.range(family, range))?;
        let powered = entries.map(|entry| self.plug.with_power(|_| entry));
        Ok(Box::new(powered))
    }

    fn range_reversed(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>> {
        let entries = self
            .plug
            .with_power(|_| self.snapshot.range_reversed(family, range))?;
        let powered = entries.map(|entry| self.plug.with_power(|_| entry));
        Ok(Box::new(powered))
    }
}

fn no_power() -> Error {
    Error::Engine {
        engine: "sim",
        reason: "the power went".into(),
    }
}
