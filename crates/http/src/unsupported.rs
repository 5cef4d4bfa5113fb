//! Refuses requests with headers that would change their meaning but are not supported. Ignoring
//! them would do something else than the client asked for.

use axum::extract::Request;
use axum::http::header::{
    CONTENT_ENCODING, CONTENT_RANGE, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH,
    IF_UNMODIFIED_SINCE, TRANSFER_ENCODING,
};
use axum::http::{HeaderMap, HeaderName, Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;

use crate::context::CONTEXT_HEADER;
use crate::problem::Problem;

/// Refuses requests that have such a header.
pub(crate) async fn refuse(request: Request, next: Next) -> Result<Response, Problem> {
    let headers = request.headers();
    check_conditions(request.method().is_safe(), headers)?;
    if request.method() == Method::PUT {
        check_body(headers)?;
    }
    Ok(next.run(request).await)
}

fn check_conditions(is_read: bool, headers: &HeaderMap) -> Result<(), Problem> {
    let counts = |name: &&HeaderName| match headers.get(*name) {
        None => false,
        // See `condition`.
        Some(_) if !is_read && [IF_MATCH, IF_NONE_MATCH].contains(name) => false,
        // Caches send the tag or date of an earlier response. The whole value is correct for them.
        Some(value) if is_read && **name == IF_NONE_MATCH => value == "*",
        Some(_) => !is_read || **name != IF_MODIFIED_SINCE,
    };
    let Some(name) = CONDITIONS.iter().find(counts) else {
        return Ok(());
    };
    let detail = format!(
        "{name}: not supported; send the {CONTEXT_HEADER} of a read, and the write replaces only the values read"
    );
    Err(Problem::new(StatusCode::NOT_IMPLEMENTED, detail))
}

/// Refuses a body that is not the value itself.
fn check_body(headers: &HeaderMap) -> Result<(), Problem> {
    if headers.contains_key(CONTENT_RANGE) {
        let detail = "content-range: not supported; send the whole value";
        return Err(Problem::bad_request(detail));
    }
    if let Some(coding) = other_than(headers, &CONTENT_ENCODING, "identity") {
        let detail = format!(
            "content-encoding: {coding} is not supported, because reads do not return it; send the value without encoding"
        );
        return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail));
    }
    // The framing of the message has already been decoded.
    if let Some(coding) = other_than(headers, &TRANSFER_ENCODING, "chunked") {
        let detail = format!("transfer-encoding: {coding}, but only chunked is supported");
        return Err(Problem::new(StatusCode::NOT_IMPLEMENTED, detail));
    }
    Ok(())
}

/// Returns the first coding in the headers of this name that is not `plain`.
fn other_than(headers: &HeaderMap, name: &HeaderName, plain: &str) -> Option<String> {
    let values = headers.get_all(name).iter();
    let values = values.map(|value| String::from_utf8_lossy(value.as_bytes()).to_lowercase());
    let codings = values.collect::<Vec<_>>().join(",");
    let mut codings = codings.split(',').map(str::trim);
    let other = codings.find(|coding| !coding.is_empty() && *coding != plain);
    other.map(str::to_owned)
}

const CONDITIONS: [HeaderName; 4] = [
    IF_MATCH,
    IF_NONE_MATCH,
    IF_MODIFIED_SINCE,
    IF_UNMODIFIED_SINCE,
];
