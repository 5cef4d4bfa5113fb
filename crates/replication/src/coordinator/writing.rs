//! One attempt of a write, as a slot of a batch.

use std::time::Duration;

use dynamokv_quorum::{PutAction, PutOp, WritePlan};
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::{Instant, timeout_at};

use super::attempts::{Miss, note_refusal};
use super::driver::{Answers, Operation, Turn};
use super::{Reply, Shared};
use crate::{Hints, LocalRole, Membership, NodeId, Options, ReplicaError, Transport, View, Write};

/// In a partition the first fallbacks may be silent too. Without a limit, a cluster that is merely
/// slow would copy each write to all its nodes.
const SLOW_ROUNDS_MAX: u8 = 3;

/// A write that was admitted.
#[derive(Clone)]
pub(super) struct Put<K, V> {
    pub(super) index: usize,
    pub(super) key: K,
    pub(super) value: V,
    pub(super) options: Options,
    pub(super) deadline: Instant,
    /// Whether the value was given, not applied here. Such a value has only its hints to reach a
    /// silent node.
    pub(super) is_given: bool,
}

/// Boxed, so that the usual verdict stays small.
pub(super) type Missed<K, V> = Box<(Put<K, V>, Miss)>;

pub(super) struct Writing<K, V> {
    put: Put<K, V>,
    op: PutOp,
    /// When missing copies become hints. After a short timeout that is later than the deadline of
    /// the caller, so that healthy replicas get no hints.
    copies_deadline: Instant,
    needed: usize,
    /// The role of this node's copy, until that is being stored.
    unstored: Option<LocalRole>,
    /// How often further fallbacks were asked in place of slow nodes.
    slow_rounds: u8,
    refused_by: Option<NodeId>,
}

impl<K, V> Writing<K, V> {
    /// `quorums` has W for each ring to which the write goes. Replicas have at least until
    /// `copies_deadline_min`.
    pub(super) fn start(
        put: Put<K, V>,
        plan: WritePlan,
        quorums: &[usize],
        is_stored: bool,
        copies_deadline_min: Instant,
    ) -> Self {
        let unstored = (!is_stored && plan.has_own_copy()).then_some(plan.local);
        let needed = plan.quorum;
        let mut op = PutOp::new(plan).needing(quorums);
        op.start();
        Self {
            copies_deadline: put.deadline.max(copies_deadline_min),
            put,
            op,
            needed,
            unstored,
            slow_rounds: 0,
            refused_by: None,
        }
    }
}

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Operation<S, M, T>
    for Writing<S::Key, S::Value>
{
    type Request = Write<S::Key, S::Value>;
    type Answer = ();
    type Verdict = Result<(usize, Reply<()>), Missed<S::Key, S::Value>>;
    const IS_TIMED: bool = false;

    fn send<'a>(
        shared: &'a Shared<S, M, T>,
        view: &View,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (Self::Request, Duration)> + 'a,
    ) -> Answers<'a, ()> {
        if to != view.me {
            return shared.transport.write_all(to, requests).boxed();
        }
        let copies = requests.map(|(write, _)| Ok((write.hint_for, write.key, write.value)));
        let results = shared.replica.keep_all(copies).map(stream::iter);
        results.flatten_stream().enumerate().boxed()
    }

    fn act(&mut self, slot: usize, turn: &mut Turn<'_, S, M, T, Self>) -> Option<Self::Verdict> {
        let put = &self.put;
        let me = turn.view.me;
        let fence = turn.view.fence;
        let mut own = self.unstored.take().map(|role| PutAction::Send {
            to: me,
            hint_for: match role {
                LocalRole::Owner => None,
                LocalRole::HoldsFor(target) => Some(target),
            },
        });
        let mut verdict = None;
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
                    turn.ask(slot, to, request, self.copies_deadline);
                }
                PutAction::KeepMarker { target } => {
                    let key = put.key.clone();
                    let value = put.value.clone();
                    let kept = turn.shared.replica.keep(Some(target), key, value);
                    turn.add_chore(timeout_at(self.copies_deadline, kept).map(move |kept| {
                        if let Ok(Err(error)) = kept {
                            tracing::error!(%target, %error, "writing a hint failed");
                        }
                    }));
                }
                PutAction::Respond(written) if written.applied => {
                    let reply = Reply {
                        value: (),
                        answers: written.answers,
                        coordinator: me,
                    };
                    verdict = Some(Ok((put.index, reply)));
                }
                PutAction::Respond(written) => {
                    let miss = Miss {
                        needed: self.needed,
                        answers: written.answers,
                        refused_by: self.refused_by,
                        fence,
                    };
                    verdict = Some(Err(Box::new((put.clone(), miss))));
                }
            }
        }
        verdict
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

    /// A crash loses the hints that are not written yet, so they do not wait for the deadline where
    /// nothing else would make up for them.
    fn on_slow(&mut self, _: Duration) -> bool {
        let is_answered = self.op.responded();
        let rounds_max = if is_answered { 1 } else { SLOW_ROUNDS_MAX };
        if self.slow_rounds < rounds_max {
            self.slow_rounds += 1;
            self.op.on_slow();
        } else if is_answered && self.put.is_given {
            self.op.on_deadline();
        }
        self.put.is_given || self.slow_rounds < rounds_max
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
