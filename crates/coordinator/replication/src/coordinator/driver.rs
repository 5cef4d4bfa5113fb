//! The event loop that runs a batch of reads, or of writes. Each operation has a *slot*, its place
//! in the batch. All share one timer and one *view*, the snapshot of the rings and the live
//! members. A *turn* of the loop has three steps:
//!
//! 1. Send each node one list with the requests that the operations have for it.
//! 2. Pass the answers that have come to their operations, which may make further requests.
//! 3. Tell the operations whose *alarm* is due that nodes are slow, or that their time is over.
//!    Before the first alarm, tell those that wait for a [quiet](super::quiet) node.
//!
//! An operation gives its caller its outcome as soon as its quorum is decided. It may then go on in
//! the background, for the remaining replicas: it exchanges its foreground permit for a background
//! permit, or ends as at its deadline if there is none. Permits limit how many operations of each
//! kind run on this node.
//!
//! Invariant: each operation gives exactly one outcome, by its deadline. The batch holds a
//! [`DrainGuard`] until all its work has ended, so a membership change waits for it.
//!
//! A node is *quiet* if it owes an answer, and has sent nothing for a few of its usual round trips.
//! To *suspect* a node is to report it as slow, so that its health is checked.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dynamokv_quorum::Wait;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use smallvec::SmallVec;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Shared;
use super::outcomes::{OutcomeSender, Outcomes};
use crate::{DrainGuard, Hints, Membership, NodeId, ReplicaError, Transport, View};

/// Greatest initial capacity of a list of requests. In a large cluster a batch has many short
/// lists, and room for the whole batch in each would be wasted.
const LIST_CAPACITY_MAX: usize = 32;

/// The answers of a node to a list of requests, each with its index in the list.
pub(super) type Answers<'a, A> = BoxStream<'a, (usize, Result<A, ReplicaError>)>;

/// A state machine of `dynamokv-quorum`, with what its actions need. `S`, `M` and `T` are the
/// store, the membership and the transport.
pub(super) trait Operation<S, M, T>: Sized + Send + 'static {
    /// What it asks of a node.
    type Request: Send;
    type Answer;
    /// What its caller gets.
    type Outcome: Send;
    /// The kind of its requests. Later reads choose their nodes by the latencies of reads.
    const WAIT: Wait;

    /// Sends a list of requests with their timeouts to a node, which may be this one.
    fn send<'a>(
        shared: &'a Shared<S, M, T>,
        view: &View,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (Self::Request, Duration)> + 'a,
    ) -> Answers<'a, Self::Answer>;

    /// Carries out the actions of the machine. Returns its outcome if that is among them.
    fn act(
        &mut self,
        slot: usize,
        effects: &mut Effects<'_, S, M, T, Self>,
    ) -> Option<Self::Outcome>;

    fn on_answer(
        &mut self,
        shared: &Shared<S, M, T>,
        node: NodeId,
        answer: Result<Self::Answer, ReplicaError>,
    );

    /// Reports that a node which it has asked is quiet.
    fn on_quiet(&mut self, _shared: &Shared<S, M, T>, _view: &View) {}

    /// Reports an alarm before the deadline. Returns whether the operation wants another alarm
    /// after `slow_after`; otherwise the next one is at its deadline.
    fn on_slow(&mut self, shared: &Shared<S, M, T>, view: &View) -> bool;

    fn on_deadline(&mut self);

    /// When the operation must end. After its outcome this may be later, for background work.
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
    /// A foreground permit for each operation without an outcome. A retry after a missed quorum
    /// runs without one: the outcome of the first attempt has released it.
    permits: Option<OwnedSemaphorePermit>,
    /// Dropped last, so that a stop that waits for it finds the stores released.
    guard: DrainGuard,
}

/// Requests that this node's store has begun before the batch runs: writes that wait for their
/// sync.
pub(super) struct OwnSync<A> {
    pub(super) slots: Slots,
    pub(super) answers: Answers<'static, A>,
}

struct Slot<O> {
    operation: O,
    /// When the operation is next told that it is slow, or that its time is over.
    alarm: Instant,
    /// Whether it goes on after its outcome, and has a permit for that.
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
        merge_permits(&mut self.permits, permit);
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns the outcomes of the operations, which run while that stream is polled.
    pub(super) fn run(self, own: Option<OwnSync<O::Answer>>) -> Outcomes<O::Outcome> {
        Outcomes::of(self.len(), |outcomes| self.drive(own, outcomes).boxed())
    }

