//! Converts the messages by which a node lists the keys of a replica to protobuf and back. A
//! request has a *fence*, which tells which ring the sender knows.

use dynamokv_coordinator::{Fence, ReplicaError};
use dynamokv_ring::PartitionId;
use dynamokv_storage::{Keyspace, StateHash};

use super::fence::fence_from;
use super::handoff::{further_partitions, partition_numbers};
use super::object::key_from;
use super::{from_halves, halves, saturating_u32, saturating_usize};
use crate::convert::{required, unreadable};
use crate::pb::fetch_keys_response::Outcome;
use crate::{Error, KeyScan, KeyState, KeyStates, Result, pb};

impl From<(Fence, &KeyScan)> for pb::FetchKeysRequest {
    fn from((fence, scan): (Fence, &KeyScan)) -> Self {
        Self {
            fence: Some(fence.into()),
            keyspace: scan.keyspace.stored_name().to_owned(),
            partition: scan.partition.0,
            after: scan.after.as_ref().map(Into::into),
            limit: scan.limit as u64,
            further: partition_numbers(&scan.further),
            prefix: scan.prefix.clone(),
            partition_keys: scan.partition_keys,
        }
    }
}

impl TryFrom<pb::FetchKeysRequest> for (Fence, KeyScan) {
    type Error = Error;

    fn try_from(message: pb::FetchKeysRequest) -> Result<Self> {
        let keyspace = Keyspace::from_stored_name(&message.keyspace);
        let scan = KeyScan {
            keyspace: keyspace.map_err(|error| Error::field("keyspace", error))?,
            partition: PartitionId(message.partition),
            after: message.after.map(|key| key_from(Some(key))).transpose()?,
            limit: saturating_usize(message.limit),
            further: further_partitions(message.partition, message.further)?,
            prefix: message.prefix,
            partition_keys: message.partition_keys,
        };
        Ok((fence_from(message.fence)?, scan))
    }
}

impl From<&KeyState> for pb::KeyState {
    fn from(state: &KeyState) -> Self {
        let (hash_high, hash_low) = halves(state.hash.0);
        Self {
            key: Some((&state.key).into()),
            hash_high,
            hash_low,
            live: state.live,
        }
    }
}

impl TryFrom<pb::KeyState> for KeyState {
    type Error = Error;

    fn try_from(message: pb::KeyState) -> Result<Self> {
        Ok(Self {
            key: key_from(message.key)?,
            hash: StateHash(from_halves(message.hash_high, message.hash_low)),
            live: message.live,
        })
    }
}

impl From<Result<KeyStates, ReplicaError>> for pb::FetchKeysResponse {
    fn from(answer: Result<KeyStates, ReplicaError>) -> Self {
        let outcome = match answer {
            Ok(states) => Outcome::Page(pb::KeyStates {
                keys: states.keys.iter().map(Into::into).collect(),
                next: states.next.as_ref().map(Into::into),
                further: saturating_u32(states.further),
            }),
            Err(error) => Outcome::Failure(error.into()),
        };
        Self {
            outcome: Some(outcome),
        }
    }
}

impl TryFrom<pb::FetchKeysResponse> for KeyStates {
    type Error = ReplicaError;

    fn try_from(message: pb::FetchKeysResponse) -> Result<Self, ReplicaError> {
        let page = match required("outcome", message.outcome).map_err(unreadable)? {
            Outcome::Page(page) => page,
            Outcome::Failure(failure) => return Err(failure.into()),
        };
        let next = page.next.map(|key| key_from(Some(key))).transpose();
        Ok(Self {
            keys: super::all(page.keys).map_err(unreadable)?,
            next: next.map_err(unreadable)?,
            further: page.further as usize,
        })
    }
}
