//! The value of a key as replicas exchange it, and the adapter that sends it through a
//! [`ReplicaTransport`].
//!
//! A *state* is the siblings of a key with their causal context. A *delta* is the state that one
//! write produces, which each replica merges into its own.
//!
//! The generic coordinator in `replication` works with any value that merges, and `Object` is that
//! value here. `planted::is` switches on a deliberate bug, which tests must find.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_replication::{Found, Merge, Read, Transport, Write};
use dynamokv_ring::NodeId;
#[cfg(feature = "planted-bugs")]
use dynamokv_storage::planted;
use dynamokv_storage::{Delta, Incoming, ObjectKey, State, StateHash};
use futures_util::{FutureExt, Stream, StreamExt};

use crate::{ReplicaError, ReplicaRead, ReplicaTransport, ReplicaWrite};

/// The siblings of a key, or some of them.
#[derive(Debug, Clone)]
pub(crate) enum Object {
    /// As it was read. Boxed, since each layer moves its requests and answers.
    State(Box<State>),
    /// As it was written: encoded once, for all replicas and their records.
    Delta(Delta),
}

impl Object {
    fn state(&self) -> &State {
        match self {
            Self::State(state) => state,
            Self::Delta(delta) => delta,
        }
    }

    /// The delta of a client's write.
    pub(crate) fn delta(&self) -> Option<&Delta> {
        match self {
            Self::State(_) => None,
            Self::Delta(delta) => Some(delta),
        }
    }

    pub(crate) fn into_state(self) -> State {
        match self {
            Self::State(state) => *state,
            Self::Delta(delta) => State::clone(&delta),
        }
    }

    fn into_delta(self) -> Delta {
        match self {
            Self::State(state) => (*state).into(),
            Self::Delta(delta) => delta,
        }
    }
}

impl From<State> for Object {
    fn from(state: State) -> Self {
        Self::State(Box::new(state))
    }
}

impl<'a> From<&'a Object> for Incoming<'a> {
    fn from(object: &'a Object) -> Self {
        match object {
            Object::State(state) => state.as_ref().into(),
            Object::Delta(delta) => delta.into(),
        }
    }
}

impl PartialEq for Object {
    fn eq(&self, other: &Self) -> bool {
        self.state().is_same(other.state())
    }
}

impl Merge for Object {
    fn merge(&mut self, other: &Self) {
        if let Self::Delta(delta) = self {
            *self = State::clone(delta).into();
        }
        if let Self::State(state) = self {
            state.merge(other.state());
        }
    }

    fn missing_in(&self, older: &Self) -> Self {
        self.state().missing_in(older.state()).into()
    }
}

/// A [`ReplicaTransport`] as the [`Transport`] of objects.
pub(crate) struct ObjectTransport<T>(pub(crate) Arc<T>);

impl<T: ReplicaTransport> Transport<ObjectKey, Object> for ObjectTransport<T> {
    fn write(
        &self,
        to: NodeId,
        request: Write<ObjectKey, Object>,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), ReplicaError>> + Send {
        self.0.write(to, object_write(request), timeout)
    }

    fn read(
        &self,
        to: NodeId,
        request: Read<ObjectKey>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Found<Object>, ReplicaError>> + Send {
        let answer = self.0.read(to, object_read(request), timeout);
        answer.map(|answer| answer.map(Found::from))
    }

    fn write_all(
        &self,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (Write<ObjectKey, Object>, Duration)>,
    ) -> impl Stream<Item = (usize, Result<(), ReplicaError>)> + Send {
        let requests = requests.map(|(request, timeout)| (object_write(request), timeout));
        self.0.write_all(to, requests)
    }

    fn read_all(
        &self,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (Read<ObjectKey>, Duration)>,
    ) -> impl Stream<Item = (usize, Result<Found<Object>, ReplicaError>)> + Send {
        let requests = requests.map(|(request, timeout)| (object_read(request), timeout));
        let answers = self.0.read_all(to, requests);
        answers.map(|(index, answer)| (index, answer.map(Found::from)))
    }
}

fn object_write(request: Write<ObjectKey, Object>) -> ReplicaWrite {
    let hint_for = request.hint_for;
    // Only repairs send a state. The planted bug marks them by a hint for the receiver itself.
    #[cfg(feature = "planted-bugs")]
    let hint_for = match request.value {
        Object::State(_) if planted::is("repair-overwrites") => request.to,
        _ => hint_for,
    };
    ReplicaWrite {
        fence: request.fence,
        key: request.key,
        delta: request.value.into_delta(),
        hint_for,
    }
}

fn object_read(request: Read<ObjectKey>) -> ReplicaRead {
    ReplicaRead {
        fence: request.fence,
        key: request.key,
        as_fallback: request.as_fallback,
        known: request.known.map(StateHash),
    }
}
