//! Converts the reads and writes that a coordinator sends to a replica to protobuf and back.
//!
//! Each has two forms: a gRPC call of its own (`InternalPut`, `InternalGet`), and a
//! `ReplicaRequest` on the replication stream to the node. A *fence* tells which ring the sender
//! knows, and a *delta* is the state that a write merges into a copy. A copy is *marked* if its
//! node holds it as a hint. A read may name the hash of a `known` copy, and then gets `Same` in
//! place of an equal one.
//!
//! A large copy is read in *parts*. The causal context of the parts so far (`after`) tells where
//! the next one begins. The *write id* of a delta lets a replica recognize a retry.

use std::num::NonZeroUsize;

use dynamokv_coordinator::{
    Fence, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaState, ReplicaWrite,
};
use dynamokv_ring::NodeId;
use dynamokv_storage::{Delta, ObjectKey, Part, StateHash};
use dynamokv_vclock::CausalContext;

use super::fence::fence_from;
use super::object::{
    decode_context, delta_bytes, delta_from, encode_context, key_from, state_bytes, state_from,
};
use super::{from_halves, halves, saturating_usize};
use crate::convert::{required, unreadable};
use crate::pb::replica_result;
use crate::{Error, Result, pb};

impl From<&ReplicaWrite> for pb::InternalPutRequest {
    fn from(write: &ReplicaWrite) -> Self {
        Self {
            fence: Some(write.fence.into()),
            key: Some((&write.key).into()),
            delta: delta_bytes(&write.delta),
            hint_for: write.hint_for.map(|node| node.0),
            write: write_id_of(&write.delta),
        }
    }
}

impl TryFrom<pb::InternalPutRequest> for ReplicaWrite {
    type Error = Error;

    fn try_from(message: pb::InternalPutRequest) -> Result<Self> {
        Ok(Self {
            fence: fence_from(message.fence)?,
            key: key_from(message.key)?,
            delta: written_by(delta_from(message.delta)?, message.write),
            hint_for: message.hint_for.map(NodeId),
        })
    }
}

fn write_id_of(delta: &Delta) -> Option<pb::WriteId> {
    let (high, low) = halves(delta.write()?);
    Some(pb::WriteId { high, low })
}

fn written_by(delta: Delta, write: Option<pb::WriteId>) -> Delta {
    match write {
        Some(write) => delta.of_write(from_halves(write.high, write.low)),
        None => delta,
    }
}

impl From<&ReplicaRead> for pb::InternalGetRequest {
    fn from(read: &ReplicaRead) -> Self {
        Self {
            fence: Some(read.fence.into()),
            key: Some((&read.key).into()),
            as_fallback: read.as_fallback,
            known: read.known.map(Into::into),
        }
    }
}

impl TryFrom<pb::InternalGetRequest> for ReplicaRead {
    type Error = Error;

    fn try_from(message: pb::InternalGetRequest) -> Result<Self> {
        Ok(Self {
            fence: fence_from(message.fence)?,
            key: key_from(message.key)?,
            as_fallback: message.as_fallback,
            known: message.known.map(Into::into),
        })
    }
}

/// A request of a replication stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Replicated {
    Write(ReplicaWrite),
    Read(ReplicaRead, WantedPart),
}

/// The part of a copy that the requester wants. Nodes of earlier releases ask for the whole copy.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct WantedPart {
    after: CausalContext,
    bytes_max: Option<NonZeroUsize>,
}

impl WantedPart {
    /// Returns the wanted part of a copy.
    pub(crate) fn of(&self, copy: ReplicaState) -> pb::ReplicaState {
        let Some(bytes_max) = self.bytes_max else {
            return (&copy).into();
        };
        let part = Part::after(copy.state, &self.after, bytes_max.get());
        pb::ReplicaState {
            state: state_bytes(&part.state),
            marked: copy.marked,
            more: part.more,
        }
    }
}

/// Requests the part of a copy that follows `after`.
pub(crate) fn part_wanted(
    read: &ReplicaRead,
    after: &CausalContext,
    bytes_max: usize,
) -> pb::ReplicaRequest {
    pb::ReplicaRequest {
        after: encode_context(after),
        part_bytes_max: bytes_max as u64,
        ..read.into()
    }
}

