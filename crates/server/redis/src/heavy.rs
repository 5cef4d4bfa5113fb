//! Keeps work that grows with its input off the threads that serve other clients.
//!
//! Only running a program shows what it costs. So it first runs on the current thread, with a small
//! *allowance* of work and memory, in the time slice of its keyspace. Programs have no side
//! effects, so one that needs more runs again in a *lane*: one of a limited number of permits for
//! heavy jobs, which run beside those threads.
//!
//! A *program* is the Redis commands for one key, and *work* is estimated CPU time in nanoseconds.
//! A *time slice* is the share of those threads' CPU time that one keyspace may take.

use std::cell::Cell;
use std::time::{Duration, Instant};

use dynamokv_redis_core::{Allowance, Exceeded};
use dynamokv_serve::time_slices::TimeSlices;
use dynamokv_serve::{Lane, Lanes};
use rustix::time::{ClockId, clock_gettime};
use tokio::task::JoinSet;
use tokio::task::coop::consume_budget;

use crate::fault::Fault;
use crate::keyspace::Keyspace;

/// The work for one of the 128 units of tokio's budget, after which a task lets the others run. The
/// budget is shared by all programs of a task, such as those of one `MGET`.
const WORK_PER_UNIT: u64 = Allowance::LIGHT.work / 256;
/// The bytes that are copied for one unit of tokio's budget.
const BYTES_PER_UNIT: usize = 8 << 10;
/// The number of arguments or keys that are sorted or encoded in about the time of
/// [`Allowance::LIGHT`].
pub(crate) const LIGHT_ELEMENTS_MAX: usize = 10_000;
/// Up to this number of elements, a job runs at once and is not timed.
const FREE_ELEMENTS_MAX: usize = LIGHT_ELEMENTS_MAX / 20;
/// How long a reading of the CPU time is reused.
const CPU_TIME_RESOLUTION: Duration = Duration::from_micros(100);

/// About 4 µs, less than the rest of a request. Such work needs neither a time slice nor a yield.
pub const TRIVIAL: Allowance = {
    let mut allowance = Allowance::LIGHT;
    allowance.work = WORK_PER_UNIT;
    allowance
};

/// Why a program has not run.
pub const NO_LANE: &str =
    "the command has waited too long behind other heavy commands; send fewer at once";

/// Returns the allowance of a program that runs in a lane.
pub fn allowance() -> Allowance {
    let mut allowance = Allowance::FULL;
    allowance.memory_bytes = allowance
        .memory_bytes
        .min(Lanes::of_process().memory_bytes());
    allowance
}

/// Runs a program for a keyspace. `job` adds its work to its second argument. Returns `None` if the
/// program needs a lane, and has waited for `retry_timeout` in vain.
pub async fn run<R: Send + 'static>(
    slices: &TimeSlices,
    keyspace: &str,
    retry_timeout: Duration,
    job: impl Fn(Allowance, &mut u64) -> Result<R, Exceeded> + Send + 'static,
) -> Option<Result<R, Exceeded>> {
    consume_budget().await;
    slices.ready(keyspace).await;
    let mut work = 0;
    let light = slices.run(keyspace, || job(Allowance::LIGHT, &mut work));
    // The work counts against tokio's budget, so that a task with many programs yields.
    for _ in 0..work.min(Allowance::LIGHT.work) / WORK_PER_UNIT {
        consume_budget().await;
    }
    if let Ok(result) = light {
        return Some(Ok(result));
    }

    // A task of its own: the caller is not polled while its client does not read, and would keep a
    // lane that it has been given. Dropping the set ends the wait.
    let keyspace = keyspace.to_owned();
    let mut task = JoinSet::new();
    task.spawn(async move {
        let lane = enter(&keyspace, retry_timeout).await?;
        Some(lane.run(move || job(allowance(), &mut 0)).await)
    });
    task.join_next().await?.ok()?
}

/// Appends bytes, and lets other tasks run during a long copy.
pub(crate) async fn append(out: &mut Vec<u8>, bytes: &[u8]) {
    out.reserve(bytes.len());
    for part in bytes.chunks(BYTES_PER_UNIT) {
        out.extend_from_slice(part);
        consume_budget().await;
    }
}

async fn enter(keyspace: &str, retry_timeout: Duration) -> Option<Lane> {
    let entered = Lanes::of_process().enter(keyspace);
    tokio::time::timeout(retry_timeout, entered).await.ok()
}

impl Keyspace<'_> {
    /// Runs a job of the connection whose work grows with a known number of elements.
    pub(crate) async fn by_size<R>(
        &self,
        elements: usize,
        job: impl FnOnce() -> R,
    ) -> Result<R, Fault> {
        if elements <= FREE_ELEMENTS_MAX {
            return Ok(job());
        }
        if elements <= LIGHT_ELEMENTS_MAX {
            let slices = &self.front.slices;
            slices.ready(self.name).await;
            return Ok(slices.run(self.name, job));
        }

        // Any caller can select a keyspace, but only one with a role may use up its share of the
        // lanes. So a node checks the role first, and counts 0 commands against the quota.
        Box::pin(self.admit(0)).await?;
        Ok(Box::pin(self.lane()).await?.run_in_place(job))
    }

    /// Waits for a lane, but not for so long that the client may have given up.
    pub(crate) async fn lane(&self) -> Result<Lane, Fault> {
        let lane = enter(self.name, self.front.config.timeout * 2).await;
        lane.ok_or_else(|| Fault::not_applied(NO_LANE))
    }
}

/// Returns the CPU time of this thread, which a busy machine does not inflate.
pub fn cpu_time() -> Duration {
    thread_local!(static LAST: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) });

    // That clock takes a system call, and a script with a large heap asks every few instructions.
    let now = Instant::now();
    if let Some((_, time)) = LAST.get().filter(|(at, _)| now - *at < CPU_TIME_RESOLUTION) {
        return time;
    }

    let time = clock_gettime(ClockId::ThreadCPUTime);
    let time = time.try_into().unwrap_or_default();
    LAST.set(Some((now, time)));
    time
}
