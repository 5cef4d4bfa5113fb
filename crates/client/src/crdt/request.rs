//! Sends one request for a counter, set or map, and decides how it may be repeated.
//!
//! Invariant: an addition is sent again only after a failure that is certain to have had no effect.
//! It takes no stream, where the failure of another call would leave its outcome unknown.

use std::sync::Arc;

use bytes::Bytes;
use dynamokv_api::Failure;
use dynamokv_api::crdt::Elements;
use dynamokv_proto::pb::{self, crdt_request::Action};
use dynamokv_ring::Token;

use crate::prepare::{Prepared, mismatched_response};
use crate::retry::Kind;
use crate::shared::Shared;
use crate::{
    AttemptError, Details, Error, ErrorKind, Idempotency, Options, Reason, Reply, Request, Result,
    Transport,
};

/// Elements that a node writes in one round.
const ROUND_ELEMENTS: usize = 64;

impl<T: Transport> Shared<T> {
    /// Sends a request whose operation is a [`Crdt`](dynamokv_api::crdt::Crdt) to an owner.
    pub(crate) async fn call_crdt(
        self: &Arc<Self>,
        request: dynamokv_api::Request,
        mut options: Options,
    ) -> Result<Elements> {
        let token = Token::of(request.keyspace().as_bytes(), &request.key);
        let is_write = request.method().is_write();
        let message = pb::CrdtRequest::try_from(request).map_err(invalid)?;

        let repeatable = is_repeatable_write(&message) && options.idempotency != Idempotency::Off;
        // Counting is slow at every node, so a hedge would only double its cost.
        options.hedge &= !matches!(message.action, Some(Action::Size(_)));

        let prepared = Prepared {
            token,
            kind: match is_write {
                true => Kind::Write { repeatable },
                false => Kind::Read,
            },
            request: Request::Crdt(message),
        };
        let completed = self.call(prepared, &options).await?;
        let Reply::Crdt(response) = completed.reply else {
            return Err(mismatched_response(completed.attempts));
        };

        let mut elements = Elements::from(response);
        elements.degraded = completed.marks.degraded;
        Ok(elements)
    }
}

/// Returns whether the request is a write that takes an idempotency key.
pub(crate) fn is_repeatable_write(request: &pb::CrdtRequest) -> bool {
    matches!(
        request.action,
        Some(Action::Put(_) | Action::Remove(_) | Action::Delete(_))
    )
}

/// Returns whether ending an attempt early gains nothing: no other attempt follows an unanswered
/// addition, and a write of several rounds would begin anew.
pub(crate) fn needs_long_attempts(request: &pb::CrdtRequest) -> bool {
    match &request.action {
        Some(Action::Add(_)) => true,
        Some(Action::Put(put)) => put.entries.len() > ROUND_ELEMENTS,
        Some(Action::Remove(remove)) => remove.names.len() > ROUND_ELEMENTS,
        _ => false,
    }
}

/// Returns the approximate size of a request in bytes.
pub(crate) fn bytes_of(request: &pb::CrdtRequest) -> usize {
    let of_entry = |entry: &pb::CrdtEntry| entry.name.len() + entry.value.len();
    let of_action = match &request.action {
        Some(Action::Put(put)) => put.entries.iter().map(of_entry).sum(),
        Some(Action::Get(listed) | Action::Remove(listed)) => {
            listed.names.iter().map(Bytes::len).sum()
        }
        _ => 0,
    };
    request.key.len() + of_action
}

/// Returns the error for a server that lacks the service `Store`.
pub(crate) fn unsupported() -> AttemptError {
    let message = "its release has no counters, sets and maps; upgrade all nodes and gateways";
    let failure = Failure::new(ErrorKind::Precondition, Reason::FeatureOff, message);
    AttemptError::said(failure, None)
}

/// Returns the error of a request that is refused before it is sent.
pub(super) fn invalid(failure: Failure) -> Error {
    Error::Invalid(Details::of(failure, 0))
}
