//! Queues the commands that wait for a linearizable key on this node. One *round* of Paxos decides
//! many of them, in order.
//!
//! The first command starts a task, which runs rounds until the queue is empty, so that no caller
//! that stalls or goes away holds up the others. A command stays in the queue through all attempts,
//! until it is answered or its caller leaves. Before phase 2 sends its effect, it is marked as
//! *proposed*: from then on another proposer may complete that round, even if this one fails.
//!
//! Only a write has a `slot`, in which the key keeps its *receipt*: the answer that its retries
//! get. The *near owner* is a replica in the caller's zone; see `forward`.
//!
//! Invariant: a write that was proposed can only fail as "unknown", and a write that has failed as
//! "not applied" is never proposed. Marking and leaving both happen under the lock of the queue.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{Answer, Error, PauseDetector, RunPeriod};
use dynamokv_redis::heavy;
use dynamokv_redis_core::Allowance;
use dynamokv_register::functions::{Call, Function, Put};
use dynamokv_register::{Command, Outcome, Register, Verdict, Watch};
use dynamokv_ring::NodeId;
use dynamokv_serve::Lanes;
use dynamokv_storage::ObjectKey;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};
use xxhash_rust::xxh3::xxh3_128;

use super::Registers;
use super::batch::{AppliedBatch, Queued, QueuedOutcome};
use super::proposer::{Promise, Proposer};

/// Callers wait this long beyond their deadline, so that a round that runs out of time can still
/// tell them which owners have failed.
const GRACE: Duration = Duration::from_millis(5);

/// The answer to a command whose round is decided.
pub(super) struct Decided {
    pub(super) outcome: Outcome,
    pub(super) answers: Vec<Answer>,
    pub(super) proposer: NodeId,
}

/// Why a command has come to this node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// No owner before it in the order of the key has taken the command, so it tries until the
    /// deadline.
    Ranked,
    /// It is in the caller's zone, and may [decline](Queue::decline) the command.
    Near,
}

#[derive(Default)]
pub(super) struct Queue {
    /// Keeps rounds and repairs of this node from outbidding each other, and has the promise that
    /// the last of them has left.
    pub(super) turn: tokio::sync::Mutex<Option<Promise>>,
    state: Mutex<QueueState>,
    /// Notified when a caller leaves without an answer.
    left: Notify,
}

#[derive(Default)]
struct QueueState {
    /// In the order of arrival. A command stays until it is answered.
    waiting: VecDeque<Waiter>,
    /// The number of the last command that has arrived.
    arrivals: u64,
    /// Whether a task runs rounds for this queue.
    is_served: bool,
    /// Since when this process has known the lease of the key.
    watch: Watch,
    /// How long the last round took.
    last_round_took: Duration,
}

struct Waiter {
    queued: Queued,
    role: Role,
    arrived: Instant,
    deadline: Instant,
    /// The period between pauses of the process in which the command arrived.
    period: RunPeriod,
    reply: oneshot::Sender<Result<Decided, Error>>,
}

impl Waiter {
    /// Returns the error for a command that is given up: "unknown" for a write that was proposed.
    fn failure(&self, cause: Error) -> Error {
        match self.queued.proposed.and(self.queued.command.slot) {
            Some(_) => Error::Interrupted,
            None => cause,
        }
    }

    fn fail(self, cause: Error) {
        let failure = self.failure(cause);
        // Its caller may have gone.
        let _ = self.reply.send(Err(failure));
    }
}

