//! Refuses requests with headers that would change their meaning but are not supported. Ignoring
//! them would do something else than the client asked for.

use axum::extract::{FromRequestParts, Request};
use axum::http::header::{
    CONTENT_ENCODING, CONTENT_RANGE, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE,
    TRANSFER_ENCODING,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;

use crate::problem::Problem;

/// Refuses a request whose body the routes would misread.
pub(crate) async fn refuse(request: Request, next: Next) -> Result<Response, Problem> {
    check_coding(request.method(), request.headers())?;
    Ok(next.run(request).await)
}

fn check_coding(method: &Method, headers: &HeaderMap) -> Result<(), Problem> {
    if matches!(*method, Method::PUT | Method::POST) {
        check_body(headers)?;
    }
    // The framing of the message has already been decoded.
    if let Some(coding) = other_than(headers, &TRANSFER_ENCODING, "chunked") {
        let detail = format!("transfer-encoding: {coding}, but only chunked is supported");
        return Err(Problem::new(StatusCode::NOT_IMPLEMENTED, detail));
    }
    Ok(())
}

/// Refuses conditions, for the routes of many keys or items. On a read, only `if-match` is refused.
/// A cache may send the others, and the whole response is a correct answer to it.
pub(crate) async fn refuse_conditions(request: Request, next: Next) -> Result<Response, Problem> {
    check_conditions(request.method(), request.headers())?;
    Ok(next.run(request).await)
}

fn check_conditions(method: &Method, headers: &HeaderMap) -> Result<(), Problem> {
    let refused: &[_] = if method.is_safe() {
        &[IF_MATCH]
    } else {
        &[IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE]
    };
    if let Some(name) = refused.iter().find(|name| headers.contains_key(*name)) {
        let detail = format!("{name}: only the request for a single key can have a condition");
        return Err(Problem::bad_request(detail));
    }
    Ok(())
}

/// An extractor that checks the coding and the conditions of a watch. A middleware would keep its
/// memory for as long as the watch waits.
pub(crate) struct Supported;

impl<S: Sync> FromRequestParts<S> for Supported {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        check_coding(&parts.method, &parts.headers)?;
        check_conditions(&parts.method, &parts.headers)?;
        Ok(Self)
    }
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
