//! A quorum write as a pure state machine: events in, actions out.
//!
//! Each owner of the key has a *slot*; during a membership change, these are the owners of both
//! rings. One durable copy fills a slot: the owner's own, or that of a stand-in, which holds it as
//! a hint. A stand-in's copy counts towards W only in a sloppy quorum (Dynamo, section 4.6).
//!
//! 1. The write goes to every live owner, and to a stand-in for each owner that is down.
//! 2. A slot whose node fails or is slow gets the next stand-in.
//! 3. The client is answered once W slots of each ring count, or that has become impossible, or its
//!    time is over. Nothing is undone, so a write that has failed may still have copies.
//! 4. The write goes on for the empty slots. If a slot runs out of nodes or time, this node keeps a
//!    hint for its owner (a *marker*), which does not count.
//!
//! Invariant: no node counts twice towards W. A slot counts once, however many copies it has, and a
//! node is asked for one slot only.

use std::collections::VecDeque;

use dynamokv_ring::NodeId;
#[cfg(feature = "planted-bugs")]
use dynamokv_storage::planted::{self, Bug};
use smallvec::SmallVec;

use crate::plan::needed;
use crate::{Answer, AnswerKind, Fallbacks, LocalRole, QuorumMode, WritePlan};

/// An action that the caller must carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PutAction {
    /// Send the delta. With `hint_for`, the receiver holds it for that replica.
    Send {
        /// The receiver.
        to: NodeId,
        /// The replica that the receiver stands in for; `None` if it is an owner.
        hint_for: Option<NodeId>,
    },
    /// No node is left to hold the copy for `target`: store the value on this node, with a hint. It
    /// does not count towards W.
    KeepMarker {
        /// The replica that lacks the write.
        target: NodeId,
    },
    /// Answer the client.
    Respond(PutVerdict),
}

/// Outcome at the time of the answer to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutVerdict {
    /// Whether W durable copies exist in every set.
    pub applied: bool,
    /// The answers of the nodes so far.
    pub answers: Vec<Answer>,
}

/// The state of the request to one node.
#[derive(Debug, Clone, PartialEq, Eq)]
enum CopyState {
    Pending,
    Copied,
    Failed(String),
}

/// The copy that one owner should have.
#[derive(Debug, Clone)]
struct Slot {
    owner: NodeId,
    /// The state of each node that was asked for this copy: the owner, its stand-ins, or both.
    asked: SmallVec<[(NodeId, CopyState); 1]>,
    /// Whether this node keeps a hint for the owner, as a last resort.
    marker_kept: bool,
}

impl Slot {
    fn pending(&self) -> bool {
        self.asked
            .iter()
            .any(|(_, state)| *state == CopyState::Pending)
    }

    fn copied(&self) -> bool {
        self.asked
            .iter()
            .any(|(_, state)| *state == CopyState::Copied)
    }

    #[cfg(feature = "planted-bugs")]
    fn asks(&self, node: NodeId) -> bool {
        self.asked.iter().any(|(asked, _)| *asked == node)
    }

    fn counts(&self, mode: QuorumMode) -> bool {
        self.asked
            .iter()
            .any(|(node, state)| *state == CopyState::Copied && may_count(mode, *node, self.owner))
    }

    fn may_still_count(&self, mode: QuorumMode) -> bool {
        self.counts(mode)
            || self.asked.iter().any(|(node, state)| {
                *state == CopyState::Pending && may_count(mode, *node, self.owner)
            })
    }
}

/// Number of owners that need no heap allocation.
const INLINE_CAPACITY: usize = 3;

fn may_count(mode: QuorumMode, node: NodeId, owner: NodeId) -> bool {
    mode == QuorumMode::Sloppy || node == owner
}

/// One write, from the local apply, which issues the write's id (its *dot*), to the last slot.
///
/// Call [`start`](Self::start), then report every reply. After each call, carry out the actions of
/// [`poll_action`](Self::poll_action) until there is none. O(N) for each event.
#[derive(Debug, Clone)]
pub struct PutOp {
    me: NodeId,
    /// Whether this node is itself a stand-in, and for which owner.
    local: LocalRole,
    mode: QuorumMode,
    /// The number of copies that each of `sets` needs.
    needed: [usize; 2],
    slots: SmallVec<[Slot; INLINE_CAPACITY]>,
    /// Indices into `slots`, one list for each owner set.
    sets: SmallVec<[SmallVec<[usize; INLINE_CAPACITY]>; 1]>,
    live: std::sync::Arc<std::collections::BTreeSet<NodeId>>,
    stand_ins: Fallbacks,
    /// Number of stand-ins that were asked.
    stand_ins_used: usize,
    responded: bool,
    /// Whether the deadline has passed.
    ended: bool,
    actions: VecDeque<PutAction>,
}