    async fn drive(mut self, own: Option<OwnSync<O::Answer>>, outcomes: OutcomeSender<O::Outcome>) {
        // Set the first alarms. They count from now: the time that this node's store has taken
        // since the batch began must not make other nodes seem slow.
        let now = Instant::now();
        let slow_at = now + self.shared.config.slow_after;
        let mut alarm = slow_at;
        let mut last_deadline = self.began;
        for slot in self.slots.iter_mut().flatten() {
            last_deadline = last_deadline.max(slot.operation.deadline());
            slot.alarm = slot.alarm.min(slow_at);
            alarm = alarm.min(slot.alarm);
        }
        // The timer first fires for a check for quiet nodes, unless an alarm comes sooner.
        let first_check = self.shared.standing_timer.first_check(now);
        let mut timer = pin!(sleep_until(alarm.min(first_check)));

        let mut driver = Driver {
            unfinished: self.slots.len(),
            began: self.began,
            slow_at,
            effects: Effects {
                capacity: self.slots.len().min(LIST_CAPACITY_MAX),
                shared: &self.shared,
                view: &self.view,
                lists: SmallVec::new(),
                follow_ups: None,
            },
            slots: &mut self.slots,
            outcomes,
            foreground: Permits::of(self.permits.take()),
            background: Permits::of(None),
        };

        // Collect the first requests of all operations.
        let mut sent = SentLists::new();
        sent.extend(own.map(|OwnSync { slots, answers }| SentList {
            node: self.view.me,
            asked: self.began,
            slots,
            answers,
        }));
        (0..driver.slots.len()).for_each(|slot| driver.act(slot));

        poll_fn(|context| {
            // Take turns until nothing is left to send and no alarm is due.
            loop {
                driver.send(&mut sent);

                // Answers come before the timer: a transport may fail a call at its deadline, and
                // that failure would otherwise go unreported.
                sent.retain_mut(|list| driver.receive(list, context));
                if !driver.effects.lists.is_empty() {
                    continue;
                }

                if driver.unfinished == 0 || timer.poll_unpin(context).is_pending() {
                    break;
                }
                // A timer that was set before the alarm is a check for quiet nodes.
                let next = if timer.deadline() < alarm {
                    driver.check_silences(&sent).unwrap_or(alarm).min(alarm)
                } else {
                    alarm = driver.fire_alarms(alarm, &sent);
                    alarm
                };
                timer.as_mut().reset(next);
            }

            // Release what finished operations have held, and advance the follow-ups. `count_as`
            // only updates the reported number of operations; the guard stays held.
            self.guard.count_as(driver.unfinished);
            driver.foreground.release();
            driver.background.release();
            if let Some(follow_ups) = &mut driver.effects.follow_ups {
                while let Poll::Ready(Some(())) = follow_ups.poll_next_unpin(context) {}
            }

            match driver.unfinished {
                0 => Poll::Ready(()),
                _ => Poll::Pending,
            }
        })
        .await;

        // Finish the lists of this node, and the follow-ups. A store may begin a merge only when it
        // is polled, so dropping such a list could lose this node's copy.
        for list in sent.into_iter().filter(|list| list.node == self.view.me) {
            let stored = timeout_at(last_deadline, list.answers.count());
            driver.effects.add_follow_up(stored.map(drop));
        }
        if let Some(follow_ups) = driver.effects.follow_ups.take() {
            follow_ups.count().await;
        }
    }
}

/// The slot of each request of a list.
pub(super) type Slots = SmallVec<usize, 2>;

/// A list of requests that waits for answers.
struct SentList<'a, A> {
    node: NodeId,
    asked: Instant,
    slots: Slots,
    answers: Answers<'a, A>,
}

/// A put waits for three lists: its own sync and two copies.
type SentLists<'a, A> = SmallVec<SentList<'a, A>, 3>;

/// Requests for one node with their deadlines, which are not sent yet.
struct UnsentList<R> {
    node: NodeId,
    slots: Slots,
    requests: Vec<(R, Instant)>,
}

/// Collects the requests and follow-ups of the operations, for the driver to carry out.
pub(super) struct Effects<'a, S, M, T, O: Operation<S, M, T>> {
    pub(super) shared: &'a Shared<S, M, T>,
    pub(super) view: &'a View,
    lists: SmallVec<UnsentList<O::Request>, 2>,
    /// Initial capacity of a list.
    capacity: usize,
    follow_ups: Option<FuturesUnordered<BoxFuture<'a, ()>>>,
}

impl<'a, S, M, T, O: Operation<S, M, T>> Effects<'a, S, M, T, O> {
    /// Adds a request to the list for a node.
    pub(super) fn ask(&mut self, slot: usize, node: NodeId, request: O::Request, by: Instant) {
        let known = self.lists.iter().position(|list| list.node == node);
        let at = known.unwrap_or_else(|| {
            self.lists.push(UnsentList {
                node,
                slots: Slots::with_capacity(self.capacity),
                requests: Vec::with_capacity(self.capacity),
            });
            self.lists.len() - 1
        });
        self.lists[at].slots.push(slot);
        self.lists[at].requests.push((request, by));
    }

    /// Adds work whose result no operation needs, such as a read repair. The batch waits for it, so
    /// it needs a timeout of its own.
    pub(super) fn add_follow_up(&mut self, work: impl Future<Output = ()> + Send + 'a) {
        self.follow_ups.get_or_insert_default().push(work.boxed());
    }
}

