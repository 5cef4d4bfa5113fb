//! A quorum read as a pure state machine: events in, actions out.
//!
//! It asks the first R candidates, and one more whenever a node fails or is slow (a hedge). It
//! joins the answers, replies once R have come, and then repairs the replicas that lack a part of
//! the join.

use std::collections::VecDeque;

use dynamokv_ring::NodeId;
use dynamokv_storage::State;
use smallvec::SmallVec;

use crate::{Answer, AnswerKind, Fallbacks, QuorumMode, ReadPlan};

/// Answer of a replica that was asked for its copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicaAnswer {
    /// The replica's copy.
    Copy(ReplicaState),
    /// The copy has the hash that was sent, as with status 304 in HTTP.
    Same {
        /// See [`ReplicaState::marked`].
        marked: bool,
    },
}

/// A replica's own copy of a key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicaState {
    /// Its state; empty if the replica does not know the key.
    pub state: State,
    /// Whether the replica holds the key for another node, so that a hint marker exists.
    pub marked: bool,
}

/// An action that the caller must carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GetAction {
    /// Read the node's own copy.
    Ask {
        /// The node to ask.
        node: NodeId,
        /// Whether it is asked as a fallback, for a copy that it may hold for another node.
        as_fallback: bool,
    },
    /// Answer the client.
    Respond(GetVerdict),
    /// Repair a replica whose answer lacked a part of the join.
    Repair {
        /// The replica.
        to: NodeId,
        /// The part that it lacked.
        delta: State,
    },
}

/// Outcome at the time of the answer to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetVerdict {
    /// The join of the answers; `None` if fewer than R counted.
    pub state: Option<State>,
    /// The answers of the nodes so far.
    pub answers: Vec<Answer>,
}

#[derive(Debug, Clone)]
enum Ask {
    Pending,
    Answered(ReplicaState),
    /// The node has the same copy as this one.
    Same {
        marked: bool,
    },
    Failed(String),
}

/// One read, from the first request to the last repair. O(R) for each event, plus the joins.
#[derive(Debug, Clone)]
pub struct GetOp {
    me: NodeId,
    owners: Vec<NodeId>,
    quorum: usize,
    mode: QuorumMode,
    first: Vec<NodeId>,
    fallbacks: Fallbacks,
    last: Vec<NodeId>,
    asked: SmallVec<[(NodeId, Ask); 2]>,
    /// Join of all answers so far.
    joined: State,
    responded: bool,
    ended: bool,
    actions: VecDeque<GetAction>,
}

impl GetOp {
    /// Creates a read for `plan`.
    pub fn new(plan: ReadPlan) -> Self {
        Self {
            me: plan.me,
            owners: plan.owners,
            quorum: plan.quorum,
            mode: plan.mode,
            first: plan.first,
            fallbacks: plan.fallbacks,
            last: plan.last,
            asked: SmallVec::new(),
            joined: State::default(),
            responded: false,
            ended: false,
            actions: VecDeque::new(),
        }
    }

    /// Asks the first R candidates.
    pub fn start(&mut self) {
        self.proceed();
    }

    /// Reports the answer or failure of `from`. `Same` refers to this node's own copy, which must
    /// have been reported before and must not be empty.
    pub fn on_reply(&mut self, from: NodeId, result: Result<ReplicaAnswer, String>) {
        let has_own = self.own().is_some_and(|own| !own.state.is_unknown());
        let Some((_, ask)) = self.asked.iter_mut().find(|(node, _)| *node == from) else {
            return;
        };
        if !matches!(ask, Ask::Pending) {
            return;
        }
        *ask = match result {
            Ok(ReplicaAnswer::Copy(copy)) => {
                self.joined.join_ref(&copy.state);
                Ask::Answered(copy)
            }
            Ok(ReplicaAnswer::Same { marked }) if has_own => Ask::Same { marked },
            Ok(ReplicaAnswer::Same { .. }) => {
                Ask::Failed("the answer refers to a copy that was not sent".to_owned())
            }
            Err(reason) => Ask::Failed(reason),
        };
        self.proceed();
    }

    /// Reports that a node is slow. One more candidate is asked.
    pub fn on_slow(&mut self) {
        if !self.responded {
            self.ask_next();
        }
    }

    /// Reports that the time is over.
    pub fn on_deadline(&mut self) {
        self.respond();
        self.end();
    }

