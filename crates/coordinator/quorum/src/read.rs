//! A quorum read as a pure state machine: events in, actions out. An *owner* is one of the N
//! replicas of the key.
//!
//! 1. It asks the first R *candidates*: the live owners, then the fallbacks if the read is sloppy,
//!    then the owners that count as down. It asks one more whenever a node fails, has an answer
//!    that does not count, or is slow (a hedge).
//! 2. It answers the client with the merge of all values once R answers count. That of an owner
//!    always counts; that of a fallback only if it holds a hint for the key.
//! 3. When the last node has answered, or at the deadline, it repairs the owners whose answers lack
//!    a part of the merge.
//!
//! A read that may [degrade](Degrade) also counts fallbacks without a hint, and may then miss any
//! write. It counts fallbacks only when no more owners can answer: each has failed, counts as down,
//! or was silent until the call of `stop_waiting`.
//!
//! A [full](ReadOp::set_full) owner has no free space, and the writes that it has refused may be on
//! just one other owner and on fallbacks. So its answer counts only once an owner with space or a
//! fallback with a hint has answered too, or once all owners have.
//!
//! Invariant: a successful read has merged the answers of at least R different nodes. A strict read
//! with R + W > N therefore sees every acknowledged strict write.
//!
//! `planted::is` switches on a deliberate bug, which tests must find.

use std::collections::VecDeque;

use dynamokv_ring::NodeId;
#[cfg(feature = "planted-bugs")]
use dynamokv_storage::planted;
use smallvec::SmallVec;

use crate::{Answer, AnswerKind, Degrade, Fallbacks, Merge, QuorumMode, ReadPlan};

/// Answer of a replica that was asked for its copy. `Found::from(value)` is the usual one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_enums)]
pub enum Found<V> {
    /// The replica's copy.
    Copy {
        /// The value; `None` if the replica does not know the key.
        value: Option<V>,
        /// Whether the replica holds the key for another node.
        held: bool,
        /// A hash of the value, if the store keeps one. It spares other replicas sending an equal
        /// copy.
        hash: Option<u128>,
    },
    /// The copy has the hash that was sent, as with status 304 in HTTP.
    Same {
        /// Whether the replica holds the key for another node.
        held: bool,
    },
}

impl<V> From<Option<V>> for Found<V> {
    fn from(value: Option<V>) -> Self {
        Self::Copy {
            value,
            held: false,
            hash: None,
        }
    }
}

/// An action that the caller must carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)]
pub enum ReadAction<V> {
    /// Read the node's own copy.
    Ask {
        /// The node to ask.
        node: NodeId,
        /// Whether it is asked as a fallback, for a copy that it may hold for another node.
        as_fallback: bool,
    },
    /// Answer the client.
    Respond(ReadOutcome<V>),
    /// Repair a replica whose answer lacked a part of the merged value.
    Repair {
        /// The replica.
        to: NodeId,
        /// The part that it lacked.
        delta: V,
    },
}

/// Outcome at the time of the answer to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadOutcome<V> {
    /// Whether R answers counted. One of them may [degrade](Answer::degrades) the read.
    pub reached: bool,
    /// The merge of the answers; `None` if no node knows the key, or too few answered.
    pub value: Option<V>,
    /// The answers of the nodes so far.
    pub answers: Vec<Answer>,
}

/// The state of the request to one node.
#[derive(Debug, Clone)]
enum AnswerState<V> {
    Pending,
    Answered(Found<V>),
    Failed(String),
}

impl<V> AnswerState<V> {
    /// The value that the node has sent.
    fn value(&self) -> Option<&V> {
        match self {
            Self::Answered(Found::Copy { value, .. }) => value.as_ref(),
            _ => None,
        }
    }
}

/// What a node has answered, with [`Found::Same`] resolved to this node's value.
struct NodeCopy<'a, V> {
    node: NodeId,
    value: Option<&'a V>,
    /// Whether the node holds a hint for the key.
    held: bool,
}

