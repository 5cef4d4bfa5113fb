//! The entry point of the load generator: a `Session` fills a store with records, and then runs
//! loads against it.
//!
//! As in YCSB, a *record* is a key with its value. An *action* is one operation of the workload.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;

use crate::cpu::{CpuUse, Meter, metered};
use crate::drive::{Worker, closed, joined, open};
use crate::keys::key;
use crate::pace::ThreadPacer;
use crate::plan::{Pace, Plan, ValueSize};
use crate::record::{Progress, Recorder};
use crate::records::{ContextCache, Payload, Records};
use crate::results::RunResult;
use crate::rng::{FILL_STREAMS, SCHEDULE_STREAM, SeededRng};
use crate::target::{Failure, Target};
use crate::{Error, Result, Schedule};

/// A store with its records and their last known contexts, which later runs reuse.
#[derive(Debug)]
pub struct Session<T: Target> {
    pub(crate) target: T,
    records: Arc<Records>,
    memory: Arc<ContextCache<T::Context>>,
    progress: Arc<Progress>,
}

impl<T: Target> Session<T> {
    /// Creates a session for a store that has the records 0..`records`, or will have them after
    /// [`fill`](Self::fill).
    pub fn new(target: T, records: u64) -> Self {
        Self {
            target,
            records: Arc::new(Records::new(records)),
            memory: Arc::new(ContextCache::new()),
            progress: Arc::default(),
        }
    }

    /// The progress of [`fill`](Self::fill).
    pub fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress)
    }

    /// Writes the missing records, `in_flight` at a time, and stores the contexts of all.
    ///
    /// # Errors
    /// [`Error::Load`] for the first record that failed after several attempts.
    pub async fn fill(&self, value: ValueSize, in_flight: usize, seed: u64) -> Result<()> {
        let next = Arc::new(AtomicU64::new(0));
        let payload = Payload::new(value, seed);
        let mut tasks = JoinSet::new();
        for lane in 0..in_flight.max(1) {
            let filler = Filler {
                target: self.target.clone(),
                memory: Arc::clone(&self.memory),
                progress: Arc::clone(&self.progress),
                next: Arc::clone(&next),
                records: self.records.count(),
                payload: payload.clone(),
                rng: SeededRng::new(seed, FILL_STREAMS + lane as u64),
            };
            tasks.spawn(filler.fill());
        }
        while let Some(ended) = tasks.join_next().await {
            joined(ended)?;
        }
        Ok(())
    }

    /// Prepares a run.
    ///
    /// # Errors
    /// [`Error::Plan`] names an invalid field.
    pub fn run(&self, plan: Plan) -> Result<Run<T>> {
        plan.validate()?;
        Ok(Run {
            meter: None,
            worker: Arc::new(Worker {
                recorder: Recorder::new(plan.warm_up, plan.duration),
                target: self.target.clone(),
                records: Arc::clone(&self.records),
                memory: Arc::clone(&self.memory),
                payload: Payload::new(plan.value, plan.seed),
                cursor: AtomicU64::new(0),
                plan,
            }),
        })
    }
}

/// A run that is ready to start.
#[derive(Debug)]
pub struct Run<T: Target> {
    pub(crate) worker: Arc<Worker<T>>,
    meter: Option<Arc<dyn Meter>>,
}

impl<T: Target> Run<T> {
    /// The progress of the run.
    pub fn progress(&self) -> Arc<Progress> {
        self.worker.recorder.progress()
    }

    /// Measures the CPU time of the measured part, for [`RunResult::cpu`].
    #[must_use]
    pub fn metered(mut self, meter: Arc<dyn Meter>) -> Self {
        self.meter = Some(meter);
        self
    }

    /// Executes the run: warm-up, measured part, and the end of the actions in progress. `name` is
    /// for the report.
    pub async fn drive(self, name: impl Into<String>) -> RunResult {
        let (unsent, cpu) = self.measured(self.load()).await;
        RunResult {
            cpu,
            ..self.result(name, unsent)
        }
    }

    /// Runs `load` with the CPU meter, if there is one.
    pub(crate) async fn measured<R>(&self, load: impl Future<Output = R>) -> (R, Option<CpuUse>) {
        let Some(meter) = &self.meter else {
            return (load.await, None);
        };
        metered(meter.as_ref(), &self.progress(), &self.worker.plan, load).await
    }

    /// Runs the loop of the plan. Returns the number of actions that could not start.
    async fn load(&self) -> u64 {
        let plan = &self.worker.plan;
        match plan.pace {
            Pace::Closed { in_flight } => {
                closed(&self.worker, in_flight).await;
                0
            }
            Pace::Open {
                rate,
                arrivals,
                in_flight_max,
            } => {
                let schedule =
                    Schedule::new(rate, arrivals, SeededRng::new(plan.seed, SCHEDULE_STREAM));
                let pacer = ThreadPacer::start(schedule.clone(), plan.warm_up + plan.duration);
                open(&self.worker, pacer, schedule, in_flight_max).await
            }
        }
    }

    pub(crate) fn result(&self, name: impl Into<String>, unsent: u64) -> RunResult {
        let (record, window) = self.worker.recorder.sum();
        RunResult::new(
            name.into(),
            self.worker.plan.clone(),
            &record,
            window,
            unsent,
        )
    }
}

/// Writes missing records.
struct Filler<T: Target> {
    target: T,
    memory: Arc<ContextCache<T::Context>>,
    progress: Arc<Progress>,
    next: Arc<AtomicU64>,
    records: u64,
    payload: Payload,
    rng: SeededRng,
}

impl<T: Target> Filler<T> {
    async fn fill(mut self) -> Result<()> {
        loop {
            let index = self.next.fetch_add(1, Ordering::Relaxed);
            if index >= self.records {
                return Ok(());
            }
            let mut attempt = 1;
            while let Err(failure) = self.fill_one(index).await {
                if attempt == FILL_ATTEMPTS {
                    let reason = format!("{}: {}", failure.kind, failure.message);
                    return Err(Error::Load { index, reason });
                }
                attempt += 1;
                tokio::time::sleep(FILL_PAUSE).await;
            }
            self.progress.count();
        }
    }

    async fn fill_one(&mut self, index: u64) -> Result<(), Failure> {
        // An existing record is kept, but later writes need its context.
        let seen = self.target.read(key(index)).await?;
        let context = match seen.values {
            0 => {
                let value = self.payload.draw(&mut self.rng);
                self.target.write(key(index), value, seen.context).await?
            }
            _ => seen.context,
        };
        self.memory.store(index, context);
        Ok(())
    }
}

const FILL_ATTEMPTS: u32 = 10;
const FILL_PAUSE: Duration = Duration::from_millis(200);