/// Queues a command, and waits until a round of this node has decided it.
///
/// # Errors
/// [`Error::Interrupted`] if it may be applied; after all others it is not.
pub(super) async fn submit(
    registers: &Arc<Registers>,
    key: &ObjectKey,
    command: Command,
    role: Role,
    deadline: Instant,
) -> Result<Decided, Error> {
    let queue = Queue::of(registers, key);
    let (reply, mut replied) = oneshot::channel();

    // Join the queue, and start its task if none runs.
    let number;
    let is_served = {
        let state = &mut *queue.state.lock();
        state.arrivals += 1;
        number = state.arrivals;
        state.waiting.push_back(Waiter {
            queued: Queued {
                number,
                command,
                proposed: None,
            },
            role,
            arrived: Instant::now(),
            deadline,
            period: registers.pauses.period(),
            reply,
        });
        std::mem::replace(&mut state.is_served, true)
    };
    let queue_guard = QueueGuard {
        queue: &queue,
        number,
    };
    if !is_served {
        tokio::spawn(serve(
            Arc::clone(registers),
            key.clone(),
            Arc::clone(&queue),
        ));
    }

    if let Ok(Ok(replied)) = timeout_at(deadline + GRACE, &mut replied).await {
        return replied;
    }

    // The time is over. A command that is no longer in the queue was answered just now.
    match queue_guard.leave() {
        Some(waiter) => Err(waiter.failure(Error::TooLate)),
        None => replied.try_recv().unwrap_or(Err(Error::Interrupted)),
    }
}

/// Takes a command out of its queue when the caller goes away.
struct QueueGuard<'a> {
    queue: &'a Queue,
    number: u64,
}

impl QueueGuard<'_> {
    fn leave(&self) -> Option<Waiter> {
        let waiter = self.queue.state.lock().remove(self.number)?;
        self.queue.left.notify_one();
        Some(waiter)
    }
}

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        self.leave();
    }
}

/// Runs rounds until nothing waits.
async fn serve(registers: Arc<Registers>, key: ObjectKey, queue: Arc<Queue>) {
    registers.prefetch_register(&key).await;
    while let Some(deadline) = queue.next_deadline() {
        let mut proposer = Proposer::new(&registers, &key, deadline);
        let began = Instant::now();
        let decided = tokio::select! {
            biased;
            () = queue.abandoned() => continue,
            decided = proposer.serve(&registers, &queue) => decided,
        };

        match decided {
            Ok(outcomes) => {
                queue.state.lock().last_round_took = began.elapsed();
                queue.answer(outcomes, &proposer.answers, registers.me);
            }
            Err(error) => {
                // Commands that have arrived since, with later deadlines, get another round.
                let mut state = queue.state.lock();
                state.fail(|waiter| waiter.deadline <= deadline, &error);
            }
        }
    }
}

impl Queue {
    pub(super) fn of(registers: &Registers, key: &ObjectKey) -> Arc<Self> {
        let new = || Ok::<_, !>(Arc::default());
        let Ok(queue) = registers
            .queues
            .get_or_insert_with(&key.with_encoded(xxh3_128), new);
        queue
    }

    /// Frees the queue of a key, unless it is in use.
    pub(super) fn forget(registers: &Registers, key: &ObjectKey) {
        let is_idle = |queue: &Arc<Self>| Arc::strong_count(queue) == 1;
        registers
            .queues
            .remove_if(&key.with_encoded(xxh3_128), is_idle);
    }

    /// Returns the number of the last command, if all that wait may turn out to change nothing:
    /// reads, and conditional writes whose refusal needs no receipt. A quorum read that begins now
    /// may answer only these; for later commands its value could be stale.
    pub(super) fn last_if_read_only(&self) -> Option<u64> {
        let state = self.state.lock();
        let may_change_nothing = |waiter: &Waiter| {
            let Queued {
                command, proposed, ..
            } = &waiter.queued;
            let may_be_refused = || !command.keeps_refusal() && command.call.if_version().is_some();
            command.slot.is_none() || proposed.is_none() && may_be_refused()
        };

        state
            .waiting
            .iter()
            .all(may_change_nothing)
            .then_some(state.arrivals)
    }

    /// Applies the commands up to the number `last` to what a read has found. Returns their
    /// outcomes if nothing changes.
    pub(super) fn dry_run(
        &self,
        registers: &Registers,
        key: &ObjectKey,
        found: Register,
        last: u64,
    ) -> Option<Vec<QueuedOutcome>> {
        let batch = self
            .state
            .lock()
            .apply(registers, key, found, 0, last)
            .ok()?;
        (!batch.is_changed).then_some(batch.outcomes)
    }

