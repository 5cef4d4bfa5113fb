//! Prepares one request for a counter, set or map, and decides how it may be retried.
//!
//! Two writes take no idempotency key. An *addition* (`Action::Add`) adds to a number. A *string*
//! (`Action::Set`) replaces the bytes of a counter, as `SET` of Redis does.
//!
//! Invariant: these two are sent again only after a failure that is certain to have had no effect.
//! They never share a stream, where the failure of another call would leave their outcome unknown.

use bytes::Bytes;
use dynamokv_api::crdt::Elements;
use dynamokv_proto::pb::{self, crdt_request::Action};
use dynamokv_ring::Token;

use crate::prepare::{Prepared, mismatched_response};
use crate::retry::Kind;
use crate::wire::{Completed, Reply, Request};
use crate::{Idempotency, Options, Result};

/// Number of elements that a node writes at once, in one *round*. A longer request takes several.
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

/// Converts the response to a request for a counter, set or map.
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

/// Returns whether the request replaces what the node finds when it begins. A late attempt would
/// then undo newer writes, so it needs a [deadline](crate::deadline).
pub(crate) fn needs_deadline(request: &pb::CrdtRequest) -> bool {
    is_retryable_write(request) || matches!(request.action, Some(Action::Set(_)))
}

/// Returns whether ending an attempt early gains nothing. An unanswered addition or string is not
/// retried, and a write of several rounds would start again with its first round.
pub(crate) fn needs_long_attempts(request: &pb::CrdtRequest) -> bool {
    match &request.action {
        Some(Action::Add(_) | Action::Set(_)) => true,
        Some(Action::Put(put)) => put.entries.len() > ROUND_ELEMENTS,
        Some(Action::Remove(remove)) => remove.names.len() > ROUND_ELEMENTS,
        _ => false,
    }
}

/// Returns whether the request reads several elements. Such a read goes to the node that gets the
/// writes of its key, since only there does it see a write of several elements as a whole.
pub(crate) fn reads_several(request: &pb::CrdtRequest) -> bool {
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
