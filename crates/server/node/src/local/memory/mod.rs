//! Keeps the process below its memory limit: warns, and then refuses new keys.
//!
//! An allocation that fails ends the process, and so does a control group that is full. A node on a
//! network of the caller, as in the simulator, has no [`MemoryLimit`].
//!
//! The *index* is the memory in which an engine other than RocksDB keeps all its keys. Memory is
//! measured every second, and whenever writes have used up their *allowance*, a hundredth of the
//! limit.

pub(crate) mod shares;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use dynamokv_serve::system::{Reading, System};
use dynamokv_storage::{Engine, Error, Growth, MemoryGate};
use parking_lot::Mutex;

use crate::local::problems::{Kind, Problems};
use crate::local::ticks;

/// How short memory is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    #[default]
    Enough,
    Low,
    /// New keys are refused.
    Full,
    /// Tombstones are refused too: they take memory until they are collected.
    Exhausted,
}

/// Percent of the limit from which on a level holds.
type Thresholds = &'static [(Level, u64)];

/// Thresholds for an engine that keeps its keys in memory. The rest of the limit is for requests,
/// caches that are not full yet, scans, and the next start.
const KEYS_IN_MEMORY: Thresholds = &[(Level::Low, 65), (Level::Full, 75), (Level::Exhausted, 90)];
/// The memory of RocksDB does not grow with its keys, so it may be most of the limit.
const KEYS_ON_DISK: Thresholds = &[(Level::Low, 85), (Level::Full, 95)];
/// Percent below its threshold at which a level ends.
const HYSTERESIS: u64 = 2;
/// Percent from which on freed memory does not count as free, since its reuse is not certain.
const BRINK: u64 = 96;
/// Upper bound of the *reserve*: the part of a limit on mapped memory, such as `RLIMIT_DATA`, that
/// keys must leave free. The reserve is as large as the index, and at most a quarter of the limit.
///
/// The allocator unmaps little, and one thread cannot use what another has freed. So even the clear
/// of a keyspace maps some 50 MiB more.
const MAPPED_RESERVE: u64 = 64 << 20;

const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// What a new key counts beside its bytes, in index and caches, until memory is measured.
const KEY_BYTES: usize = 2_048;

/// Measures the memory of the process, and admits writes by it.
pub(crate) struct MemoryLimit {
    system: System,
    engine: Arc<dyn Engine>,
    thresholds: Thresholds,
    /// Bytes that may be admitted before the next measurement.
    allowance: AtomicI64,
    state: Mutex<State>,
    peak: Mutex<Peak>,
}

#[derive(Clone, Copy, Default)]
struct State {
    level: Level,
    /// The reading of the limit that is closest to being reached.
    reading: Option<Reading>,
}

/// The moment at which the engine had the most memory, since memory is low.
#[derive(Default)]
struct Peak {
    engine_bytes: u64,
    used: u64,
    resident: u64,
}

impl MemoryLimit {
    /// Returns `None` if the setting `memory-limit-mib` turns all limits off.
    pub(crate) fn new(limit_mib: Option<usize>, engine: Arc<dyn Engine>) -> Option<Arc<Self>> {
        let setting = limit_mib.map(|mib| (mib as u64).saturating_mul(1 << 20));
        (setting != Some(0)).then(|| Arc::new(Self::on(System::new(setting), engine)))
    }

    fn on(system: System, engine: Arc<dyn Engine>) -> Self {
        Self {
            system,
            thresholds: match engine.name() {
                "rocksdb" => KEYS_ON_DISK,
                _ => KEYS_IN_MEMORY,
            },
            engine,
            allowance: AtomicI64::new(0),
            state: Mutex::default(),
            peak: Mutex::default(),
        }
    }

    /// The limit that was closest at the last measurement.
    pub(crate) fn reading(&self) -> Option<Reading> {
        self.state.lock().reading
    }

    /// Resident bytes of the process, without mapped files.
    pub(crate) fn resident_bytes(&self) -> Option<u64> {
        self.system.resident_bytes()
    }

    pub(crate) fn refuses_new_keys(&self) -> bool {
        self.state.lock().level >= Level::Full
    }

    /// Fits the memory budget of requests and replies to the present limits.
    pub(crate) fn fit_budget(&self, value_bytes_max: usize) {
        self.system
            .fit_budget(dynamokv_redis::reply_bounds(value_bytes_max));
    }

    /// Measures for as long as the node runs, fits the budget of requests and replies, and logs the
    /// problems.
    pub(crate) async fn watch(&self, problems: &Problems, value_bytes_max: usize) {
        loop {
            self.fit_budget(value_bytes_max);
            self.measure();
            self.report(problems);
            problems.log();
            ticks::sleep(MEASURE_EVERY).await;
        }
    }

