//! Converts forwarded writes and their results to protobuf and back. A node forwards the write of a
//! client to a replica of the key, which then coordinates it.
//!
//! A write travels by the method `ForwardPut`, or inside a `PeerCall` if it has options that
//! `ForwardPut` lacks, such as a deadline. Its *fence* tells which ring the sender knows.

use std::time::Duration;

use dynamokv_coordinator::{
    Error as PutError, Forwarded, Options, PutReply, PutRequest, Refusal, WriteOptions,
};
use dynamokv_ring::NodeId;
use dynamokv_vclock::HybridTime;

use super::fence::fence_from;
use super::object::{decode_context, encode_context, key_from, state_bytes, state_from};
use super::{all, mode_from, mode_into, saturating_u32, some_bytes};
use crate::convert::required;
use crate::pb::forward_put_response::Outcome;
use crate::pb::peer_reply::Outcome as Replied;
use crate::{Error, Result, pb};

impl From<Forwarded> for pb::ForwardPutRequest {
    fn from(forwarded: Forwarded) -> Self {
        (forwarded, WriteOptions::default()).into()
    }
}

impl From<(Forwarded, WriteOptions)> for pb::ForwardPutRequest {
    fn from((forwarded, write_options): (Forwarded, WriteOptions)) -> Self {
        let PutRequest {
            key,
            value,
            content_type,
            context,
            return_values,
            idempotency_key,
            options,
        } = forwarded.put;
        Self {
            fence: Some(forwarded.fence.into()),
            key: Some((&key).into()),
            value,
            content_type: content_type.map(|text| text.to_string()),
            context: encode_context(&context),
            return_values,
            quorum: options.quorum.map(saturating_u32),
            mode: mode_into(options.mode),
            timeout_us: options
                .timeout
                .map(|time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX)),
            idempotency_key: idempotency_key.unwrap_or_default(),
            ttl_ms: options
                .ttl
                .map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)),
            last_writer: write_options.last_writer,
            time: write_options.time.map(|time| time.0),
            expires_ms: write_options.expires_ms,
            repeated: write_options.repeated,
        }
    }
}

impl TryFrom<pb::ForwardPutRequest> for (Forwarded, WriteOptions) {
    type Error = Error;

    fn try_from(message: pb::ForwardPutRequest) -> Result<Self> {
        let mut write_options = WriteOptions::default();
        write_options.last_writer = message.last_writer;
        write_options.repeated = message.repeated;
        write_options.time = message.time.map(HybridTime);
        write_options.expires_ms = message.expires_ms;
        Ok((message.try_into()?, write_options))
    }
}

impl TryFrom<pb::ForwardPutRequest> for Forwarded {
    type Error = Error;

    fn try_from(message: pb::ForwardPutRequest) -> Result<Self> {
        let options = Options {
            quorum: message.quorum.map(|quorum| quorum as usize),
            mode: mode_from(message.mode)?,
            timeout: message.timeout_us.map(Duration::from_micros),
            ttl: message.ttl_ms.map(Duration::from_millis),
        };
        Ok(Self {
            fence: fence_from(message.fence)?,
            put: PutRequest {
                key: key_from(message.key)?,
                value: message.value,
                content_type: message.content_type.map(Into::into),
                context: decode_context(&message.context)?,
                return_values: message.return_values,
                idempotency_key: some_bytes(message.idempotency_key),
                options,
            },
        })
    }
}

impl From<&PutReply> for pb::ForwardedReply {
    fn from(reply: &PutReply) -> Self {
        Self {
            context: encode_context(&reply.context),
            state: reply.state.as_ref().map(state_bytes),
            answers: reply.answers.iter().map(Into::into).collect(),
            coordinator: reply.coordinator.0,
        }
    }
}

impl TryFrom<pb::ForwardedReply> for PutReply {
    type Error = Error;

    fn try_from(message: pb::ForwardedReply) -> Result<Self> {
        Ok(Self {
            context: decode_context(&message.context)?,
            state: message
                .state
                .map(|bytes| state_from("state", &bytes))
                .transpose()?,
            answers: all(message.answers)?,
            coordinator: NodeId(message.coordinator),
        })
    }
}

/// Encodes the result of a forwarded write.
pub(crate) fn forwarded_outcome(result: Result<PutReply, PutError>) -> Outcome {
    let error = match result {
        Ok(reply) => return Outcome::Reply((&reply).into()),
        Err(error) => error,
    };
    if let PutError::Refused(refusal) = &error
        && let Ok(refusal) = pb::Refusal::try_from(*refusal)
    {
        return Outcome::Refused(refusal);
    }
    let mut sent = pb::ForwardedError {
        kind: pb::ErrorKind::from(error.kind()).into(),
        ..pb::ForwardedError::default()
    };
    match error {
        // The error came from a further node, whose id and details are passed on.
        PutError::Reported {
            node,
            message,
            reason,
            limit,
            ..
        } => {
            sent.node = Some(node.0);
            sent.message = message;
            sent.reason = reason.into();
            sent.limit = limit;
        }
        error => sent.message = error.to_string(),
    }
    Outcome::Error(sent)
}

/// Decodes the result that `node` returned. A refusal stays [`PutError::Refused`]; any other error
/// becomes [`PutError::Reported`].
pub(crate) fn forwarded_result(
    node: NodeId,
    outcome: Option<Outcome>,
) -> Result<Result<PutReply, PutError>> {
    Ok(match required("outcome", outcome)? {
        Outcome::Reply(reply) => Ok(reply.try_into()?),
        Outcome::Refused(refusal) => Err(PutError::Refused(Refusal::try_from(refusal)?)),
        Outcome::Error(error) => Err(PutError::Reported {
            node: error.node.map_or(node, NodeId),
            kind: error.kind().into(),
            message: error.message,
            reason: error.reason.into(),
            limit: error.limit,
        }),
    })
}

/// As [`forwarded_outcome`], for the reply to a `PeerCall`. That can also say that the deadline of
/// the write has passed, and what time it is.
pub(crate) fn forwarded_reply(result: Result<PutReply, PutError>) -> pb::PeerReply {
    let outcome = match result {
        Err(PutError::DeadlinePassed { clock_ms }) => Replied::TooLateClockMs(clock_ms),
        result => Replied::Forwarded(pb::ForwardPutResponse {
            outcome: Some(forwarded_outcome(result)),
        }),
    };
    pb::PeerReply {
        outcome: Some(outcome),
    }
}

/// Decodes a [`forwarded_reply`].
pub(crate) fn replied_result(
    node: NodeId,
    reply: pb::PeerReply,
) -> Result<Result<PutReply, PutError>> {
    match required("outcome", reply.outcome)? {
        Replied::Forwarded(response) => forwarded_result(node, response.outcome),
        Replied::TooLateClockMs(clock_ms) => Ok(Err(PutError::DeadlinePassed { clock_ms })),
    }
}
