//! One attempt of a write, which the [driver](super::driver) runs as one operation of a batch.
//!
//! It carries out the actions of a [`PutOp`], and has two deadlines. At the caller's deadline it
//! reports its outcome. At the deadline for the copies, which may be later, it writes a hint on
//! this node for each owner that has neither a copy nor a fallback with one.
//!
//! An *owner* is a replica of the key. A *hedge* asks fallbacks in addition to nodes that are slow.
//! A *view* is this node's snapshot of the rings and the live members, and its *fence* the summary
//! of it that each request carries.

use std::time::Duration;

use dynamokv_quorum::{PutAction, PutOp, Wait, WritePlan};
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::{Instant, timeout_at};

use super::attempts::{Miss, note_refusal, try_catch_up};
use super::driver::{Answers, Effects, Operation};
use super::{Reply, Shared};
use crate::{Hints, LocalRole, Membership, NodeId, Options, ReplicaError, Transport, View, Write};

/// Greatest number of times that a write asks fallbacks in place of slow nodes. In a network
/// partition the first fallbacks may be silent too. Without a limit, a cluster that is merely slow
/// would copy each write to all its nodes.
const HEDGES_MAX: u8 = 3;

/// A write that was admitted.
#[derive(Clone)]
pub(super) struct AdmittedPut<K, V> {
    pub(super) index: usize,
    pub(super) key: K,
    pub(super) value: V,
    pub(super) options: Options,
    pub(super) deadline: Instant,
    /// Whether the caller gave the value, instead of applying it to this node's store. Such a
    /// caller may have no anti-entropy, so only a hint brings the value to a silent owner.
    pub(super) is_given: bool,
}

/// A write whose attempt has found no quorum. It is boxed, so that the usual outcome stays small.
pub(super) struct MissedPut<K, V> {
    pub(super) put: AdmittedPut<K, V>,
    pub(super) miss: Miss,
}

pub(super) struct WriteAttempt<K, V> {
    put: AdmittedPut<K, V>,
    op: PutOp,
    /// When missing copies become hints. After a short timeout that is later than the deadline of
    /// the caller, so that healthy replicas get no hints.
    copies_deadline: Instant,
    /// W.
    needed: usize,
    /// The role of this node's copy, if the store has yet to be asked for it.
    unstored: Option<LocalRole>,
    /// How often further fallbacks were asked in place of slow nodes.
    hedges: u8,
    /// How often `slow_after` has passed.
    ticks: u8,
    /// A peer that has refused because its view differs from that of this node.
    refused_by: Option<NodeId>,
}

impl<K, V> WriteAttempt<K, V> {
    /// `quorums` has W for each ring to which the write goes. Replicas have at least until
    /// `copies_deadline_min`.
    pub(super) fn new(
        put: AdmittedPut<K, V>,
        plan: WritePlan,
        quorums: &[usize],
        is_stored: bool,
        copies_deadline_min: Instant,
    ) -> Self {
        let unstored = (!is_stored && plan.has_own_copy()).then_some(plan.local);
        let needed = plan.quorum;

        Self {
            copies_deadline: put.deadline.max(copies_deadline_min),
            put,
            op: PutOp::new(plan).needing(quorums),
            needed,
            unstored,
            hedges: 0,
            ticks: 0,
            refused_by: None,
        }
    }

