//! The event loop of a batch: its operations are slots that share a view, a timer, and one list of
//! requests for each node.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use smallvec::SmallVec;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Shared;
use super::verdicts::{Outbox, Verdicts};
use crate::{DrainGuard, Hints, Membership, NodeId, ReplicaError, Transport, View};

/// The timers of tokio have this resolution.
const TICK_MIN: Duration = Duration::from_millis(1);

/// In a large cluster, a batch has many short lists.
const LIST_CAPACITY_MAX: usize = 32;

/// The answers of a node to a list of requests, each with its index in the list.
pub(super) type Answers<'a, A> = BoxStream<'a, (usize, Result<A, ReplicaError>)>;

/// A state machine of `dynamokv-quorum`, with what its actions need.
pub(super) trait Operation<S, M, T>: Sized + Send + 'static {
    /// What it asks of a node.
    type Request: Send;
    type Answer;
    /// What its caller gets.
    type Verdict: Send;
    /// Whether the times of its answers decide which nodes later ones ask.
    const IS_TIMED: bool;

    /// Sends a list of requests with their timeouts to a node, which may be this one.
    fn send<'a>(
        shared: &'a Shared<S, M, T>,
        view: &View,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (Self::Request, Duration)> + 'a,
    ) -> Answers<'a, Self::Answer>;

    /// Carries out the actions of the machine. Returns its verdict if that is among them.
    fn act(&mut self, slot: usize, turn: &mut Turn<'_, S, M, T, Self>) -> Option<Self::Verdict>;

    fn on_answer(
        &mut self,
        shared: &Shared<S, M, T>,
        node: NodeId,
        answer: Result<Self::Answer, ReplicaError>,
    );

    /// Reports that it is not finished after `slow_after`, or at the time that it has asked for.
    /// Returns whether it wants the next alarm after `slow_after` again, and not at its deadline.
    fn on_slow(&mut self, slow_after: Duration) -> bool;

    fn on_deadline(&mut self);

    /// It may move to a later time with the verdict.
    fn deadline(&self) -> Instant;

    fn is_finished(&self) -> bool;
}

/// Operations that were admitted together.
pub(super) struct Batch<S, M, T, O> {
    pub(super) view: Arc<View>,
    pub(super) began: Instant,
    pub(super) shared: Arc<Shared<S, M, T>>,
    /// `None` when the operation is finished.
    slots: Vec<Option<Slot<O>>>,
    /// One for each operation that has not answered its caller, except for a repeated one.
    permits: Option<OwnedSemaphorePermit>,
    /// The last field, since membership changes and a stop wait for its drop.
    guard: DrainGuard,
}

struct Slot<O> {
    operation: O,
    alarm: Instant,
    /// Whether it goes on after its verdict, and has a permit for that.
    is_background: bool,
}

