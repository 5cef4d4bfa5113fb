//! A quorum write as a pure state machine: events in, actions out.
//!
//! Each *owner* (replica) of the key has a *slot*; during a membership change, these are the owners
//! of both rings, and those of one ring are a *set*. One durable copy fills a slot: the owner's
//! own, or that of a fallback, which holds it as a hint. A fallback's copy counts towards W only in
//! a sloppy quorum (Dynamo, section 4.6).
//!
//! 1. The write goes to every live owner, and to a fallback for each owner that is down.
//! 2. A slot whose node fails or is slow gets the next fallback.
//! 3. The client is answered once W slots of each ring count, or that has become impossible, or its
//!    time is over. Nothing is undone, so a write that has failed may still have copies.
//! 4. The write goes on for the empty slots. If a slot runs out of nodes or time, this node keeps
//!    the value as a hint for the slot's owner. That copy does not count towards W.
//!
//! Each ring gets its fallbacks by itself. So a node that has stored its copy for one ring may be
//! asked again, to hold it as a hint for the other. It never has two open requests.
//!
//! A [`ZoneQuorum`] adds a condition to step 3: see [`by_zone`]. An `each-zone` write needs a
//! majority in every zone. A `local` one waits for that of this node's zone, except for slow
//! owners.
//!
//! Invariant: no node counts twice towards the W of a ring. A slot counts once, however many copies
//! it has, and in each ring a node is asked for one slot only.
//!
//! `planted::is` switches on a deliberate bug, which tests must find.

mod by_zone;
mod slot;

use std::collections::VecDeque;

use dynamokv_ring::NodeId;
#[cfg(feature = "planted-bugs")]
use dynamokv_storage::planted;
use smallvec::SmallVec;

use self::slot::{CopyState, Request, Sets, Slot};
use crate::plan::needed;
use crate::zones::ZoneQuorum;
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
    KeepHint {
        /// The replica that lacks the write.
        target: NodeId,
    },
    /// Answer the client.
    Respond(PutOutcome),
}

/// Outcome at the time of the answer to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutOutcome {
    /// Whether W durable copies exist in every set.
    pub applied: bool,
    /// The answers of the nodes so far.
    pub answers: Vec<Answer>,
}

/// Number of owners that need no heap allocation.
const INLINE_CAPACITY: usize = 3;

/// One write, from the local apply, which issues the write's id (its *dot*), to the last slot.
///
/// Call [`start`](Self::start), then report every reply. After each call, carry out the actions of
/// [`poll_action`](Self::poll_action) until there is none. O(N) for each event.
#[derive(Debug, Clone)]
pub struct PutOp {
    me: NodeId,
    /// Whether this node is itself a fallback, and for which owner.
    local: LocalRole,
    mode: QuorumMode,
    /// The number of copies that each owner set needs.
    needed: [usize; 2],
    slots: SmallVec<Slot, INLINE_CAPACITY>,
    /// The number of owner sets.
    sets: usize,
    live: std::sync::Arc<std::collections::BTreeSet<NodeId>>,
    fallbacks: Fallbacks,
    responded: bool,
    /// Whether the deadline has passed.
    ended: bool,
    actions: VecDeque<PutAction>,
}

impl PutOp {
    /// Creates a write for `plan`. It was applied here, but may not be durable yet.
    pub fn new(plan: WritePlan) -> Self {
        // An owner in both rings has one slot, which counts in both sets.
        let mut slots: SmallVec<Slot, INLINE_CAPACITY> = SmallVec::new();
        for (set, owners) in plan.sets.iter().enumerate() {
            for owner in owners {
                match slots.iter_mut().find(|slot| slot.owner == *owner) {
                    Some(slot) => slot.sets |= Slot::bit(set),
                    None => slots.push(Slot::new(*owner, Slot::bit(set))),
                }
            }
        }

        Self {
            me: plan.me,
            local: plan.local,
            mode: plan.mode,
            needed: [plan.quorum; 2],
            slots,
            sets: plan.sets.len().min(2),
            live: plan.live,
            fallbacks: plan.fallbacks,
            responded: false,
            ended: false,
            actions: VecDeque::new(),
        }
    }

    /// Sets a W for each ring, since a membership change may alter N. `quorums` is the list that
    /// was passed to [`WritePlan::of`]. Must be called before [`start`](Self::start).
    #[must_use]
    pub fn needing(mut self, quorums: &[usize]) -> Self {
        self.needed = needed(quorums, self.sets);
        self
    }