    pub(super) fn start(&mut self, membership: &impl Membership) {
        // A `local` write waits for the owners in this zone, but not for those that are avoided
        // because they have failed recently.
        if self.put.options.is_local() {
            self.op.expect_late(|owner| membership.is_avoided(owner));
        }
        self.op.start();
    }
}

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Operation<S, M, T>
    for WriteAttempt<S::Key, S::Value>
{
    type Request = Write<S::Key, S::Value>;
    type Answer = ();
    type Outcome = Result<(usize, Reply<()>), Box<MissedPut<S::Key, S::Value>>>;
    const WAIT: Wait = Wait::Write;

    fn send<'a>(
        shared: &'a Shared<S, M, T>,
        view: &View,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (Self::Request, Duration)> + 'a,
    ) -> Answers<'a, ()> {
        if to != view.me {
            return shared.transport.write_all(to, requests).boxed();
        }

        let copies = requests.map(|(write, _)| Ok(write));
        let results = shared.replica.keep_all(copies).map(stream::iter);
        results.flatten_stream().enumerate().boxed()
    }

    fn act(
        &mut self,
        slot: usize,
        effects: &mut Effects<'_, S, M, T, Self>,
    ) -> Option<Self::Outcome> {
        let put = &self.put;
        let me = effects.view.me;
        let fence = effects.view.fence;

        // The state machine has no action for this node's own copy, so one is made up here.
        let mut own = self.unstored.take().map(|role| PutAction::Send {
            to: me,
            hint_for: match role {
                LocalRole::Owner => None,
                LocalRole::HoldsFor(target) => Some(target),
            },
        });

        let mut outcome = None;
        while let Some(action) = own.take().or_else(|| self.op.poll_action()) {
            match action {
                PutAction::Send { to, hint_for } => {
                    let request = Write {
                        fence,
                        to: Some(to),
                        key: put.key.clone(),
                        value: put.value.clone(),
                        hint_for,
                    };
                    effects.ask(slot, to, request, self.copies_deadline);
                }
                PutAction::KeepHint { target } => {
                    let key = put.key.clone();
                    let value = put.value.clone();
                    let kept = effects.shared.replica.keep(Some(target), key, value);
                    effects.add_follow_up(timeout_at(self.copies_deadline, kept).map(
                        move |kept| {
                            if let Ok(Err(error)) = kept {
                                tracing::error!(%target, %error, "writing a hint failed");
                            }
                        },
                    ));
                }
                PutAction::Respond(written) if written.applied => {
                    let reply = Reply {
                        value: (),
                        answers: written.answers,
                        coordinator: me,
                    };
                    outcome = Some(Ok((put.index, reply)));
                }
                PutAction::Respond(written) => {
                    let miss = Miss {
                        needed: self.needed,
                        answers: written.answers,
                        refused_by: self.refused_by,
                        fence,
                    };
                    let put = put.clone();
                    outcome = Some(Err(Box::new(MissedPut { put, miss })));
                }
            }
        }

        outcome
    }

    fn on_answer(
        &mut self,
        shared: &Shared<S, M, T>,
        node: NodeId,
        answer: Result<(), ReplicaError>,
    ) {
        note_refusal(node, &answer, &mut self.refused_by);
        let answer = answer.map_err(|error| shared.reason(node, &error));
        self.op.on_reply(node, answer);
    }

    fn on_slow(&mut self, shared: &Shared<S, M, T>, view: &View) -> bool {
        let refused_by = self.refused_by.filter(|_| !self.op.responded());
        if refused_by.is_some_and(|peer| try_catch_up(&*shared.membership, peer, view)) {
            // A peer has refused the view, and gossip has brought a newer one. Reporting the missed
            // quorum now starts a retry under that view. This attempt goes on for its copies.
            self.op.on_client_timeout();
        }

        let is_answered = self.op.responded();
        self.ticks = self.ticks.saturating_add(1);
        let silent_for = shared.config.tick().saturating_mul(self.ticks.into());
        let deadline = (!is_answered).then_some(self.put.deadline);
        let has_time = |node| shared.is_merely_far(view, node, silent_for, deadline);

        // Once the caller has its answer, one hedge is enough: the rest can become hints.
        let hedges_max = if is_answered { 1 } else { HEDGES_MAX };
        if self.hedges < hedges_max {
            // An owner in another zone gets more time before a fallback replaces it. A hedge that
            // spares such an owner is not counted, since it may need all hedges later.
            let spares_any = self.op.on_slow_except(has_time);
            self.hedges += u8::from(!spares_any);
        } else if is_answered && self.put.is_given {
            // Write the hints now: a crash before the deadline would lose them, and nothing else
            // brings a given value to the silent owners.
            self.op.on_deadline();
        }

        // Ask for another alarm only if it has something to do.
        refused_by.is_some() || self.put.is_given || self.hedges < hedges_max
    }

    fn on_deadline(&mut self) {
        if self.op.responded() || self.put.deadline == self.copies_deadline {
            self.op.on_deadline();
        } else {
            self.op.on_client_timeout();
        }
    }

    fn deadline(&self) -> Instant {
        if self.op.responded() {
            self.copies_deadline
        } else {
            self.put.deadline
        }
    }

    fn is_finished(&self) -> bool {
        self.op.is_finished()
    }
}
