//! Converts keys, states and causal contexts to their form in messages between nodes, and back.
//!
//! A *state* is all that a replica has of a key: its values and their context. A *delta* is a state
//! that a write sends to the replicas, to be merged into theirs.

use bytes::Bytes;
use dynamokv_storage::{Delta, ObjectKey, State, decode_state, encode_state};
use dynamokv_vclock::CausalContext;

use crate::convert::required;
use crate::{Error, Result, pb};

impl From<&ObjectKey> for pb::ObjectKey {
    fn from(key: &ObjectKey) -> Self {
        let (keyspace, key) = key.name();
        Self {
            keyspace: keyspace.into_owned(),
            key: key.into_owned(),
        }
    }
}

impl TryFrom<pb::ObjectKey> for ObjectKey {
    type Error = Error;

    fn try_from(message: pb::ObjectKey) -> Result<Self> {
        Self::from_name(&message.keyspace, message.key).map_err(|error| Error::field("key", error))
    }
}

/// Returns the key of a request. Every sender sets one.
pub(crate) fn key_from(message: Option<pb::ObjectKey>) -> Result<ObjectKey> {
    required("key", message)?.try_into()
}

/// Encodes a state. A key that was never written has no bytes.
pub(crate) fn state_bytes(state: &State) -> Bytes {
    if state.context().is_empty() {
        Bytes::new()
    } else {
        encode_state(state).into()
    }
}

pub(crate) fn state_from(field: &'static str, bytes: &Bytes) -> Result<State> {
    if bytes.is_empty() {
        return Ok(State::new());
    }
    decode_state(bytes).map_err(|error| Error::field(field, error))
}

/// Like [`state_bytes`], but uses the bytes that the delta already has.
pub(crate) fn delta_bytes(delta: &Delta) -> Bytes {
    if delta.context().is_empty() {
        Bytes::new()
    } else {
        delta.bytes().clone()
    }
}

pub(crate) fn delta_from(bytes: Bytes) -> Result<Delta> {
    if bytes.is_empty() {
        return Ok(State::new().into());
    }
    Delta::decode(bytes).map_err(|error| Error::field("delta", error))
}

/// Encodes a context. An empty one has no bytes.
pub(crate) fn encode_context(context: &CausalContext) -> Bytes {
    let mut out = Vec::new();
    if !context.is_empty() {
        context.encode(&mut out);
    }
    out.into()
}

pub(crate) fn decode_context(bytes: &Bytes) -> Result<CausalContext> {
    if bytes.is_empty() {
        return Ok(CausalContext::new());
    }
    CausalContext::decode(bytes).map_err(|error| Error::field("context", error))
}
