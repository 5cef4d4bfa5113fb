//! Background workers: their pauses, their back-off and restart after a failure, their suspension
//! in quarantine, and what operators see of them.
//!
//! A worker is a loop that is handed its [`Worker`], and a *round* is one turn of that loop. It
//! calls [`Worker::rest`] after each round, and returns an error to be started again. A *problem*
//! is an entry in the list of faults that the node shows to operators. `process/tasks.rs` lists all
//! workers.
//!
//! In *quarantine*, a node serves no requests until other members have checked that its disk is not
//! outdated. A *tick* is a common moment, once a second, at which the timers of workers end.

mod status;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{Membership, Pace};
use dynamokv_handoff::Backoff;
use dynamokv_handoff::repair::Event;
use dynamokv_rpc::pb;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::status::{State, Status};
use crate::Error;
use crate::base::view::ViewPublisher;
use crate::local::blocking::{Blocking, Duty};
use crate::local::problems::redaction::redact;
use crate::local::problems::{Kind, Problems};
use crate::local::ticks;

/// The loop of a worker ends only by an error.
pub(crate) type Ended = Result<!, Error>;

/// Pauses after failed rounds. A critical worker always takes the shortest: the node waits for it.
const BACKOFF: Backoff = Backoff {
    min: Duration::from_secs(1),
    max: Duration::from_secs(10),
};
/// Failed rounds in a row from which a worker is a problem of the node.
const PROBLEM_FROM: u32 = 2;

/// Work that is overdue by this much is not paced: a worker must keep up with the clients.
const BEHIND: Duration = Duration::from_secs(20);
/// Shortest and longest pause after a paced step.
const PACE_MIN: Duration = Duration::from_millis(2);
const PACE_MAX: Duration = Duration::from_millis(250);
/// The work of a paced step, as the bytes of a copy that takes about as long.
const STEP_BYTES: usize = 64 << 10;

/// How a worker is run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules {
    /// Its state cannot be built again, so its end stops the node.
    pub(crate) is_critical: bool,
    /// It changes data as a member of the ring, and so is suspended in quarantine.
    pub(crate) is_member: bool,
    /// The kind of its blocking work; `None` if it never blocks. With one, it runs outside of the
    /// runtime's worker threads.
    pub(crate) duty: Option<Duty>,
}

/// Runs one loop, and keeps its status.
pub(crate) struct Worker {
    name: &'static str,
    rules: Rules,
    cluster: Arc<ViewPublisher>,
    problems: Arc<Problems>,
    status: Mutex<Status>,
}

impl Worker {
    pub(crate) fn new(
        name: &'static str,
        rules: Rules,
        cluster: Arc<ViewPublisher>,
        problems: Arc<Problems>,
    ) -> Self {
        Self {
            name,
            rules,
            cluster,
            problems,
            status: Mutex::default(),
        }
    }

    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// Runs the loop that `start` returns, and a new one after each error or panic. Returns the
    /// reason why the node must stop.
    pub(crate) async fn run(
        &self,
        blocking: &Blocking,
        mut start: impl FnMut() -> BoxFuture<'static, Ended>,
    ) -> Error {
        loop {
            let mut work = start();
            if self.rules.is_member {
                work = outside_quarantine(Arc::clone(&self.cluster), work).boxed();
            }
            let work = match self.rules.duty {
                Some(duty) => blocking.run_loop(duty, work).boxed(),
                None => work,
            };

            let failure = match AssertUnwindSafe(work).catch_unwind().await {
                Ok(Err(error)) if error.is_final() || self.rules.is_critical => return error,
                Err(_) if self.rules.is_critical => return self.ended(),
                Ok(Err(error)) => error.to_string(),
                Err(_) => "it has panicked; report what it has logged".to_owned(),
            };
            self.failed(failure);
            self.back_off().await;
            self.status.lock().restarts += 1;
        }
    }

    /// The error for a loop that has ended without one.
    pub(crate) fn ended(&self) -> Error {
        Error::PartEnded { part: self.name }
    }

    /// Ends a round, and waits for `pause`, or until the last [tick](ticks) within it.
    pub(crate) async fn rest(&self, pause: Duration) {
        let _idle = self.resting();
        ticks::sleep(pause).await;
    }

    /// Ends a round, and waits for `event`, but at most as long as [`rest`](Self::rest).
    pub(crate) async fn rest_until(&self, event: impl Future, pause: Duration) {
        let _idle = self.resting();
        let _ = timeout_at(ticks::due(pause), event).await;
    }