    /// Sets or clears the problems `memory-low` and `memory-full` by the last measurement.
    pub(crate) fn report(&self, problems: &Problems) {
        let State { level, reading } = *self.state.lock();
        let problem = |holds: bool| reading.filter(|_| holds).map(|reading| ("", reading));
        problems.replace(Kind::MemoryLow, problem(level == Level::Low));
        problems.replace(Kind::MemoryFull, problem(level >= Level::Full));
    }

    fn measure(&self) {
        // No writer waits for another's measurement.
        let Some(mut peak) = self.peak.try_lock() else {
            return;
        };

        // Find the limit that is closest to being reached.
        let readings = self.system.read();
        let has_index = self.thresholds == KEYS_IN_MEMORY && !readings.is_empty();
        let statistics = has_index.then(|| self.engine.statistics().ok().flatten());
        let engine_bytes = statistics.flatten().map(|of| of.memory_bytes);
        let reserve = has_index.then(|| engine_bytes.unwrap_or(MAPPED_RESERVE));
        let percent = |reading| percent(reading, reserve.unwrap_or(0));
        let reading = readings.into_iter().max_by_key(|reading| percent(*reading));

        // Derive the level. Memory that the index has freed counts as available.
        let before = self.state.lock().level;
        let level_of = |reading| self.level(percent(reading), before);
        let level = reading.map_or(Level::Enough, |reading| {
            match (level_of(reading), engine_bytes) {
                (Level::Enough, _) => {
                    *peak = Peak::default();
                    Level::Enough
                }
                (_, Some(bytes)) if reading.percent() < BRINK => {
                    level_of(self.without_freed(reading, bytes, &mut peak))
                }
                (level, _) => level,
            }
        });

        *self.state.lock() = State { level, reading };
        let allowance = reading.map_or(UNLIMITED_ALLOWANCE, |reading| reading.limit / 100);
        self.allowance.store(allowance as i64, Ordering::Relaxed);
    }

    /// Returns the highest level that `percent` reaches. The level `before`, and those below it,
    /// hold down to `HYSTERESIS` under their thresholds.
    fn level(&self, percent: u64, before: Level) -> Level {
        let reached = self.thresholds.iter().rfind(|(level, threshold)| {
            percent + if *level <= before { HYSTERESIS } else { 0 } >= *threshold
        });
        reached.map_or(Level::Enough, |(level, _)| *level)
    }

    /// Takes off what the index has freed since its peak. The allocator mostly keeps those bytes,
    /// and uses them for the next keys.
    fn without_freed(&self, mut reading: Reading, engine_bytes: u64, peak: &mut Peak) -> Reading {
        let used = reading.used;
        // If the limit also counts mapped memory, growth is measured in resident bytes: mapped
        // pages that are not resident are free as well.
        let resident = reading.counts_reserved().then(|| self.resident_bytes());
        let resident = resident.flatten().unwrap_or(used);
        if engine_bytes >= peak.engine_bytes {
            *peak = Peak {
                engine_bytes,
                used,
                resident,
            };
        }
        let grown = resident.saturating_sub(peak.resident);
        let freed = peak.engine_bytes - engine_bytes;
        reading.used = used.min((peak.used + grown).saturating_sub(freed));
        reading
    }
}

/// Returns the percentage of the limit that is in use. A limit that counts mapped memory is first
/// lowered by the reserve; see `MAPPED_RESERVE`.
fn percent(mut reading: Reading, index_bytes: u64) -> u64 {
    if reading.counts_reserved() {
        reading.limit -= index_bytes.min(MAPPED_RESERVE).min(reading.limit / 4);
    }
    reading.percent()
}

/// Bytes of writes between two measurements while there is no limit. These only look for a new one.
const UNLIMITED_ALLOWANCE: u64 = 1 << 30;

impl MemoryGate for MemoryLimit {
    fn admit(&self, growth: Growth, key_bytes: usize) -> Result<(), Error> {
        // The key may be in the index twice, and in the cache.
        let bytes = (KEY_BYTES + 3 * key_bytes) as i64;
        if self.allowance.fetch_sub(bytes, Ordering::Relaxed) < bytes {
            self.measure();
        }
        let refused_from = match growth {
            Growth::NewKey => Level::Full,
            _ => Level::Exhausted,
        };
        let State { level, reading } = *self.state.lock();
        match reading.filter(|_| level >= refused_from) {
            None => Ok(()),
            Some(reading) => Err(Error::MemoryFull {
                reason: reading.to_string().into(),
            }),
        }
    }
}