/// The state of a running batch.
struct Driver<'a, S, M, T, O: Operation<S, M, T>> {
    slots: &'a mut [Option<Slot<O>>],
    unfinished: usize,
    began: Instant,
    /// When the nodes that were asked first count as slow.
    slow_at: Instant,
    effects: Effects<'a, S, M, T, O>,
    outcomes: OutcomeSender<O::Outcome>,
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
        while let Some(outcome) = slot.operation.act(at, &mut self.effects) {
            self.outcomes.push(outcome);
            self.foreground.ended += 1;
            if at == 0 {
                // Background work slows down when requests take longer. One sample of their latency
                // stands for the whole batch.
                self.effects
                    .shared
                    .replica
                    .delays()
                    .note(self.began.elapsed());
            }
            if slot.operation.is_finished() {
                continue;
            }

            // The operation goes on in the background. An alarm that was set for a short deadline
            // of the caller would now report healthy nodes as slow.
            slot.alarm = slot.alarm.max(self.slow_at.min(slot.operation.deadline()));

            let permit = Arc::clone(&self.effects.shared.background).try_acquire_owned();
            slot.is_background = permit.is_ok();
            match permit {
                Ok(permit) => merge_permits(&mut self.background.held, Some(permit)),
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
    fn send(&mut self, sent: &mut SentLists<'a, O::Answer>) {
        for list in self.effects.lists.drain(..) {
            let node = list.node;
            let slots = list.slots;
            let asked = Instant::now();
            let timed =
                move |(request, by): (_, Instant)| (request, by.saturating_duration_since(asked));
            let requests = list.requests.into_iter().map(timed);

            let answers = O::send(self.effects.shared, self.effects.view, node, requests);
            sent.push(SentList {
                node,
                asked,
                slots,
                answers,
            });
        }
    }

    /// Passes the answers that have come to their slots. Returns whether more will come.
    fn receive(&mut self, list: &mut SentList<'a, O::Answer>, context: &mut Context<'_>) -> bool {
        let shared = self.effects.shared;
        let node = list.node;
        let is_peer = node != self.effects.view.me;
        let mut has_reported_success = false;

        loop {
            let (index, answer) = match list.answers.poll_next_unpin(context) {
                Poll::Ready(Some(answer)) => answer,
                polled => return polled.is_pending(),
            };
            let Some(&at) = list.slots.get(index) else {
                continue;
            };
            let Some(slot) = &mut self.slots[at] else {
                continue;
            };

            // Tell the failure detector. Successes that arrive together are reported once, since
            // further reports would add nothing.
            if is_peer && !(has_reported_success && answer.is_ok()) {
                shared.report_timed(node, &answer, list.asked, slot.operation.deadline());
                shared.note_end(node, Some(O::WAIT), &answer, list.asked);
                has_reported_success = answer.is_ok();
                if has_reported_success && O::WAIT == Wait::Read {
                    shared.latencies.note(node, list.asked.elapsed());
                }
            }

            slot.operation.on_answer(shared, node, answer);
            self.act(at);
        }
    }

    /// Tells the operations that wait for quiet nodes. Returns when to check the other nodes again.
    fn check_silences(&mut self, sent: &SentLists<'a, O::Answer>) -> Option<Instant> {
        let Effects { shared, view, .. } = self.effects;
        let mut next: Option<Instant> = None;

        for list in sent.iter().filter(|list| list.node != view.me) {
            if let Some(at) = shared.check_silence(list.node, O::WAIT, list.asked) {
                next = Some(next.map_or(at, |next| next.min(at)));
                continue;
            }
            for &at in &list.slots {
                if let Some(slot) = &mut self.slots[at] {
                    slot.operation.on_quiet(shared, view);
                    self.act(at);
                }
            }
        }
        next
    }

    /// Suspects the nodes with open lists, and tells the operations whose alarm is due. Returns the
    /// time of the next alarm.
    fn fire_alarms(&mut self, now: Instant, sent: &SentLists<'a, O::Answer>) -> Instant {
        let slow_after = self.effects.shared.config.slow_after;
        let silent = sent.iter().map(|list| list.node);
        self.effects
            .shared
            .suspect(self.effects.view, silent.clone());
        // Silence counts as a slow answer, so that later reads prefer other nodes.
        for node in silent.filter(|_| O::WAIT == Wait::Read) {
            self.effects.shared.latencies.note(node, slow_after);
        }

        for at in 0..self.slots.len() {
            let Some(slot) = self.slots[at].as_mut().filter(|slot| slot.alarm <= now) else {
                continue;
            };

            let deadline = slot.operation.deadline();
            if now >= deadline {
                slot.operation.on_deadline();
            } else if slot
                .operation
                .on_slow(self.effects.shared, self.effects.view)
            {
                slot.alarm = deadline.min(now + self.effects.shared.config.tick());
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
    /// Number of permits to give back at the next release.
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

fn merge_permits(held: &mut Option<OwnedSemaphorePermit>, more: Option<OwnedSemaphorePermit>) {
    match (held.as_mut(), more) {
        (Some(held), Some(more)) => held.merge(more),
        (None, more) => *held = more,
        (Some(_), None) => {}
    }
}