impl<S, M, T, O> Batch<S, M, T, O>
where
    S: Hints,
    M: Membership,
    T: Transport<S::Key, S::Value>,
    O: Operation<S, M, T>,
{
    /// Begins a batch under the current view, with room for `count` operations.
    pub(super) fn begin(shared: &Arc<Shared<S, M, T>>, count: usize) -> Self {
        let (guard, view) = shared.begin();
        Self {
            view,
            began: Instant::now(),
            shared: Arc::clone(shared),
            slots: Vec::with_capacity(count),
            permits: None,
            guard,
        }
    }

    /// Adds an operation that was started. Its slot is the number of those before it.
    pub(super) fn push(&mut self, operation: O, permit: Option<OwnedSemaphorePermit>) {
        self.slots.push(Some(Slot {
            alarm: operation.deadline(),
            operation,
            is_background: false,
        }));
        merge(&mut self.permits, permit);
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Runs the operations. `own` has the answers of this node for these slots, if it was called
    /// already.
    pub(super) fn run(
        self,
        own: Option<(Slots, Answers<'static, O::Answer>)>,
    ) -> Verdicts<O::Verdict> {
        Verdicts::of(self.len(), |outbox| self.drive(own, outbox).boxed())
    }

    async fn drive(
        mut self,
        own: Option<(Slots, Answers<'static, O::Answer>)>,
        outbox: Outbox<O::Verdict>,
    ) {
        // The time that the store of this node has taken makes no other node slow.
        let slow = Instant::now() + self.shared.config.slow_after;
        let mut first = slow;
        let mut last = self.began;
        for slot in self.slots.iter_mut().flatten() {
            last = last.max(slot.operation.deadline());
            slot.alarm = slot.alarm.min(slow);
            first = first.min(slot.alarm);
        }
        let mut timer = pin!(sleep_until(first));
        let mut driver = Driver {
            unfinished: self.slots.len(),
            slow,
            turn: Turn {
                capacity: self.slots.len().min(LIST_CAPACITY_MAX),
                shared: &self.shared,
                view: &self.view,
                lists: SmallVec::new(),
                chores: None,
            },
            slots: &mut self.slots,
            outbox,
            foreground: Permits::of(self.permits.take()),
            background: Permits::of(None),
        };
        let mut calls = OpenCalls::new();
        calls.extend(own.map(|(slots, answers)| Call {
            node: self.view.me,
            asked: self.began,
            slots,
            answers,
        }));
        (0..driver.slots.len()).for_each(|slot| driver.act(slot));
        poll_fn(|context| {
            loop {
                driver.send(&mut calls);
                // Answers come before the timer, since a transport may fail a call at its deadline.
                calls.retain(|call| driver.receive(call, context));
                if !driver.turn.lists.is_empty() {
                    continue;
                }
                if driver.unfinished == 0 || timer.poll_unpin(context).is_pending() {
                    break;
                }
                let next = driver.ring(timer.deadline(), &calls);
                timer.as_mut().reset(next);
            }
            self.guard.count_as(driver.unfinished);
            driver.foreground.release();
            driver.background.release();
            if let Some(chores) = &mut driver.turn.chores {
                while let Poll::Ready(Some(())) = chores.poll_next_unpin(context) {}
            }
            match driver.unfinished {
                0 => Poll::Ready(()),
                _ => Poll::Pending,
            }
        })
        .await;
        // The store of this node may begin a merge only when that is polled.
        for call in calls.into_iter().filter(|call| call.node == self.view.me) {
            let stored = timeout_at(last, call.answers.count());
            driver.turn.add_chore(stored.map(drop));
        }
        if let Some(chores) = driver.turn.chores.take() {
            chores.count().await;
        }
    }
}

/// The slot of each request of a list.
pub(super) type Slots = SmallVec<[usize; 2]>;

/// A list of requests that waits for answers.
struct Call<'a, A> {
    node: NodeId,
    asked: Instant,
    slots: Slots,
    answers: Answers<'a, A>,
}

/// A put makes three calls: its own sync and two copies.
type OpenCalls<'a, A> = SmallVec<[Call<'a, A>; 3]>;

/// Requests for one node with their deadlines, which are not sent yet.
struct List<R> {
    node: NodeId,
    slots: Slots,
    requests: Vec<(R, Instant)>,
}

/// Collects what operations want done.
pub(super) struct Turn<'a, S, M, T, O: Operation<S, M, T>> {
    pub(super) shared: &'a Shared<S, M, T>,
    pub(super) view: &'a View,
    lists: SmallVec<[List<O::Request>; 2]>,
    /// Initial capacity of a list.
    capacity: usize,
    chores: Option<FuturesUnordered<BoxFuture<'a, ()>>>,
}

impl<'a, S, M, T, O: Operation<S, M, T>> Turn<'a, S, M, T, O> {
    /// Adds a request to the list for a node.
    pub(super) fn ask(&mut self, slot: usize, node: NodeId, request: O::Request, by: Instant) {
        let known = self.lists.iter().position(|list| list.node == node);
        let at = known.unwrap_or_else(|| {
            self.lists.push(List {
                node,
                slots: Slots::with_capacity(self.capacity),
                requests: Vec::with_capacity(self.capacity),
            });
            self.lists.len() - 1
        });
        self.lists[at].slots.push(slot);
        self.lists[at].requests.push((request, by));
    }

    /// Adds work whose result no operation needs. The batch waits for it, so it must end by itself.
    pub(super) fn add_chore(&mut self, chore: impl Future<Output = ()> + Send + 'a) {
        self.chores.get_or_insert_default().push(chore.boxed());
    }
}

struct Driver<'a, S, M, T, O: Operation<S, M, T>> {
    slots: &'a mut [Option<Slot<O>>],
    unfinished: usize,
    /// When the nodes that were asked first count as slow.
    slow: Instant,
    turn: Turn<'a, S, M, T, O>,
    outbox: Outbox<O::Verdict>,
    foreground: Permits,
    background: Permits,
}

