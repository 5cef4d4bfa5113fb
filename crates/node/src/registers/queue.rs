//! The commands that wait for a key on this node. One round serves all of them.
//!
//! A task of its own runs the rounds, so that no caller that stalls or goes away holds up the others.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{Answer, Error};
use dynamokv_register::functions::{Call, Function, Put};
use dynamokv_register::{Command, Outcome, Register, Round, Verdict, Watch};
use dynamokv_ring::NodeId;
use dynamokv_storage::ObjectKey;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};
use xxhash_rust::xxh3::xxh3_128;

use super::proposer::{Promise, Proposer};
use super::{Registers, programs};
use crate::transport::Transport;

/// A round that runs out of time gets so much more to tell its callers why.
const GRACE: Duration = Duration::from_millis(5);
/// After about so many nanoseconds of programs a round takes no more, so that other tasks can run.
const WORK_MAX: u64 = 5_000_000;

/// The answer to a command whose round is decided.
pub(super) struct Decided {
    pub(super) outcome: Outcome,
    pub(super) answers: Vec<Answer>,
    pub(super) proposer: NodeId,
}

#[derive(Default)]
pub(super) struct Queue {
    /// Keeps rounds and repairs of this node from interrupting each other.
    pub(super) turn: tokio::sync::Mutex<Option<Promise>>,
    state: Mutex<State>,
    left: Notify,
}

#[derive(Default)]
struct State {
    /// In the order of arrival. A command stays until it is answered.
    waiting: VecDeque<Waiter>,
    arrivals: u64,
    is_served: bool,
    watch: Watch,
    /// How long the last round took.
    pace: Duration,
}

struct Waiter {
    number: u64,
    command: Command,
    arrived: Instant,
    deadline: Instant,
    /// The first ballot at which it was sent in phase 2.
    proposed: Option<u64>,
    reply: oneshot::Sender<Result<Decided, Error>>,
}

impl Waiter {
    /// Returns the error for a command that is given up.
    fn failure(&self, cause: Error) -> Error {
        match self.proposed.and(self.command.slot) {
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

/// The commands of one attempt at a round, by their numbers.
pub(super) struct Batch {
    pub(super) outcomes: Vec<(u64, Outcome)>,
    pub(super) is_changed: bool,
    pub(super) register: Register,
}

/// Has a command decided by a round of this node.
///
/// # Errors
/// [`Error::Interrupted`] if it may be applied; after all others it is not.
pub(super) async fn submit<T: Transport>(
    registers: &Arc<Registers<T>>,
    key: &ObjectKey,
    command: Command,
    deadline: Instant,
) -> Result<Decided, Error> {
    let (queue, (reply, mut replied)) = (Queue::of(registers, key), oneshot::channel());
    let (number, is_served) = {
        let state = &mut *queue.state.lock();
        state.arrivals += 1;
        state.waiting.push_back(Waiter {
            number: state.arrivals,
            command,
            arrived: Instant::now(),
            deadline,
            proposed: None,
            reply,
        });
        (
            state.arrivals,
            std::mem::replace(&mut state.is_served, true),
        )
    };
    let place = Place(&queue, number);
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
    match place.leave() {
        Some(waiter) => Err(waiter.failure(Error::TooLate)),
        None => replied.try_recv().unwrap_or(Err(Error::Interrupted)),
    }
}

/// Takes a command out of its queue when the caller goes away.
struct Place<'a>(&'a Queue, u64);

impl Place<'_> {
    fn leave(&self) -> Option<Waiter> {
        let waiter = self.0.state.lock().remove(self.1)?;
        self.0.left.notify_one();
        Some(waiter)
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.leave();
    }
}

/// Runs rounds until nothing waits.
async fn serve<T: Transport>(registers: Arc<Registers<T>>, key: ObjectKey, queue: Arc<Queue>) {
    while let Some(deadline) = queue.next_deadline() {
        let (mut proposer, began) = (Proposer::new(&registers, &key, deadline), Instant::now());
        let decided = tokio::select! {
            biased;
            () = queue.abandoned() => continue,
            decided = proposer.serve(&queue) => decided,
        };
        match decided {
            Ok(outcomes) => {
                queue.state.lock().pace = began.elapsed();
                queue.answer(outcomes, &proposer.answers, registers.me);
            }
            Err(error) => {
                let mut state = queue.state.lock();
                state.fail(|waiter| waiter.deadline <= deadline, &error);
            }
        }
    }
}

impl Queue {
    pub(super) fn of<T>(registers: &Registers<T>, key: &ObjectKey) -> Arc<Self> {
        let new = || Ok::<_, Infallible>(Arc::default());
        let Ok(queue) = registers
            .queues
            .get_or_insert_with(&xxh3_128(&key.encode()), new);
        queue
    }