/// One read, from the first request to the last repair. O(R) for each event, plus the merges.
#[derive(Debug, Clone)]
pub struct ReadOp<V> {
    me: NodeId,
    owners: Vec<NodeId>,
    quorum: usize,
    mode: QuorumMode,
    degrade: Degrade,
    /// Whether an owner has reported that its copy is incomplete or damaged.
    owner_refused: bool,
    full_owners: Vec<NodeId>,
    live_owners: Vec<NodeId>,
    fallbacks: Fallbacks,
    down_owners: Vec<NodeId>,
    /// The candidates that were asked, in the order of the three lists above.
    asked: SmallVec<(NodeId, AnswerState<V>), 2>,
    /// The merge of all values so far; `None` while they are all the same.
    merged: Option<V>,
    responded: bool,
    ended: bool,
    actions: VecDeque<ReadAction<V>>,
}

impl<V: Merge> ReadOp<V> {
    /// Creates a read for `plan`.
    pub fn new(plan: ReadPlan) -> Self {
        Self {
            me: plan.me,
            owners: plan.owners,
            quorum: plan.quorum,
            mode: plan.mode,
            degrade: Degrade::Never,
            owner_refused: false,
            full_owners: Vec::new(),
            live_owners: plan.first,
            fallbacks: plan.fallbacks,
            down_owners: plan.last,
            asked: SmallVec::new(),
            merged: None,
            responded: false,
            ended: false,
            // An action is large, and the usual read has at most two at a time.
            actions: VecDeque::with_capacity(2),
        }
    }

    /// Sets whether the read may be degraded; by default it may not. A strict read never is.
    pub fn set_degrade(&mut self, degrade: Degrade) {
        if self.mode == QuorumMode::Sloppy {
            self.degrade = degrade;
        }
    }

    /// Names the owners that refuse writes for lack of free space, which fallbacks then take.
    pub fn set_full(&mut self, owners: Vec<NodeId>) {
        self.full_owners = owners;
    }

    /// Asks the first R candidates.
    pub fn start(&mut self) {
        self.proceed();
    }

    /// Reports the answer or failure of `from`. `Same` refers to this node's own copy, which must
    /// have been reported before and must not be empty.
    pub fn on_reply(&mut self, from: NodeId, result: Result<Found<V>, String>) {
        let is_due = |(node, state): &(NodeId, AnswerState<V>)| {
            *node == from && matches!(state, AnswerState::Pending)
        };
        let Some(at) = self.asked.iter().position(is_due) else {
            return;
        };

        let state = match result {
            Ok(Found::Same { .. }) if self.own().is_none() => {
                AnswerState::Failed("the answer refers to a copy that was not sent".to_owned())
            }
            Ok(found) => AnswerState::Answered(found),
            Err(reason) => AnswerState::Failed(reason),
        };

        if let Some(value) = state.value() {
            self.merge(value);
        }
        self.asked[at].1 = state;
        self.proceed();
    }

    /// Reports that `from` runs, but that its copy is incomplete or damaged. If it is an owner, it
    /// may have had the key. A degraded read then succeeds only if it finds a value, never as "not
    /// found".
    pub fn on_refusal(&mut self, from: NodeId, reason: String) {
        self.owner_refused |= self.owners.contains(&from);
        self.on_reply(from, Err(reason));
    }

    /// Reports that a node is slow. One more candidate is asked.
    pub fn on_slow(&mut self) {
        if !self.responded {
            self.ask_next();
        }
    }

    /// Reports that nodes are still silent; for each tick of the caller's timer, the first one too.
    ///
    /// As [`on_slow`](Self::on_slow), but a read that may be degraded prepares for a network
    /// partition: it asks all live owners, and N more fallbacks. If R nodes have answered without
    /// making a quorum, and the silent ones all count as down, it fails.
    pub fn on_silence(&mut self) {
        if self.responded || self.degrade == Degrade::Never {
            return self.on_slow();
        }

        let awaits_live_node =
            self.awaits(&self.live_owners) || self.awaits(self.fallbacks.ranked());
        if !awaits_live_node && self.answered().count() >= self.quorum {
            return self.respond();
        }

        let wanted = self.asked.len().max(self.live_owners.len()) + self.owners.len();
        let wanted = wanted.min(self.live_candidates());
        while self.ask_next() && self.asked.len() < wanted {}
    }