    /// Applies the first commands to what phase 1 has found, and marks them as proposed.
    pub(super) async fn propose(
        &self,
        registers: &Registers,
        key: &ObjectKey,
        found: Register,
        ballot: u64,
    ) -> Result<AppliedBatch, Error> {
        loop {
            // Usually the commands are cheap, and run under the lock.
            {
                let mut state = self.state.lock();
                let needed = state.last_round_took * 2;
                state.fail_late(&registers.pauses, needed);
                let batch = state.apply(registers, key, found.clone(), ballot, u64::MAX)?;
                if !batch.has_exceeded
                    && let Some(batch) = state.mark_proposed(batch, ballot)
                {
                    return Ok(batch);
                }
            }

            // A Redis program needs more time, so the batch runs again without the lock. If one of
            // its commands leaves meanwhile, the result is discarded.
            let batch = Box::pin(self.apply_in_lane(registers, key, found.clone(), ballot)).await?;
            let mut state = self.state.lock();
            state.fail_late(&registers.pauses, Duration::ZERO);
            if let Some(batch) = state.mark_proposed(batch, ballot) {
                return Ok(batch);
            }
        }
    }

    /// Applies copies of the first commands in a *lane*, which limits how much heavy work runs at
    /// once. The queue is not locked meanwhile, so callers come and go.
    async fn apply_in_lane(
        &self,
        registers: &Registers,
        key: &ObjectKey,
        found: Register,
        ballot: u64,
    ) -> Result<AppliedBatch, Error> {
        let lane = Lanes::of_process().enter(key.keyspace().as_str()).await;
        let apply = || {
            let state = self.state.lock();
            let commands: Vec<_> = state.waiting.iter().map(|it| it.queued.clone()).collect();
            let mut watch = state.watch;
            drop(state);

            let allowance = heavy::allowance();
            AppliedBatch::apply(
                registers,
                key,
                found,
                ballot,
                &mut watch,
                commands.iter(),
                allowance,
            )
        };

        // A stop of the node waits for this job, which holds the store.
        let _job = registers.blocking.begin_job();
        lane.run_in_place(apply)
    }

    /// Fails all commands whose effect depends on the present value. Returns whether any is left.
    pub(super) fn keep_replacing(&self, cause: &Error) -> bool {
        let replaces = |call: &Call| {
            call.name == Put::NAME
                && Put::decode(call.argument.clone()).is_ok_and(|put| !put.keeps_ttl)
        };
        let mut state = self.state.lock();
        state.fail(|waiter| !replaces(&waiter.queued.command.call), cause);
        !state.waiting.is_empty()
    }

    pub(super) fn has_commands(&self) -> bool {
        !self.state.lock().waiting.is_empty()
    }

    /// Returns whether a command waits that this node may decline.
    pub(super) fn may_decline(&self) -> bool {
        let state = self.state.lock();
        state.waiting.iter().any(|waiter| waiter.role == Role::Near)
    }

    /// Sends the commands for the near owner back, so that their callers try the next owner. A
    /// write that was proposed goes there as a retry.
    pub(super) fn decline(&self, me: NodeId) {
        let mut state = self.state.lock();
        let is_near = |waiter: &Waiter| waiter.role == Role::Near;
        let is_in_doubt = |waiter: &Waiter| is_near(waiter) && waiter.queued.proposed.is_some();
        state.fail(is_in_doubt, &Error::Interrupted);

        // The other commands get the verdict `Unsupported`, on which their callers try the next
        // owner. A failure would make them suspect the health of this node.
        let mut outcome = Outcome::default();
        outcome.set_verdict(Verdict::Unsupported);
        let declined = state.waiting.iter().filter(|waiter| is_near(waiter));
        let declined = declined.map(|waiter| QueuedOutcome {
            number: waiter.queued.number,
            outcome: outcome.clone(),
        });
        let declined = declined.collect();

        drop(state);
        self.answer(declined, &[], me);
    }

    /// Returns whether the first commands would leave a value with a ttl.
    pub(super) fn would_lease(
        &self,
        registers: &Registers,
        key: &ObjectKey,
        found: Register,
    ) -> bool {
        let batch = self.state.lock().apply(registers, key, found, 0, u64::MAX);
        batch.is_ok_and(|batch| batch.register.expires_ms.is_some())
    }