    /// Asks every live owner, and a fallback for each one that counts as down.
    pub fn start(&mut self) {
        for at in 0..self.slots.len() {
            let Slot { owner, sets, .. } = self.slots[at];

            // The caller stores this node's copy, so that needs no action.
            if owner == self.me {
                self.slots[at].asked.push(Request::new(owner, sets));
                continue;
            }
            if self.local == LocalRole::HoldsFor(owner) {
                let counts_in = match self.fallbacks.may_replace(self.me, owner) {
                    true => sets & self.free_sets(self.me),
                    false => 0,
                };
                self.slots[at].asked.push(Request::new(self.me, counts_in));
            }

            if self.live.contains(&owner) {
                self.ask(at, owner, sets);
            }
        }

        // Fallbacks are asked after all live owners. If they are too few, the first owners in ring
        // order get them.
        self.fill_slots();
        self.decide();
    }

    /// Reports that the local write became durable, or that its sync failed.
    pub fn on_local(&mut self, result: Result<(), String>) {
        self.on_reply(self.me, result);
    }

    /// Reports that `from` has a durable copy, or failed.
    pub fn on_reply(&mut self, from: NodeId, result: Result<(), String>) {
        let mut requests = self.slots.iter_mut().flat_map(|slot| &mut slot.asked);
        let is_open = |request: &&mut Request| request.node == from && request.is_pending();
        let Some(request) = requests.find(is_open) else {
            return;
        };

        // A success frees the node to stand in for the other set.
        let may_need_fallbacks = result.is_err() || self.sets > 1;
        request.state = result.map_or_else(CopyState::Failed, |()| CopyState::Copied);
        if may_need_fallbacks {
            self.fill_slots();
        }
        self.decide();
    }

    /// Reports that replicas are slow. Each slot that still waits gets a fallback as well.
    pub fn on_slow(&mut self) {
        self.on_slow_except(|_| false);
    }

    /// As [`on_slow`](Self::on_slow), but spares each slot that waits for a node which still has
    /// time. Returns whether there is such a slot.
    #[doc(hidden)]
    pub fn on_slow_except(&mut self, has_time: impl Fn(NodeId) -> bool) -> bool {
        // Fallbacks may run out, so the slot for which this node already holds a hint comes last.
        let mut order: SmallVec<usize, INLINE_CAPACITY> = (0..self.slots.len()).collect();
        order.sort_by_key(|at| self.local == LocalRole::HoldsFor(self.slots[*at].owner));

        let is_awaited = |request: &Request| request.is_pending() && has_time(request.node);
        let mut spares_any = false;
        for at in order {
            let slot = &mut self.slots[at];
            // A `local` write waits for this owner no longer.
            slot.is_late = true;

            let lacking = slot.sets_without(Request::is_copied);
            if lacking != 0 && slot.asked.iter().any(is_awaited) {
                spares_any = true;
            } else if slot.pending() && slot.owner != self.me {
                self.ask_fallbacks(at, lacking);
            }
        }

        self.decide();
        spares_any
    }

    /// Reports that the client waits no longer. It gets its answer, and the write goes on.
    pub fn on_client_timeout(&mut self) {
        self.respond();
    }

