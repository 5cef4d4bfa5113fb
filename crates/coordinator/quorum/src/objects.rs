//! The keys and states of `dynamokv-storage`, as one instance of [`Key`], [`Merge`] and [`ReadOp`].
//!
//! A *state* is all that a replica stores for a key: its siblings and their causal context. The
//! *join* of states is their merge. A copy is *marked* if the node holds it as a hint.

use dynamokv_ring::{NodeId, Token};
use dynamokv_storage::{ObjectKey, State, join_states};

use crate::{Answer, Found, Key, Merge, ReadAction, ReadOp, ReadPlan, ReplicaError};

impl Key for ObjectKey {
    fn token(&self) -> Token {
        ObjectKey::token(self)
    }
}

impl Merge for State {
    fn merge(&mut self, other: &Self) {
        join_states(self, other);
    }

    fn is_same(&self, other: &Self) -> bool {
        State::is_same(self, other)
    }

    fn missing_in(&self, other: &Self) -> Self {
        State::missing_in(self, other)
    }
}

impl From<dynamokv_storage::Error> for ReplicaError {
    fn from(error: dynamokv_storage::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Answer of a replica that was asked for its copy.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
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
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ReplicaState {
    /// Its state; empty if the replica does not know the key.
    pub state: State,
    /// Whether the replica holds the key for another node, so that a hint exists.
    pub marked: bool,
}

/// A [`ReadAction`] of a [`GetOp`].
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
    Respond(GetOutcome),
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
pub struct GetOutcome {
    /// The join of the answers; `None` if fewer than R counted.
    pub state: Option<State>,
    /// The answers of the nodes so far.
    pub answers: Vec<Answer>,
}

impl<V: From<State>> From<ReplicaAnswer> for Found<V> {
    fn from(answer: ReplicaAnswer) -> Self {
        match answer {
            ReplicaAnswer::Copy(ReplicaState { state, marked }) => Self::Copy {
                value: (!state.is_unknown()).then(|| state.into()),
                held: marked,
                hash: None,
            },
            ReplicaAnswer::Same { marked } => Self::Same { held: marked },
        }
    }
}

/// A [`ReadOp`] of states, with an empty state in place of `None`.
#[derive(Debug, Clone)]
pub struct GetOp(ReadOp<State>);

impl GetOp {
    /// See [`ReadOp::new`].
    pub fn new(plan: ReadPlan) -> Self {
        Self(ReadOp::new(plan))
    }

    /// See [`ReadOp::start`].
    pub fn start(&mut self) {
        self.0.start();
    }

    /// See [`ReadOp::on_reply`].
    pub fn on_reply(&mut self, from: NodeId, result: Result<ReplicaAnswer, String>) {
        self.0.on_reply(from, result.map(Found::from));
    }

    /// See [`ReadOp::on_slow`].
    pub fn on_slow(&mut self) {
        self.0.on_slow();
    }

    /// See [`ReadOp::on_deadline`].
    pub fn on_deadline(&mut self) {
        self.0.on_deadline();
    }

    /// See [`ReadOp::poll_action`].
    pub fn poll_action(&mut self) -> Option<GetAction> {
        Some(match self.0.poll_action()? {
            ReadAction::Ask { node, as_fallback } => GetAction::Ask { node, as_fallback },
            ReadAction::Respond(outcome) => GetAction::Respond(GetOutcome {
                state: outcome.reached.then(|| outcome.value.unwrap_or_default()),
                answers: outcome.answers,
            }),
            ReadAction::Repair { to, delta } => GetAction::Repair { to, delta },
        })
    }

    /// See [`ReadOp::responded`].
    pub fn responded(&self) -> bool {
        self.0.responded()
    }

    /// See [`ReadOp::is_finished`].
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}
