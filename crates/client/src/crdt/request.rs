//! Prepares one request for a counter, set or map, and decides how it may be retried.
//!
//! Invariant: an addition or a string is sent again only after a failure that is certain to have had
//! no effect. It takes no stream, where the failure of another call would leave its outcome unknown.

use bytes::Bytes;
use dynamokv_api::crdt::Elements;
use dynamokv_proto::pb::{self, crdt_request::Action};
use dynamokv_ring::Token;

use crate::prepare::{Prepared, mismatched_response};
use crate::retry::Kind;
use crate::wire::{Completed, Reply, Request};
use crate::{Idempotency, Options, Result};

/// Elements that a node writes in one round.
const ROUND_ELEMENTS: usize = 64;

/// Decides how a request may be retried and hedged.
pub(crate) fn prepare(token: Token, message: pb::CrdtRequest, options: &mut Options) -> Prepared {
    // Counting is slow at every node, so a hedge would only double its cost.
    options.hedge &= !matches!(message.action, Some(Action::Size(_)));

    let kind = match message.action {
        Some(Action::Kinds(_) | Action::Get(_) | Action::List(_) | Action::Size(_)) => Kind::Read,
        _ => Kind::Write {
            retryable: is_retryable_write(&message) && options.idempotency != Idempotency::Off,
        },
    };
    Prepared {
        token,
        kind,
        request: Request::Crdt(message),
    }
}

pub(crate) fn elements(completed: Completed) -> Result<Elements> {
    let Reply::Crdt(response) = completed.reply else {
        return Err(mismatched_response(completed.attempts));
    };

    let mut elements = Elements::from(response);
    elements.degraded = completed.marks.degraded;
    elements.clock_ms = completed.marks.clock_ms;
    Ok(elements)
}

/// Returns whether the request is a write that takes an idempotency key.
pub(crate) fn is_retryable_write(request: &pb::CrdtRequest) -> bool {
    matches!(
        request.action,
        Some(Action::Put(_) | Action::Remove(_) | Action::Delete(_) | Action::Expire(_))
    )
}

/// Returns whether the request replaces what it reads, so that it must not begin late.
pub(crate) fn needs_deadline(request: &pb::CrdtRequest) -> bool {
    is_retryable_write(request) || matches!(request.action, Some(Action::Set(_)))
}

/// Returns whether ending an attempt early gains nothing: no other attempt follows an unanswered
/// addition or string, and a write of several rounds would begin anew.
pub(crate) fn needs_long_attempts(request: &pb::CrdtRequest) -> bool {
    match &request.action {
        Some(Action::Add(_) | Action::Set(_)) => true,
        Some(Action::Put(put)) => put.entries.len() > ROUND_ELEMENTS,
        Some(Action::Remove(remove)) => remove.names.len() > ROUND_ELEMENTS,
        _ => false,
    }
}

/// Returns whether the request reads several elements. It sees a write of several as a whole only
/// at the node of that write.
pub(crate) fn takes_turn(request: &pb::CrdtRequest) -> bool {
    match &request.action {
        Some(Action::Get(listed)) => listed.names.len() > 1,
        other => matches!(other, Some(Action::List(_))),
    }
}

/// Returns the approximate size of a request in bytes.
pub(crate) fn bytes_of(request: &pb::CrdtRequest) -> usize {
    let of_entry = |entry: &pb::CrdtEntry| entry.name.len() + entry.value.len();
    let of_action = match &request.action {
        Some(Action::Put(put)) => put.entries.iter().map(of_entry).sum(),
        Some(Action::Set(string)) => string.value.len(),
        Some(Action::Get(listed) | Action::Remove(listed)) => {
            listed.names.iter().map(Bytes::len).sum()
        }
        _ => 0,
    };
    request.key.len() + of_action
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_has_a_deadline_and_a_size_and_is_not_repeated() {
        let mut string = pb::CrdtString::default();
        string.value = "session".into();
        let mut message = pb::CrdtRequest::default();
        message.action = Some(Action::Set(string));

        let mut request = Request::Crdt(message);
        assert!(request.is_removal());
        assert_eq!(request.bytes(), 7);
        assert!(request.identity().is_none());
    }
}
