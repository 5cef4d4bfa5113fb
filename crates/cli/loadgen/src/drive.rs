//! Sends the load of a run to the store, in a closed or an open loop.
//!
//! A *closed loop* starts an action when another has finished, so a slow store gets less load. An
//! *open loop* starts actions at planned times, however slow the store is. An *action* is one
//! operation of the workload, such as a read or an update. A *lane* is the number of a task.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout_at};

use crate::Schedule;
use crate::keys::{Pattern, key};
use crate::mix::Action;
use crate::pace::Pacer;
use crate::plan::{Contexts, Plan};
use crate::record::{Done, Recorder, Times};
use crate::records::{ContextCache, Payload, Records};
use crate::rng::SeededRng;
use crate::target::{Failure, Target};

/// State that all tasks of a run share.
#[derive(Debug)]
pub(crate) struct Worker<T: Target> {
    pub(crate) plan: Plan,
    pub(crate) target: T,
    pub(crate) records: Arc<Records>,
    /// The last known causal context of each record.
    pub(crate) memory: Arc<ContextCache<T::Context>>,
    pub(crate) recorder: Recorder,
    pub(crate) payload: Payload,
    /// The next record of a sequential pattern.
    pub(crate) cursor: AtomicU64,
}

/// A selected action.
#[derive(Debug)]
struct Step {
    action: Action,
    index: u64,
    value: Bytes,
}

/// Keeps `in_flight` actions in progress until the end of the run.
pub(crate) async fn closed<T: Target>(worker: &Arc<Worker<T>>, in_flight: usize) {
    let start = Instant::now();
    let mut lanes = JoinSet::new();
    for lane in 0..in_flight {
        let worker = Arc::clone(worker);
        lanes.spawn(async move {
            // Each task has its own random stream, so its draws do not depend on other tasks.
            let mut rng = SeededRng::new(worker.plan.seed, lane as u64);
            loop {
                let due = start.elapsed();
                if due >= worker.plan.end() {
                    break;
                }
                let Some(step) = worker.draw(&mut rng) else {
                    break;
                };
                worker.run_step(lane, step, due, start).await;
            }
        });
    }
    while let Some(ended) = lanes.join_next().await {
        joined(ended);
    }
}

/// Starts actions when the pacer returns. Returns the number of actions that could not start within
/// [`DRAIN`] after the end.
pub(crate) async fn open<T: Target>(
    worker: &Arc<Worker<T>>,
    mut pacer: impl Pacer,
    schedule: Schedule,
    in_flight_max: usize,
) -> u64 {
    let start = pacer.origin();
    let end = worker.plan.end();
    let deadline = start + end + DRAIN;
    let permits = Arc::new(Semaphore::new(in_flight_max));
    let mut rng = SeededRng::new(worker.plan.seed, 0);
    let mut tasks = JoinSet::new();
    let mut started = 0_usize;
    let mut timed_out = false;
    while let Some(due) = pacer.next().await {
        let Ok(Ok(permit)) = timeout_at(deadline, Arc::clone(&permits).acquire_owned()).await
        else {
            timed_out = true;
            break;
        };
        let Some(step) = worker.draw(&mut rng) else {
            break;
        };
        let worker = Arc::clone(worker);
        let lane = started;
        tasks.spawn(async move {
            worker.run_step(lane, step, due, start).await;
            drop(permit);
        });
        started += 1;
        // Finished tasks are collected now, or the set would grow for the whole run.
        while let Some(ended) = tasks.try_join_next() {
            joined(ended);
        }
    }
    while let Some(ended) = tasks.join_next().await {
        joined(ended);
    }
    if !timed_out {
        // Without a timeout, no action was left waiting for a permit.
        return 0;
    }
    let offered = schedule.take_while(|at| *at < end).count();
    offered.saturating_sub(started) as u64
}

impl<T: Target> Worker<T> {
    /// Chooses the next action and its key. Returns `None` if there is no key left for it.
    fn draw(&self, rng: &mut SeededRng) -> Option<Step> {
        let action = self.plan.mix.draw(rng);
        let index = match (action, self.plan.pattern) {
            (Action::Insert, _) => self.records.next(),
            (_, Pattern::Sequential) => {
                let next = self.cursor.fetch_add(1, Ordering::Relaxed);
                Some(next).filter(|next| *next < self.records.count())?
            }
            (_, pattern) => pattern.draw(self.records.count(), rng)?,
        };
        let value = match action {
            Action::Read | Action::Delete => Bytes::new(),
            Action::Update | Action::Insert | Action::ReadModifyWrite => self.payload.draw(rng),
        };
        Some(Step {
            action,
            index,
            value,
        })
    }

    async fn run_step(&self, lane: usize, step: Step, due: Duration, start: Instant) {
        let inserted = (step.action == Action::Insert).then_some(step.index);
        let began = start.elapsed();
        let result = self.act(step).await;
        let ended = start.elapsed();
        if let Some(index) = inserted {
            self.records.inserted(index);
        }
        self.recorder
            .note(lane, Times { due, began, ended }, result);
    }

    /// Performs an action. It reads first, unless it already has a causal context to write with.
    async fn act(&self, step: Step) -> Result<Done, Failure> {
        let Step {
            action,
            index,
            value,
        } = step;
        let mut done = Done {
            action,
            found: true,
            values: 1,
            read_first: false,
        };
        let remembered = || self.memory.get(index);
        // `None` means that the key must be read first.
        let context = match (action, self.plan.contexts) {
            (Action::Insert, _) | (Action::Update, Contexts::Blind) => Some(T::Context::default()),
            (Action::Update | Action::Delete, Contexts::Remembered) => remembered(),
            // A delete needs the context of a read.
            (Action::Delete, Contexts::Blind | Contexts::Read)
            | (Action::Update, Contexts::Read) => None,
            (Action::Read | Action::ReadModifyWrite, _) => None,
        };
        let context = match context {
            Some(context) => context,
            None => {
                let seen = self.target.read(key(index)).await?;
                done.found = seen.values > 0;
                done.values = seen.values;
                done.read_first = matches!(action, Action::Update | Action::Delete);
                if action == Action::Read || (action == Action::Delete && !done.found) {
                    self.memory.store(index, seen.context);
                    return Ok(done);
                }
                seen.context
            }
        };
        let context = match action {
            Action::Delete => self.target.delete(key(index), context).await?,
            _ => self.target.write(key(index), value, context).await?,
        };
        self.memory.store(index, context);
        Ok(done)
    }
}

/// How late actions may start after the end, if the limit of concurrent ones has delayed them.
const DRAIN: Duration = Duration::from_secs(10);

/// Returns the result of a task, or continues its panic.
pub(crate) fn joined<R>(ended: Result<R, JoinError>) -> R {
    match ended {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(error) => std::panic::resume_unwind(Box::new(error.to_string())),
        },
    }
}