    /// Reports that the time is over. Each slot without a copy gets a hint on this node.
    pub fn on_deadline(&mut self) {
        self.respond();
        for at in 0..self.slots.len() {
            if !self.slots[at].copied() {
                self.keep_hint(at);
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
    /// a hint, or no open request.
    pub fn is_finished(&self) -> bool {
        self.ended
            || (self.responded
                && self
                    .slots
                    .iter()
                    .all(|slot| slot.copied() || slot.hint_kept || !slot.pending()))
    }

    fn ask(&mut self, at: usize, to: NodeId, sets: Sets) {
        let owner = self.slots[at].owner;
        self.slots[at].asked.push(Request::new(to, sets));
        let hint_for = (to != owner).then_some(owner);
        self.actions.push_back(PutAction::Send { to, hint_for });
    }

    /// Asks fallbacks for the slots that lack a node. If none is left, this node keeps the hint.
    fn fill_slots(&mut self) {
        for at in 0..self.slots.len() {
            let lacking = self.slots[at].sets_without(Request::may_be_copied);
            if lacking == 0 {
                continue;
            }

            self.ask_fallbacks(at, lacking);
            if !self.slots[at].pending() && !self.slots[at].copied() {
                self.keep_hint(at);
            }
        }
    }

    /// Asks the next fallback of each of these sets for a slot. That is usually one node.
    fn ask_fallbacks(&mut self, at: usize, mut lacking: Sets) {
        while lacking != 0
            && let Some(node) = self.next_fallback(self.slots[at].owner, lacking)
        {
            let sets = lacking & self.free_sets(node);
            self.ask(at, node, sets);
            lacking &= !sets;
        }
    }

    /// Returns the next node that can stand in for `owner` in one of these sets. While a set lacks
    /// its W, the nodes with a copy for the other set come first, since they are surely reachable.
    fn next_fallback(&self, owner: NodeId, sets: Sets) -> Option<NodeId> {
        let is_short = |set: &usize| self.lacking(*set, Request::is_copied) > 0;
        let short: Sets = (0..self.sets).filter(is_short).map(Slot::bit).sum();
        let with_copy = self.reusable().filter(|node| {
            self.free_sets(*node) & sets & short != 0
                && self.requests_to(*node).all(Request::is_copied)
        });

        let unasked = self.fallbacks.ranked().iter().copied().filter(|node| {
            self.requests_to(*node).next().is_none() && self.free_sets(*node) & sets != 0
        });
        with_copy
            .chain(unasked)
            .find(|node| self.fallbacks.may_replace(*node, owner))
    }

    /// Returns the nodes that were asked for one set, and may be asked for the other when they
    /// have their copy.
    fn reusable(&self) -> impl Iterator<Item = NodeId> {
        // A second request only helps to reach W, so a fallback's copy must count, and the client
        // must still wait.
        let is_useful = self.sets > 1
            && self.mode == QuorumMode::Sloppy
            && !self.responded
            && self.fallbacks.spans_sets();
        let requests = self.slots.iter().flat_map(|slot| &slot.asked);
        requests
            .filter(move |request| is_useful && request.may_be_copied())
            .map(|request| request.node)
    }

    fn requests_to(&self, node: NodeId) -> impl Iterator<Item = &Request> {
        let requests = self.slots.iter().flat_map(|slot| &slot.asked);
        requests.filter(move |request| request.node == node)
    }

    /// Returns the sets in which a node may stand in, and was not asked yet.
    fn free_sets(&self, node: NodeId) -> Sets {
        let allowed = (0..self.sets).filter(|set| self.fallbacks.counts_in(*set, node));
        let allowed: Sets = allowed.map(Slot::bit).sum();
        self.requests_to(node)
            .fold(allowed, |free, request| free & !request.sets)
    }

    /// Lets this node keep a hint for the owner of a slot, unless it is that owner or has such a
    /// hint.
    fn keep_hint(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        let local_hint = self.local == LocalRole::HoldsFor(slot.owner);
        if slot.owner == self.me || slot.hint_kept || local_hint {
            return;
        }

        slot.hint_kept = true;
        self.actions
            .push_back(PutAction::KeepHint { target: slot.owner });
    }

    /// Answers the client if W is reached, or cannot be reached any more.
    fn decide(&mut self) {
        if self.responded {
            return;
        }

        if self.reached() && !self.awaits_own_zone() || self.is_hopeless() {
            self.respond();
        }
    }

    fn respond(&mut self) {
        if self.responded {
            return;
        }

        self.responded = true;
        let applied = self.reached();
        let mut answers = self.answers();
        if !applied {
            answers.extend(self.missed_zone());
        }
        self.actions
            .push_back(PutAction::Respond(PutOutcome { applied, answers }));
    }

    fn reached(&self) -> bool {
        (0..self.sets).all(|set| self.lacking(set, Request::is_copied) == 0)
    }

    /// Returns whether some set cannot reach its W even if all open requests succeed.
    fn is_hopeless(&self) -> bool {
        (0..self.sets).any(|set| {
            // A node that is still busy with the other set may stand in for this one afterwards.
            let may_follow = self.reusable().filter(|node| {
                self.free_sets(*node) & Slot::bit(set) != 0
                    && self.requests_to(*node).any(Request::is_pending)
            });
            // The copies that the set lacks even with all requests that have not failed.
            let unasked = self.lacking(set, Request::may_be_copied);
            unasked > 0 && may_follow.count() < unasked
        })
    }

    /// Returns how many more slots of a set need a request that satisfies `is`.
    fn lacking(&self, set: usize, is: impl Fn(&Request) -> bool) -> usize {
        let in_all = self.needed[set].saturating_sub(self.count(set, &is));
        let Some(view) = self.fallbacks.view_if(ZoneQuorum::EachZone) else {
            return in_all;
        };

        let in_zones = self.shortages(view, set, is).map(|zone| zone.copies);
        in_all.max(in_zones.sum())
    }

    /// Returns the number of slots with a request that counts in a set, and satisfies `is`.
    fn count(&self, set: usize, is: impl Fn(&Request) -> bool) -> usize {
        let counted = || {
            self.slots
                .iter()
                .filter(|slot| slot.counts(set, self.mode, &is))
        };

        #[cfg(feature = "planted-bugs")]
        if planted::is("node-counted-twice") {
            let asks_me = |slot: &&Slot| slot.asked.iter().any(|request| request.node == self.me);
            return counted().count() + counted().filter(asks_me).count();
        }
        counted().count()
    }

    fn answers(&self) -> Vec<Answer> {
        let mut answers = Vec::new();
        for slot in &self.slots {
            if !slot.asked.iter().any(|request| request.node == slot.owner) {
                answers.push(Answer {
                    node: slot.owner,
                    kind: AnswerKind::Down,
                });
            }

            for Request { node, state, .. } in &slot.asked {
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