    /// Returns whether fallbacks make up R, and the read only waits for better answers.
    pub fn is_answerable(&self) -> bool {
        self.may_use_fallbacks()
            && !self.responded
            && (self.counted() >= self.quorum || self.has_degraded_quorum())
    }

    /// Returns the live owners that were asked, and are silent so far.
    #[doc(hidden)]
    pub fn silent_owners(&self) -> impl Iterator<Item = NodeId> {
        let owners = self.live_owners.iter().copied();
        owners.filter(|owner| self.awaits(&[*owner]))
    }

    /// Returns the live owner that [`on_slow`](Self::on_slow) would ask, if the read needs one in
    /// place of a *quiet* node, one whose answer is overdue.
    #[doc(hidden)]
    pub fn spare_owner(&self, is_quiet: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let is_expected = |(node, state): &&(NodeId, AnswerState<V>)| {
            matches!(state, AnswerState::Pending) && !is_quiet(*node)
        };
        let expected = self.asked.iter().filter(is_expected).count();
        let is_needed = !self.responded && self.counted() + expected < self.quorum;

        let next = self.live_owners.get(self.asked.len()).copied();
        next.filter(|owner| is_needed && !is_quiet(*owner))
    }

    /// Answers without the silent nodes, if the read [is answerable](Self::is_answerable).
    pub fn stop_waiting(&mut self) {
        if self.is_answerable() {
            self.respond();
        }
    }

    /// Reports that the time is over.
    pub fn on_deadline(&mut self) {
        self.respond();
        self.end();
    }

    /// Returns the next action; `None` if there is none.
    pub fn poll_action(&mut self) -> Option<ReadAction<V>> {
        self.actions.pop_front()
    }

    /// Returns whether the client has its answer.
    pub fn responded(&self) -> bool {
        self.responded
    }

    /// Returns whether the read is finished.
    pub fn is_finished(&self) -> bool {
        self.ended
    }

    /// Adds a value to the merge. Nothing is cloned while the replicas agree, as they nearly always
    /// do.
    fn merge(&mut self, value: &V) {
        if self.merged.is_none() {
            self.merged = self.value().filter(|first| !first.is_same(value)).cloned();
        }
        if let Some(merged) = &mut self.merged {
            merged.merge(value);
        }
    }

    /// The merge of all values so far.
    fn value(&self) -> Option<&V> {
        let first = || self.asked.iter().find_map(|(_, state)| state.value());
        self.merged.as_ref().or_else(first)
    }

    /// Takes the next step after an event: asks further nodes, answers the client, or repairs.
    fn proceed(&mut self) {
        if !self.responded {
            let counted = self.counted();
            let is_decided = match self.may_use_fallbacks() {
                true => self.has_best_answer(),
                false => counted >= self.quorum,
            };

            // Keep enough requests open to reach R. If none is open after that, no candidate is
            // left.
            while !is_decided && counted + self.pending() < self.quorum && self.ask_next() {}
            if is_decided || self.pending() == 0 {
                self.respond();
            }
        }

        if self.responded && self.pending() == 0 {
            self.end();
        }
    }

    /// Returns whether the read may be degraded, and has asked beyond the live owners.
    fn may_use_fallbacks(&self) -> bool {
        self.asked.len() > self.live_owners.len() && self.degrade != Degrade::Never
    }

    /// Returns whether there is a quorum, and no live node is likely to improve it.
    fn has_best_answer(&self) -> bool {
        // A live owner may have writes that no fallback has, so only R owners end the wait for it.
        if self.awaits(&self.live_owners) {
            return self.owners_counted() >= self.quorum;
        }

        // A write has gone to the first N nodes that it could reach. A degraded read that has heard
        // fewer could miss a hint that is within reach.
        let has_heard_fallbacks = self.answered().count() >= self.owners.len()
            || self.asked.len() >= self.live_candidates();
        let is_complete = has_heard_fallbacks && !self.awaits(self.fallbacks.ranked());

        self.counted() >= self.quorum || is_complete && self.has_degraded_quorum()
    }

