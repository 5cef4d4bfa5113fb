//! Keeps degraded reads from the clients for Python and TypeScript that do not know their mark.
//!
//! Their `update` would overwrite a last-writer value that the read has missed, and they cannot ask
//! for a strict range. They send no version, so they are recognised by the form of their requests.

use axum::http::{HeaderMap, Uri, header};
use dynamokv_api::{ErrorKind, Failure, Reason};

use crate::path;

/// Fails if this request, whose result is degraded, has the form of an older client's.
pub(crate) fn check_degraded(uri: &Uri, headers: &HeaderMap) -> Result<(), Failure> {
    let accept = headers.get(header::ACCEPT);
    let accepts_only_json = accept.is_some_and(|accept| accept == "application/json");
    if !accepts_only_json || path::query_value(uri, "key").is_none() {
        return Ok(());
    }

    let message = "too few replicas have answered; retry later. To get a degraded result, upgrade \
                   the client, or send `Accept: application/json, application/problem+json`";
    Err(Failure::new(
        ErrorKind::NotApplied,
        Reason::Unreadable,
        message,
    ))
}