impl PutOp {
    /// Creates a write for `plan`. It was applied here, but may not be durable yet.
    pub fn new(plan: WritePlan) -> Self {
        // An owner in both rings has one slot, which counts in both sets.
        let mut slots: SmallVec<[Slot; INLINE_CAPACITY]> = SmallVec::new();
        let mut place_of = |owner: NodeId| {
            let known = slots.iter().position(|slot| slot.owner == owner);
            known.unwrap_or_else(|| {
                slots.push(Slot {
                    owner,
                    asked: SmallVec::new(),
                    marker_kept: false,
                });
                slots.len() - 1
            })
        };
        let places = |set: &Vec<NodeId>| set.iter().map(|owner| place_of(*owner)).collect();
        let sets = plan.sets.iter().map(places).collect();

        Self {
            me: plan.me,
            local: plan.local,
            mode: plan.mode,
            needed: [plan.quorum; 2],
            slots,
            sets,
            live: plan.live,
            stand_ins: plan.fallbacks,
            stand_ins_used: 0,
            responded: false,
            ended: false,
            actions: VecDeque::new(),
        }
    }

    /// Sets a W for each ring, since a membership change may alter N. `quorums` is the list that
    /// was passed to [`WritePlan::of`]. Must be called before [`start`](Self::start).
    #[must_use]
    pub fn needing(mut self, quorums: &[usize]) -> Self {
        self.needed = needed(quorums, self.sets.len());
        self
    }

    /// Asks every live owner, and a stand-in for each one that counts as down.
    pub fn start(&mut self) {
        let mut of_down_owners = Vec::new();
        for at in 0..self.slots.len() {
            let owner = self.slots[at].owner;
            // The caller stores this node's copy, so that needs no action.
            if self.local == LocalRole::HoldsFor(owner) || owner == self.me {
                self.slots[at].asked.push((self.me, CopyState::Pending));
            }
            if owner == self.me {
                continue;
            }

            if self.live.contains(&owner) {
                self.ask(at, owner);
            } else if self.slots[at].asked.is_empty() {
                of_down_owners.push(at);
            }
        }

        // Stand-ins are asked after all live owners. If they are too few, the first owners in ring
        // order get them.
        for at in of_down_owners {
            self.ask_stand_in(at);
        }
        self.decide();
    }

    /// Reports that the local write became durable, or that its sync failed.
    pub fn on_local(&mut self, result: Result<(), String>) {
        self.on_reply(self.me, result);
    }

    /// Reports that `from` has a durable copy, or failed.
    pub fn on_reply(&mut self, from: NodeId, result: Result<(), String>) {
        for at in 0..self.slots.len() {
            let Some((_, state)) = self.slots[at]
                .asked
                .iter_mut()
                .find(|(node, _)| *node == from)
            else {
                continue;
            };
            if *state != CopyState::Pending {
                return;
            }

            match &result {
                Ok(()) => *state = CopyState::Copied,
                Err(reason) => {
                    *state = CopyState::Failed(reason.clone());
                    if !self.slots[at].pending() && !self.slots[at].copied() {
                        self.ask_stand_in(at);
                    }
                }
            }

            self.decide();
            return;
        }
    }

    /// Reports that replicas are slow. Each slot that still waits gets a stand-in as well.
    pub fn on_slow(&mut self) {
        // Stand-ins may run out, so the slot for which this node already holds a hint comes last.
        let mut order: SmallVec<[usize; INLINE_CAPACITY]> = (0..self.slots.len()).collect();
        order.sort_by_key(|at| self.local == LocalRole::HoldsFor(self.slots[*at].owner));

        for at in order {
            let slot = &self.slots[at];
            if slot.pending()
                && !slot.copied()
                && slot.owner != self.me
                && self.next_stand_in().is_some()
            {
                self.ask_stand_in(at);
            }
        }
        self.decide();
    }

