//! Reads the headers and options by which a caller retries or settles a write.
//!
//! After an unknown outcome, a caller sends the write again under the same idempotency key. It
//! marks that retry by `repeated`, or by `age_ms`, the time since the first attempt. To *settle* a
//! write is to get its result, or the promise that it will never be applied.

use std::time::Duration;

use axum::http::{HeaderMap, Uri};
use bytes::Bytes;
use dynamokv_api::{Action, Attempt, Failure, Mutation, Request};

use crate::path::query_value;

pub(crate) const DEADLINE_HEADER: &str = "dynamokv-deadline-ms";

/// Returns the mutation for an action, with the idempotency key and the deadline of the headers.
pub(crate) fn identify(
    action: Action,
    headers: &HeaderMap,
    repeated: bool,
    age_ms: Option<u64>,
) -> Result<Mutation, Failure> {
    let mut mutation = Mutation::new(action);
    let attempt = &mut mutation.attempt;
    attempt.repeated = repeated;
    attempt.age = age_ms.map(Duration::from_millis);
    attempt.deadline_ms = deadline_ms(headers)?;
    attempt.idempotency_key = idempotency_key(headers)?;

    check_key("idempotency-key", &mutation)?;
    Ok(mutation)
}

/// Returns the attempt of a write whose result is not remembered for retries, such as one to a set
/// or map. `age_ms` then only tells that it is a retry.
pub(crate) fn attempt(
    idempotency_key: Bytes,
    repeated: bool,
    age_ms: Option<u64>,
) -> Result<Attempt, Failure> {
    let repeated = repeated || age_ms.is_some();
    if repeated && idempotency_key.is_empty() {
        return Err(Failure::malformed(
            "idempotency-key: missing; a retry needs the idempotency key of its first attempt",
        ));
    }

    let mut attempt = Attempt::default();
    attempt.idempotency_key = idempotency_key;
    attempt.repeated = repeated;
    Ok(attempt)
}

/// Sets the deadline of the headers on an operation that needs one in every keyspace, such as the
/// delete of a range. A late attempt of that would remove newer data.
pub(crate) fn limit_removal(request: &mut Request, headers: &HeaderMap) -> Result<(), Failure> {
    if let Some(deadline) = request.operation.deadline_of_removal() {
        *deadline = deadline_ms(headers)?;
    }
    Ok(())
}

/// Returns the idempotency key of a request; empty if it has none.
pub(crate) fn idempotency_key(headers: &HeaderMap) -> Result<Bytes, Failure> {
    match headers.get("idempotency-key") {
        Some(key) if key.is_empty() => Err(Failure::malformed("idempotency-key: empty")),
        Some(key) => Ok(Bytes::copy_from_slice(key.as_bytes())),
        None => Ok(Bytes::new()),
    }
}

/// Returns the deadline of the writes of a request.
pub(crate) fn deadline_ms(headers: &HeaderMap) -> Result<Option<u64>, Failure> {
    let Some(header) = headers.get(DEADLINE_HEADER) else {
        return Ok(None);
    };

    let deadline_ms = header.to_str().ok().and_then(|text| text.parse().ok());
    deadline_ms.map(Some).ok_or_else(|| {
        Failure::malformed("dynamokv-deadline-ms: must be whole milliseconds since the Unix epoch")
    })
}

/// Refuses a write that asks for the outcome of an earlier attempt, but has no idempotency key.
/// `field` is the name of that key in the error.
pub(crate) fn check_key(field: &str, mutation: &Mutation) -> Result<(), Failure> {
    if mutation.attempt.idempotency_key.is_empty() && mutation.asks_for_outcome() {
        let message = format!(
            "{field}: missing; send the idempotency key of the write to retry \
            or settle"
        );
        return Err(Failure::malformed(message));
    }
    Ok(())
}

/// Returns the failure of a request that was refused before it was parsed. With `age_ms` or
/// `settle`, the caller asks about all attempts, and an earlier one may be applied. The outcome is
/// then unknown; see [`dynamokv_api::Request::unsent`].
pub(crate) fn unparsed(uri: &Uri, failure: Failure) -> Failure {
    let has = |name| query_value(uri, name).is_some();
    if has("age_ms") || has("settle") {
        return failure.of_retry();
    }
    failure
}