    /// Returns the number of the last command, if all that wait may turn out to change nothing.
    pub(super) fn last_of_lookers(&self) -> Option<u64> {
        let state = self.state.lock();
        let may_only_look = |Waiter {
                                 command, proposed, ..
                             }: &Waiter| {
            let may_be_refused = || !command.keeps_refusal() && command.call.if_version().is_some();
            command.slot.is_none() || proposed.is_none() && may_be_refused()
        };
        state
            .waiting
            .iter()
            .all(may_only_look)
            .then_some(state.arrivals)
    }

    /// Applies the commands up to the number `last` to what a read has found. Returns their
    /// outcomes if nothing changes.
    pub(super) fn look<T>(
        &self,
        (registers, key): (&Registers<T>, &ObjectKey),
        found: Register,
        last: u64,
    ) -> Option<Vec<(u64, Outcome)>> {
        let batch = self
            .state
            .lock()
            .apply((registers, key), found, 0, last)
            .ok()?;
        (!batch.is_changed).then_some(batch.outcomes)
    }

    /// Applies the first commands to what phase 1 has found. From now on they may be applied.
    pub(super) fn propose<T>(
        &self,
        (registers, key): (&Registers<T>, &ObjectKey),
        found: Register,
        ballot: u64,
    ) -> Result<Batch, Error> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        // A command whose time would run out during the round would end as unknown.
        let needed = state.pace * 2;
        let is_late = |waiter: &Waiter| {
            let left = waiter.deadline.saturating_duration_since(now);
            waiter.proposed.is_none() && left <= needed.min(now - waiter.arrived)
        };
        state.fail(is_late, &Error::TooLate);
        let batch = state.apply((registers, key), found, ballot, u64::MAX)?;
        for (waiter, (_, outcome)) in state.waiting.iter_mut().zip(&batch.outcomes) {
            if outcome.verdict() == Verdict::Applied {
                waiter.proposed.get_or_insert(ballot);
            }
        }
        Ok(batch)
    }

    /// Fails all commands whose effect depends on the present value. Returns whether any is left.
    pub(super) fn keep_replacing(&self, cause: &Error) -> bool {
        let replaces = |call: &Call| {
            call.name == Put::NAME
                && Put::decode(call.argument.clone()).is_ok_and(|put| !put.keeps_ttl)
        };
        let mut state = self.state.lock();
        state.fail(|waiter| !replaces(&waiter.command.call), cause);
        !state.waiting.is_empty()
    }

    pub(super) fn answer(&self, outcomes: Vec<(u64, Outcome)>, answers: &[Answer], me: NodeId) {
        let mut state = self.state.lock();
        for (number, outcome) in outcomes {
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

    /// Returns the last deadline of those that wait. If none does, the task must end.
    fn next_deadline(&self) -> Option<Instant> {
        let mut state = self.state.lock();
        let deadline = state.waiting.iter().map(|waiter| waiter.deadline).max();
        if deadline.is_none() {
            (state.is_served, state.waiting) = (false, VecDeque::new());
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

impl State {
    fn apply<T>(
        &mut self,
        (registers, key): (&Registers<T>, &ObjectKey),
        found: Register,
        ballot: u64,
        last: u64,
    ) -> Result<Batch, Error> {
        let (has_receipts, now) = (registers.has_receipts(), registers.now());
        let mut round = Round::new(found, ballot, has_receipts, now, &mut self.watch)
            .map_err(super::unreadable)?;
        let (mut outcomes, mut work) = (Vec::new(), 0);
        for waiter in self.waiting.iter().take(round.commands_max()) {
            if waiter.number > last || work > WORK_MAX {
                break;
            }
            let functions = &mut |call: &Call, found: &Register| match call.name == programs::NAME {
                true => programs::apply(registers, key, &now, (&call.argument, found), &mut work),
                false => call.apply(found),
            };
            let outcome = round.apply_with(&waiter.command, waiter.proposed, functions);
            outcomes.push((waiter.number, outcome));
        }
        Ok(Batch {
            outcomes,
            is_changed: round.is_changed(),
            register: round.finish(),
        })
    }

    fn remove(&mut self, number: u64) -> Option<Waiter> {
        let at = self
            .waiting
            .binary_search_by_key(&number, |waiter| waiter.number);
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
