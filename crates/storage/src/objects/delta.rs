//! Deltas: the changes that replicas send to each other.
//!
//! A *state* is the concurrent values of a key with their causal context. A delta is a small state,
//! and a replica applies it by a *join*, which merges two states. The encoding is *canonical*:
//! equal states have equal bytes.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;

use crate::Result;
use crate::objects::value::{State, decode_state, encode_state};

/// Change of a write that other replicas join, with its canonical encoding. The bytes are made once
/// and used for all messages, and for the records of replicas that have no other values of the key.
/// Cheap to clone.
///
/// ```
/// use dynamokv_storage::{Delta, State, Value};
/// use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};
///
/// let dot = Dot::new(ActorId::new(1, Epoch(1)), 1);
/// let delta = Delta::from(State::delta(dot, Value::new(HybridTime(1), "tea"), &CausalContext::new()));
/// assert_eq!(Delta::decode(delta.bytes().clone())?, delta);
/// # Ok::<_, dynamokv_storage::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Delta {
    state: Arc<State>,
    bytes: Bytes,
    write: Option<u128>,
}

impl Delta {
    /// Decodes [`bytes`](Self::bytes) and keeps them.
    ///
    /// # Errors
    /// [`Error::InvalidState`](crate::Error::InvalidState) if they are no canonical encoding.
    pub fn decode(bytes: Bytes) -> Result<Self> {
        let state = Arc::new(decode_state(&bytes)?);
        Ok(Self {
            state,
            bytes,
            write: None,
        })
    }

    /// `bytes` must be the canonical encoding of `state`.
    pub(crate) fn with_bytes(state: State, bytes: Bytes) -> Self {
        debug_assert_eq!(bytes, encode_state(&state));
        let state = Arc::new(state);
        Self {
            state,
            bytes,
            write: None,
        }
    }

    /// Adds the id of the write, by which replicas recognize a retry.
    #[must_use]
    pub fn of_write(self, write: u128) -> Self {
        let write = Some(write);
        Self { write, ..self }
    }

    /// Id of the write, if it may be retried. It is not part of the encoding or of comparisons.
    #[must_use]
    pub fn write(&self) -> Option<u128> {
        self.write
    }

    /// The canonical encoding.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

impl From<State> for Delta {
    fn from(state: State) -> Self {
        let bytes = encode_state(&state).into();
        Self::with_bytes(state, bytes)
    }
}

impl Deref for Delta {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl PartialEq for Delta {
    fn eq(&self, other: &Self) -> bool {
        self.state == other.state
    }
}

impl Eq for Delta {}

/// Returns whether `joined`, a join of `part` and others, equals `part`. O(entries).
pub(crate) fn is_all_of(part: &State, joined: &State) -> bool {
    // Equal contexts are not enough. If a join would remove all values, it keeps the latest one
    // instead, which need not be that of `part`.
    let first = |state: &State| state.values().next().map(|(dot, _)| *dot);
    part.len() == joined.len() && part.has_same_context(joined) && first(part) == first(joined)
}

/// A state to join: a [`State`], or a [`Delta`] whose bytes are reused if the result equals it.
#[derive(Clone, Copy, Debug)]
pub struct Incoming<'a> {
    pub(crate) state: &'a State,
    pub(crate) bytes: Option<&'a [u8]>,
}

impl<'a> From<&'a State> for Incoming<'a> {
    fn from(state: &'a State) -> Self {
        Self { state, bytes: None }
    }
}

impl<'a> From<&'a Delta> for Incoming<'a> {
    fn from(delta: &'a Delta) -> Self {
        Self {
            state: &delta.state,
            bytes: Some(&delta.bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::strategies::{deltas, joined};

    proptest! {
        #[test]
        fn is_all_of_means_equal_states(deltas in deltas(), known: u8) {
            let part = deltas.iter().enumerate().filter(|(nth, _)| known >> nth & 1 == 1);
            let part = joined(part.map(|(_, delta)| delta));
            let whole = joined(&deltas);
            prop_assert_eq!(is_all_of(&part, &whole), part == whole);
        }
    }
}