    /// Returns whether R nodes have answered, fallbacks without a hint included, and [`Degrade`]
    /// allows their result.
    fn has_degraded_quorum(&self) -> bool {
        #[cfg(feature = "planted-bugs")]
        if planted::is("empty-fallback-ignored") {
            return false;
        }

        let may_be_empty = match self.degrade {
            Degrade::Never => return false,
            Degrade::IfInformed => !self.owner_refused && self.owners_answered() > 0,
            Degrade::Always => !self.owner_refused,
        };

        // Each fallback takes the place of one owner.
        let answers = self.answered().count().min(self.owners.len());
        let has_fallback = self.answered().count() > self.owners_answered();
        answers >= self.quorum && has_fallback && (may_be_empty || self.value().is_some())
    }

    fn live_candidates(&self) -> usize {
        self.live_owners.len() + self.fallbacks.ranked().len()
    }

    /// Returns whether one of these nodes was asked, and is silent so far.
    fn awaits(&self, nodes: &[NodeId]) -> bool {
        let mut asked = self.asked.iter();
        asked.any(|(node, state)| matches!(state, AnswerState::Pending) && nodes.contains(node))
    }

    /// Asks the next candidate. Returns `false` if none is left.
    fn ask_next(&mut self) -> bool {
        let Some(node) = self.next_candidate() else {
            return false;
        };

        self.asked.push((node, AnswerState::Pending));
        self.actions.push_back(ReadAction::Ask {
            node,
            as_fallback: !self.owners.contains(&node),
        });
        true
    }

    /// Candidates are asked once and in order, so the number of asked nodes is the index of the
    /// next one.
    fn next_candidate(&self) -> Option<NodeId> {
        let asked = self.asked.len();
        if let Some(node) = self.live_owners.get(asked) {
            return Some(*node);
        }

        let beyond = asked - self.live_owners.len();
        let fallbacks = self.fallbacks.ranked();
        let last = || self.down_owners.get(beyond - fallbacks.len());
        fallbacks.get(beyond).or_else(last).copied()
    }

    fn pending(&self) -> usize {
        self.asked
            .iter()
            .filter(|(_, state)| matches!(state, AnswerState::Pending))
            .count()
    }

    fn owners_answered(&self) -> usize {
        self.answered()
            .filter(|copy| self.owners.contains(&copy.node))
            .count()
    }

    fn owners_counted(&self) -> usize {
        match self.rests_on_full_owners() {
            true => 0,
            false => self.owners_answered(),
        }
    }