    /// Reports that the client waits no longer. It gets its answer, and the write goes on.
    pub fn on_client_timeout(&mut self) {
        self.respond();
    }

    /// Reports that the time is over. Each slot without a copy gets a marker on this node.
    pub fn on_deadline(&mut self) {
        self.respond();
        for at in 0..self.slots.len() {
            if !self.slots[at].copied() {
                self.keep_marker(at);
            }
        }
        self.ended = true;
    }

    /// Returns the next action; `None` if there is none.
    pub fn poll_action(&mut self) -> Option<PutAction> {
        self.actions.pop_front()
    }

    /// Returns whether the client has its answer.
    pub fn responded(&self) -> bool {
        self.responded
    }

    /// Returns whether the write is finished: the client has its answer, and every slot has a copy,
    /// a marker, or no open request.
    pub fn is_finished(&self) -> bool {
        self.ended
            || (self.responded
                && self
                    .slots
                    .iter()
                    .all(|slot| slot.copied() || slot.marker_kept || !slot.pending()))
    }

    fn ask(&mut self, at: usize, to: NodeId) {
        let owner = self.slots[at].owner;
        self.slots[at].asked.push((to, CopyState::Pending));
        let hint_for = (to != owner).then_some(owner);
        self.actions.push_back(PutAction::Send { to, hint_for });
    }

    /// Asks the next stand-in for a slot. If none is left, this node keeps the hint.
    fn ask_stand_in(&mut self, at: usize) {
        match self.next_stand_in() {
            Some(node) => {
                self.stand_ins_used += 1;
                self.ask(at, node);
            }
            None => self.keep_marker(at),
        }
    }

    /// The next stand-in that was not asked yet.
    fn next_stand_in(&self) -> Option<NodeId> {
        self.stand_ins.ranked().get(self.stand_ins_used).copied()
    }

    fn keep_marker(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        let local_marker = self.local == LocalRole::HoldsFor(slot.owner);
        if slot.owner == self.me || slot.marker_kept || local_marker {
            return;
        }

        slot.marker_kept = true;
        self.actions
            .push_back(PutAction::KeepMarker { target: slot.owner });
    }

    /// Answers the client if W is reached, or cannot be reached any more.
    fn decide(&mut self) {
        if self.responded {
            return;
        }

        let hopeless = !self.enough(|slot| slot.may_still_count(self.mode));
        if self.reached() || hopeless {
            self.respond();
        }
    }

    fn respond(&mut self) {
        if self.responded {
            return;
        }

        self.responded = true;
        let applied = self.reached();
        let answers = self.answers();
        self.actions
            .push_back(PutAction::Respond(PutVerdict { applied, answers }));
    }

    fn reached(&self) -> bool {
        self.enough(|slot| slot.counts(self.mode))
    }

    /// Returns whether at least W slots of each set satisfy `counts`.
    fn enough(&self, counts: impl Fn(&Slot) -> bool) -> bool {
        self.sets.iter().zip(self.needed).all(|(set, needed)| {
            let counted = || {
                set.iter()
                    .map(|at| &self.slots[*at])
                    .filter(|slot| counts(slot))
            };
            let copies = counted().count();
            #[cfg(feature = "planted-bugs")]
            let copies = if planted::is(Bug::NodeCountedTwice) {
                copies + counted().filter(|slot| slot.asks(self.me)).count()
            } else {
                copies
            };
            copies >= needed
        })
    }

    fn answers(&self) -> Vec<Answer> {
        let mut answers = Vec::new();
        for slot in &self.slots {
            if !slot.asked.iter().any(|(node, _)| *node == slot.owner) {
                answers.push(Answer {
                    node: slot.owner,
                    kind: AnswerKind::Down,
                });
            }

            for (node, state) in &slot.asked {
                let kind = match state {
                    CopyState::Copied if *node == slot.owner => AnswerKind::Replica,
                    CopyState::Copied => AnswerKind::Holder {
                        stands_for: slot.owner,
                    },
                    CopyState::Failed(reason) => AnswerKind::Failed(reason.clone()),
                    CopyState::Pending => AnswerKind::Silent,
                };
                answers.push(Answer { node: *node, kind });
            }
        }

        answers
    }
}