impl<'a, S, M, T, O> Driver<'a, S, M, T, O>
where
    S: Hints,
    M: Membership,
    T: Transport<S::Key, S::Value>,
    O: Operation<S, M, T>,
{
    /// Carries out the actions of a slot, and empties it if its operation is finished.
    fn act(&mut self, at: usize) {
        let Some(slot) = &mut self.slots[at] else {
            return;
        };
        while let Some(verdict) = slot.operation.act(at, &mut self.turn) {
            self.outbox.push(verdict);
            self.foreground.ended += 1;
            if slot.operation.is_finished() {
                continue;
            }

            // The deadline of the caller no longer concerns the work that goes on.
            slot.alarm = slot.alarm.max(self.slow.min(slot.operation.deadline()));

            let permit = Arc::clone(&self.turn.shared.background).try_acquire_owned();
            slot.is_background = permit.is_ok();
            match permit {
                Ok(permit) => merge(&mut self.background.held, Some(permit)),
                Err(_) => slot.operation.on_deadline(),
            }
        }
        if slot.operation.is_finished() {
            self.background.ended += usize::from(slot.is_background);
            self.unfinished -= 1;
            self.slots[at] = None;
        }
    }

    /// Gives each node its list.
    fn send(&mut self, calls: &mut OpenCalls<'a, O::Answer>) {
        for list in self.turn.lists.drain(..) {
            let node = list.node;
            let slots = list.slots;
            let asked = Instant::now();
            let timed =
                move |(request, by): (_, Instant)| (request, by.saturating_duration_since(asked));
            let requests = list.requests.into_iter().map(timed);
            let answers = O::send(self.turn.shared, self.turn.view, node, requests);
            calls.push(Call {
                node,
                asked,
                slots,
                answers,
            });
        }
    }

    /// Passes the answers that have come to their slots. Returns whether more will come.
    fn receive(&mut self, call: &mut Call<'a, O::Answer>, context: &mut Context<'_>) -> bool {
        let shared = self.turn.shared;
        let node = call.node;
        let is_peer = node != self.turn.view.me;
        let mut is_noted = false;
        loop {
            let (index, answer) = match call.answers.poll_next_unpin(context) {
                Poll::Ready(Some(answer)) => answer,
                polled => return polled.is_pending(),
            };
            let Some(&at) = call.slots.get(index) else {
                continue;
            };
            let Some(slot) = &mut self.slots[at] else {
                continue;
            };
            // Of the successes that come together, one says all about the node.
            if is_peer && !(is_noted && answer.is_ok()) {
                shared.report_timed(node, &answer, call.asked, slot.operation.deadline());
                is_noted = answer.is_ok();
                if is_noted && O::IS_TIMED {
                    shared.latencies.note(node, call.asked.elapsed());
                }
            }
            slot.operation.on_answer(shared, node, answer);
            self.act(at);
        }
    }

    /// Tells the slots whose alarm has come. Returns the next alarm.
    fn ring(&mut self, now: Instant, calls: &OpenCalls<'a, O::Answer>) -> Instant {
        let slow_after = self.turn.shared.config.slow_after;
        let silent = calls.iter().map(|call| call.node);
        self.turn.shared.suspect(self.turn.view, silent.clone());
        for node in silent.filter(|_| O::IS_TIMED) {
            self.turn.shared.latencies.note(node, slow_after);
        }

        for at in 0..self.slots.len() {
            let Some(slot) = self.slots[at].as_mut().filter(|slot| slot.alarm <= now) else {
                continue;
            };
            let deadline = slot.operation.deadline();
            if now >= deadline {
                slot.operation.on_deadline();
            } else if slot.operation.on_slow(slow_after) {
                slot.alarm = deadline.min(now + slow_after.max(TICK_MIN));
            } else {
                slot.alarm = deadline;
            }
            self.act(at);
        }
        let alarms = self.slots.iter().flatten().map(|slot| slot.alarm);
        alarms.min().unwrap_or(now)
    }
}

/// Permits that are given back once a turn, since each release locks their semaphore.
struct Permits {
    held: Option<OwnedSemaphorePermit>,
    ended: usize,
}

impl Permits {
    fn of(held: Option<OwnedSemaphorePermit>) -> Self {
        Self { held, ended: 0 }
    }

    fn release(&mut self) {
        if let Some(held) = self.held.as_mut().filter(|_| self.ended > 0) {
            drop(held.split(self.ended.min(held.num_permits())));
        }
        self.ended = 0;
    }
}

fn merge(held: &mut Option<OwnedSemaphorePermit>, more: Option<OwnedSemaphorePermit>) {
    match (held.as_mut(), more) {
        (Some(held), Some(more)) => held.merge(more),
        (None, more) => *held = more,
        (Some(_), None) => {}
    }
}