    /// Returns whether only owners that are out of free space have answered so far, while another
    /// owner may have the writes that they have refused.
    fn rests_on_full_owners(&self) -> bool {
        if self.full_owners.is_empty() {
            return false;
        }

        let takes_writes = |copy: NodeCopy<'_, V>| match self.owners.contains(&copy.node) {
            true => !self.full_owners.contains(&copy.node),
            false => copy.held,
        };
        !self.answered().any(takes_writes) && self.owners_answered() < self.owners.len()
    }

    /// Returns the number of answers that count without degrading the read.
    fn counted(&self) -> usize {
        let owners = self.owners_counted();

        // A fallback replaces one missing owner, so at most N answers count. Two fallbacks count as
        // two even if their hints are for the same owner.
        let holders = match self.mode {
            QuorumMode::Strict => 0,
            QuorumMode::Sloppy => self
                .answered()
                .filter(|copy| !self.owners.contains(&copy.node) && copy.held)
                .count(),
        };
        owners + holders.min(self.owners.len().saturating_sub(owners))
    }

    /// This node's value, if it has answered with one.
    fn own(&self) -> Option<&V> {
        let (_, state) = self.asked.iter().find(|(node, _)| *node == self.me)?;
        state.value()
    }

    /// The answers so far, without failures.
    fn answered(&self) -> impl Iterator<Item = NodeCopy<'_, V>> {
        self.asked.iter().filter_map(|(node, state)| match state {
            AnswerState::Answered(Found::Copy { value, held, .. }) => Some(NodeCopy {
                node: *node,
                value: value.as_ref(),
                held: *held,
            }),
            AnswerState::Answered(Found::Same { held }) => Some(NodeCopy {
                node: *node,
                value: self.own(),
                held: *held,
            }),
            AnswerState::Pending | AnswerState::Failed(_) => None,
        })
    }

    fn respond(&mut self) {
        if self.responded {
            return;
        }
        self.responded = true;

        // "Full" here means a quorum that is not degraded, and has nothing to do with free space.
        let is_full = self.counted() >= self.quorum;
        let is_degraded = !is_full && self.has_degraded_quorum();
        let reached = is_full || is_degraded;

        let answers = self.answers(reached, is_degraded);
        let outcome = ReadOutcome {
            reached,
            value: reached.then(|| self.value_for_client()).flatten(),
            answers,
        };
        self.actions.push_back(ReadAction::Respond(outcome));
    }

    /// Returns the merge. It is cloned only if a repair may still need it.
    fn value_for_client(&mut self) -> Option<V> {
        let agree = self.merged.is_none() && self.answered().all(|copy| copy.value.is_some());
        if !agree || self.pending() > 0 {
            return self.value().cloned();
        }

        // No replica needs a repair, so the read ends here, and its value can be moved out.
        self.ended = true;
        self.asked.iter_mut().find_map(|(_, state)| match state {
            AnswerState::Answered(Found::Copy { value, .. }) => value.take(),
            _ => None,
        })
    }

    /// Ends the read, and repairs the owners that have answered with less than the merge.
    fn end(&mut self) {
        if std::mem::replace(&mut self.ended, true) {
            return;
        }
        let Some(merged) = self.value() else {
            return;
        };

        let differ = self.merged.is_some();
        let owners = self
            .answered()
            .filter(|copy| self.owners.contains(&copy.node));
        let repairs = owners.filter_map(|copy| {
            let delta = match copy.value {
                Some(value) if !differ || merged.is_same(value) => return None,
                Some(value) => merged.missing_in(value),
                None => merged.clone(),
            };
            Some(ReadAction::Repair {
                to: copy.node,
                delta,
            })
        });

        let repairs: Vec<_> = repairs.collect();
        self.actions.extend(repairs);
    }

    fn answers(&self, reached: bool, is_degraded: bool) -> Vec<Answer> {
        let mut answers: Vec<Answer> = self
            .asked
            .iter()
            .map(|(node, state)| {
                let kind = match state {
                    AnswerState::Answered(_) if !reached && self.full_owners.contains(node) => {
                        AnswerKind::Failed("it is full, and may lack writes".to_owned())
                    }
                    AnswerState::Answered(_) if self.owners.contains(node) => AnswerKind::Replica,
                    AnswerState::Answered(
                        Found::Copy { held: true, .. } | Found::Same { held: true },
                    ) => AnswerKind::Fallback,
                    AnswerState::Answered(_) if is_degraded => AnswerKind::Empty,
                    AnswerState::Answered(_) => {
                        AnswerKind::Failed("holds nothing for the key".to_owned())
                    }
                    AnswerState::Failed(reason) => AnswerKind::Failed(reason.clone()),
                    AnswerState::Pending => AnswerKind::Silent,
                };
                Answer { node: *node, kind }
            })
            .collect();

        // A degraded read also names the owners that it has not asked.
        if is_degraded {
            let down_asked = self.asked.len().saturating_sub(self.live_candidates());
            answers.extend(self.down_owners.iter().skip(down_asked).map(|node| Answer {
                node: *node,
                kind: AnswerKind::Down,
            }));
        }
        answers
    }
}