    /// Sends the outcomes to their callers, and takes those commands out of the queue.
    pub(super) fn answer(&self, outcomes: Vec<QueuedOutcome>, answers: &[Answer], me: NodeId) {
        let mut state = self.state.lock();
        for QueuedOutcome { number, outcome } in outcomes {
            let Some(waiter) = state.remove(number) else {
                continue;
            };
            let decided = Decided {
                outcome,
                answers: answers.to_vec(),
                proposer: me,
            };
            // Its caller may have gone.
            let _ = waiter.reply.send(Ok(decided));
        }
    }

    /// Returns the latest deadline in the queue. If that is empty, the task must end: the next
    /// command starts a new one.
    fn next_deadline(&self) -> Option<Instant> {
        let mut state = self.state.lock();
        let deadline = state.waiting.iter().map(|waiter| waiter.deadline).max();
        if deadline.is_none() {
            state.is_served = false;
            // The queue stays cached for its promise, so its buffer is freed.
            state.waiting = VecDeque::new();
        }
        deadline
    }

    /// Completes when all callers have gone.
    async fn abandoned(&self) {
        loop {
            self.left.notified().await;
            if self.state.lock().waiting.is_empty() {
                return;
            }
        }
    }
}

impl QueueState {
    /// Applies the commands up to the number `last`. Programs get only the small allowance of a
    /// thread that also serves other requests.
    fn apply(
        &mut self,
        registers: &Registers,
        key: &ObjectKey,
        found: Register,
        ballot: u64,
        last: u64,
    ) -> Result<AppliedBatch, Error> {
        let commands = self.waiting.iter().map(|waiter| &waiter.queued);
        let commands = commands.take_while(|queued| queued.number <= last);
        let watch = &mut self.watch;
        let light = Allowance::LIGHT;
        let apply = || AppliedBatch::apply(registers, key, found, ballot, watch, commands, light);
        registers.slices.run(key.keyspace().as_str(), apply)
    }

    /// Fails as "not applied" the commands that were not proposed yet, and are too late for it:
    ///
    /// - Writes from before a pause of the process, which their callers may have given up.
    /// - Commands with less than `needed` left, which would end as unknown during the round. They
    ///   must also have waited for half of their time, or one slow round would fail all later ones.
    fn fail_late(&mut self, pauses: &PauseDetector, needed: Duration) {
        let now = Instant::now();
        let period = Some(pauses.period()).filter(|period| pauses.is_current(*period));
        let is_late = |waiter: &Waiter| {
            let left = waiter.deadline.saturating_duration_since(now);
            let was_paused = waiter.queued.command.slot.is_some() && Some(waiter.period) != period;
            waiter.queued.proposed.is_none()
                && (was_paused || left <= needed.min(now - waiter.arrived))
        };
        self.fail(is_late, &Error::TooLate);
    }

    /// Marks the commands of a batch as proposed. Returns `None` if one has left the queue, since
    /// its caller may have been told that it is not applied.
    fn mark_proposed(&mut self, batch: AppliedBatch, ballot: u64) -> Option<AppliedBatch> {
        let waiting = self.waiting.iter().map(|waiter| &waiter.queued.number);
        let applied = batch.outcomes.iter().map(|it| &it.number);
        if waiting.take(applied.len()).ne(applied) {
            return None;
        }

        for (waiter, applied) in self.waiting.iter_mut().zip(&batch.outcomes) {
            if applied.outcome.verdict() == Verdict::Applied {
                waiter.queued.proposed.get_or_insert(ballot);
            }
        }
        Some(batch)
    }

    fn remove(&mut self, number: u64) -> Option<Waiter> {
        let at = self
            .waiting
            .binary_search_by_key(&number, |waiter| waiter.queued.number);
        self.waiting.remove(at.ok()?)
    }

    fn fail(&mut self, is_failed: impl Fn(&Waiter) -> bool, cause: &Error) {
        if self.waiting.iter().any(&is_failed) {
            let (failed, rest): (VecDeque<_>, _) = self.waiting.drain(..).partition(is_failed);
            self.waiting = rest;
            failed
                .into_iter()
                .for_each(|waiter| waiter.fail(cause.clone()));
        }
    }
}