/// Decodes a request of a stream. The message that contains it has the fence.
pub(crate) fn replicated_from(fence: Fence, message: pb::ReplicaRequest) -> Result<Replicated> {
    let key = ObjectKey::from_name(&message.keyspace, message.key);
    let key = key.map_err(|error| Error::field("key", error))?;
    Ok(match message.delta {
        Some(delta) => {
            let delta = delta_from(delta)?;
            Replicated::Write(ReplicaWrite {
                fence,
                key,
                delta: written_by(delta, message.write),
                hint_for: message.hint_for.map(NodeId),
            })
        }
        None => Replicated::Read(
            ReplicaRead {
                fence,
                key,
                as_fallback: message.as_fallback,
                known: message.known.map(Into::into),
            },
            WantedPart {
                after: decode_context(&message.after)?,
                bytes_max: NonZeroUsize::new(saturating_usize(message.part_bytes_max)),
            },
        ),
    })
}

/// The id stays 0: the stream sets it.
impl From<&ReplicaWrite> for pb::ReplicaRequest {
    fn from(write: &ReplicaWrite) -> Self {
        Self {
            delta: Some(delta_bytes(&write.delta)),
            hint_for: write.hint_for.map(|node| node.0),
            write: write_id_of(&write.delta),
            ..request_for(&write.key)
        }
    }
}

impl From<&ReplicaRead> for pb::ReplicaRequest {
    fn from(read: &ReplicaRead) -> Self {
        Self {
            as_fallback: read.as_fallback,
            known: read.known.map(Into::into),
            ..request_for(&read.key)
        }
    }
}

fn request_for(key: &ObjectKey) -> pb::ReplicaRequest {
    let (keyspace, key) = key.name();
    pb::ReplicaRequest {
        keyspace: keyspace.into_owned(),
        key: key.into_owned(),
        ..Default::default()
    }
}

/// Decodes the answer to a read.
pub(crate) fn copy_of(
    outcome: Option<replica_result::Outcome>,
) -> Result<ReplicaAnswer, ReplicaError> {
    use replica_result::Outcome;
    match required("outcome", outcome).map_err(unreadable)? {
        Outcome::State(state) => Ok(ReplicaAnswer::Copy(state.try_into().map_err(unreadable)?)),
        Outcome::SameAndMarked(marked) => Ok(ReplicaAnswer::Same { marked }),
        Outcome::Failure(failure) => Err(failure.into()),
    }
}

impl From<StateHash> for pb::StateHash {
    fn from(StateHash(hash): StateHash) -> Self {
        let (high, low) = halves(hash);
        Self { high, low }
    }
}

impl From<pb::StateHash> for StateHash {
    fn from(pb::StateHash { high, low }: pb::StateHash) -> Self {
        Self(from_halves(high, low))
    }
}

impl From<Result<ReplicaAnswer, ReplicaError>> for pb::InternalGetResponse {
    fn from(answer: Result<ReplicaAnswer, ReplicaError>) -> Self {
        use pb::internal_get_response::Outcome;
        let outcome = match answer {
            Ok(ReplicaAnswer::Copy(copy)) => Outcome::State((&copy).into()),
            Ok(ReplicaAnswer::Same { marked }) => Outcome::SameAndMarked(marked),
            Err(error) => Outcome::Failure(error.into()),
        };
        Self {
            outcome: Some(outcome),
        }
    }
}

impl TryFrom<pb::InternalGetResponse> for ReplicaAnswer {
    type Error = ReplicaError;

    fn try_from(message: pb::InternalGetResponse) -> Result<Self, ReplicaError> {
        use pb::internal_get_response::Outcome;
        copy_of(message.outcome.map(|outcome| match outcome {
            Outcome::State(state) => replica_result::Outcome::State(state),
            Outcome::SameAndMarked(marked) => replica_result::Outcome::SameAndMarked(marked),
            Outcome::Failure(failure) => replica_result::Outcome::Failure(failure),
        }))
    }
}

impl From<&ReplicaState> for pb::ReplicaState {
    fn from(copy: &ReplicaState) -> Self {
        Self {
            state: state_bytes(&copy.state),
            marked: copy.marked,
            more: false,
        }
    }
}

impl TryFrom<pb::ReplicaState> for ReplicaState {
    type Error = Error;

    fn try_from(message: pb::ReplicaState) -> Result<Self> {
        Ok(Self {
            state: state_from("state", &message.state)?,
            marked: message.marked,
        })
    }
}