    /// Returns the next action; `None` if there is none.
    pub fn poll_action(&mut self) -> Option<GetAction> {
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

    fn proceed(&mut self) {
        if !self.responded {
            let counted = self.counted();
            while counted + self.pending() < self.quorum && self.ask_next() {}
            if counted >= self.quorum || self.pending() == 0 {
                self.respond();
            }
        }
        if self.responded && self.pending() == 0 {
            self.end();
        }
    }

    fn ask_next(&mut self) -> bool {
        let Some(node) = self.next_candidate() else {
            return false;
        };
        self.asked.push((node, Ask::Pending));
        self.actions.push_back(GetAction::Ask {
            node,
            as_fallback: !self.owners.contains(&node),
        });
        true
    }

    /// Candidates are asked once and in order, so the number of asked nodes is the index of the
    /// next one.
    fn next_candidate(&self) -> Option<NodeId> {
        let asked = self.asked.len();
        if let Some(node) = self.first.get(asked) {
            return Some(*node);
        }
        let beyond = asked - self.first.len();
        let fallbacks = self.fallbacks.ranked();
        let last = || self.last.get(beyond - fallbacks.len());
        fallbacks.get(beyond).or_else(last).copied()
    }

    fn pending(&self) -> usize {
        self.asked
            .iter()
            .filter(|(_, ask)| matches!(ask, Ask::Pending))
            .count()
    }

    fn counted(&self) -> usize {
        let owners = self
            .answered()
            .filter(|(node, ..)| self.owners.contains(node))
            .count();
        // A fallback stands in for one missing owner. If more of them counted than owners are
        // missing, the copy of one owner could count twice.
        let holders = match self.mode {
            QuorumMode::Strict => 0,
            QuorumMode::Sloppy => self
                .answered()
                .filter(|(node, _, marked)| !self.owners.contains(node) && *marked)
                .count(),
        };
        owners + holders.min(self.owners.len().saturating_sub(owners))
    }

    /// This node's copy, if it has answered.
    fn own(&self) -> Option<&ReplicaState> {
        self.asked.iter().find_map(|(node, ask)| match ask {
            Ask::Answered(copy) if *node == self.me => Some(copy),
            _ => None,
        })
    }

    /// Nodes that have answered, each with its state and whether it holds the key for another node.
    fn answered(&self) -> impl Iterator<Item = (NodeId, &State, bool)> {
        let own = self.own();
        self.asked.iter().filter_map(move |(node, ask)| match ask {
            Ask::Answered(copy) => Some((*node, &copy.state, copy.marked)),
            Ask::Same { marked } => own.map(|own| (*node, &own.state, *marked)),
            Ask::Pending | Ask::Failed(_) => None,
        })
    }

    fn respond(&mut self) {
        if self.responded {
            return;
        }
        self.responded = true;
        let state = (self.counted() >= self.quorum).then(|| self.joined.clone());
        let answers = self.answers();
        self.actions
            .push_back(GetAction::Respond(GetVerdict { state, answers }));
    }

    fn end(&mut self) {
        if std::mem::replace(&mut self.ended, true) {
            return;
        }
        let joined = &self.joined;
        let stale = self
            .answered()
            .filter(|(node, state, _)| self.owners.contains(node) && !joined.is_same(state));
        let repairs: Vec<_> = stale
            .map(|(to, state, _)| GetAction::Repair {
                to,
                delta: joined.missing_in(state),
            })
            .collect();
        self.actions.extend(repairs);
    }

    fn answers(&self) -> Vec<Answer> {
        self.asked
            .iter()
            .map(|(node, ask)| {
                let kind = match ask {
                    Ask::Answered(_) | Ask::Same { .. } if self.owners.contains(node) => {
                        AnswerKind::Replica
                    }
                    Ask::Answered(ReplicaState { marked: true, .. })
                    | Ask::Same { marked: true } => AnswerKind::Fallback,
                    Ask::Answered(_) | Ask::Same { .. } => {
                        AnswerKind::Failed("holds nothing for the key".to_owned())
                    }
                    Ask::Failed(reason) => AnswerKind::Failed(reason.clone()),
                    Ask::Pending => AnswerKind::Silent,
                };
                Answer { node: *node, kind }
            })
            .collect()
    }
}