    /// Ends a round. The worker is idle until the result is dropped.
    pub(crate) fn resting(&self) -> Waiting<'_> {
        self.follow(Event::Resting);
        Waiting(self)
    }

    /// Waits within a round, to limit its rate.
    pub(crate) async fn pause(&self, pause: Duration) {
        let _idle = self.waiting(State::Idle);
        sleep(pause).await;
    }

    /// Pauses for as long as a step of work has taken since `began`, so that a burst of work leaves
    /// half of the time to requests. It pauses longer if `pace`, which watches the delay of
    /// requests, asks for that. `overdue` is how late the step was.
    pub(crate) async fn pace(&self, pace: &Pace, began: Instant, overdue: Duration) {
        if overdue < BEHIND {
            self.pause(began.elapsed().clamp(PACE_MIN, PACE_MAX)).await;
            pace.step(0, STEP_BYTES).await;
        } else {
            tokio::task::yield_now().await;
        }
    }

    /// Ends a round that could not do its work, and waits: longer after each such round, and only
    /// until the ring or the set of live nodes changes.
    pub(crate) async fn back_off(&self) {
        let in_a_row = {
            let mut status = self.status.lock();
            status.backoffs = status.backoffs.saturating_add(1);
            status.backoffs
        };
        self.count_round();
        let _waiting = self.waiting(State::Backoff);
        let mut changes = self.cluster.changes();
        let before = self.cluster.view();
        let is_same = || {
            let now = self.cluster.view();
            now.live == before.live && now.fence == before.fence
        };
        let changed = async {
            while is_same() {
                changes.changed().await;
            }
        };
        let pause = BACKOFF.after(if self.rules.is_critical { 1 } else { in_a_row });
        // The change may have removed the cause, so the pauses begin short again.
        if timeout(pause, changed).await.is_ok() {
            self.status.lock().backoffs = 0;
        }
    }

    /// Records a failure. The first one after a good round is logged, and those of several rounds
    /// in a row are a problem of the node.
    pub(crate) fn failed(&self, error: impl Display) {
        self.note(&error);
        let mut status = self.status.lock();
        let is_first = status.failure.is_none() && status.failed_rounds == 0;
        status.failure = Some(error.to_string());
        drop(status);
        if is_first {
            tracing::warn!(worker = self.name, %error, "worker failed");
        }
    }

    /// Records an error that is usual while other nodes are away, and has its own kind of problem.
    pub(crate) fn note(&self, error: impl Display) {
        tracing::debug!(worker = self.name, %error, "worker met an error");
        let error = self.cluster.with_names(&redact(&error.to_string()));
        self.status.lock().add_error(error);
    }

    /// Reports how much of a pass is done.
    pub(crate) fn progress(&self, done: usize, total: usize, unit: &'static str) {
        let mut status = self.status.lock();
        status.done = done as u64;
        status.total = Some(total as u64);
        status.unit = unit;
    }

    /// Adds to the work done since the start, for a worker without passes.
    pub(crate) fn did(&self, amount: u64, unit: &'static str) {
        let mut status = self.status.lock();
        status.done += amount;
        status.unit = unit;
    }

    /// Updates the status by an event. Tasks of repair report this way, since they take their
    /// pauses by themselves.
    pub(crate) fn follow(&self, event: Event<'_>) {
        match event {
            Event::Resting => {
                self.status.lock().backoffs = 0;
                self.count_round();
                self.status.lock().state = State::Idle;
            }
            Event::Paused => self.status.lock().state = State::Idle,
            Event::Resumed => self.status.lock().state = State::Running,
            Event::Did { amount, unit } => self.did(amount, unit),
            Event::Progress { done, total, unit } => self.progress(done, total, unit),
            Event::Retrying(error) => self.note(error),
            Event::Failed(error) => self.failed(error),
            _ => {}
        }
    }

    /// The status for operators.
    pub(crate) fn report(&self) -> pb::WorkerStatus {
        let is_suspended = self.rules.is_member && self.cluster.is_quarantined();
        self.status.lock().report(self.name, is_suspended)
    }

    /// Counts a finished round, and sets or clears the problem of this worker.
    fn count_round(&self) {
        let mut status = self.status.lock();
        let failure = status.failure.take();
        let before = status.failed_rounds;
        status.rounds += 1;
        status.failed_rounds = failure.as_ref().map_or(0, |_| before.saturating_add(1));
        drop(status);
        match failure {
            Some(reason) if before >= PROBLEM_FROM - 1 => {
                self.problems.set(Kind::Worker, self.name, reason);
            }
            None if before >= PROBLEM_FROM => self.problems.clear(Kind::Worker, self.name),
            _ => {}
        }
    }

    fn waiting(&self, state: State) -> Waiting<'_> {
        self.status.lock().state = state;
        Waiting(self)
    }
}

/// Polls `work` only while the node is not in quarantine. The work is suspended, not cancelled.
async fn outside_quarantine(cluster: Arc<ViewPublisher>, mut work: BoxFuture<'_, Ended>) -> Ended {
    loop {
        cluster.quarantine_ended().await;
        tokio::select! {
            biased;
            () = cluster.quarantine_began() => {}
            ended = &mut work => return ended,
        }
    }
}

/// A wait of a worker. It runs again when this is dropped.
pub(crate) struct Waiting<'a>(&'a Worker);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.status.lock().state = State::Running;
    }
}
