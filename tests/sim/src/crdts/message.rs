//! The message of a call, and what its reply means.

use dynamokv::api::crdt::{Crdt, Elements};
use dynamokv::api::{DeleteKey, ErrorKind, Failure, Reason, Request};
use dynamokv::coordinator::QuorumMode;
use dynamokv::rpc::pb::{self, reply::Outcome};

use super::call::{Call, Object};
use crate::kv::Unanswered;

pub(super) fn operation_of(
    object: Object,
    index: usize,
    call: &Call,
) -> Result<pb::call::Operation, Failure> {
    let mut crdt = Crdt::new(object.kind, call.action.clone());
    if call.action.has_deadline() {
        crdt.attempt.idempotency_key = format!("@slot/{object} {index}/1").into();
        crdt.attempt.repeated = call.is_repeated();
    }

    let mut request = Request::new(object.keyspace(), object.to_string(), crdt.clone());
    request.quorum = (call.quorum.strict || !object.is_local).then_some(call.quorum.size as u32);
    if call.quorum.strict {
        request.mode = QuorumMode::Strict;
    }
    if !call.deletes_key {
        return Ok(pb::call::Operation::Crdt(request.try_into()?));
    }

    let mut delete = DeleteKey::default();
    delete.attempt = crdt.attempt;
    request.operation = delete.into();
    Ok(pb::call::Operation::DeleteKey(request.try_into()?))
}

pub(super) fn outcome_of(reply: Result<pb::Reply, Unanswered>) -> Result<Elements, Failure> {
    let reply = reply.map_err(|reason| {
        let kind = match reason {
            Unanswered::NotSent => ErrorKind::NotApplied,
            _ => ErrorKind::Unknown,
        };
        Failure::new(kind, Reason::Other, format!("{reason:?}"))
    })?;

    match reply.outcome {
        Some(Outcome::Crdt(message)) => {
            let mut response = Elements::from(message);
            response.degraded = reply.degraded;
            Ok(response)
        }
        Some(Outcome::DeleteRange(deleted)) if deleted.next.is_empty() => {
            let mut response = Elements::default();
            response.degraded = reply.degraded;
            Ok(response)
        }
        Some(Outcome::DeleteRange(_)) => Err(Failure::new(
            ErrorKind::Unknown,
            Reason::Other,
            "deleted in part",
        )),
        Some(Outcome::Failure(failure)) => Err(failure.into()),
        _ => Err(Failure::mismatch()),
    }
}

pub(super) fn may_be_applied(failure: &Failure) -> bool {
    matches!(failure.kind, ErrorKind::Unknown | ErrorKind::Internal)
}
