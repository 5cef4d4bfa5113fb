//! The version of a linearizable key as the entity tag of a response.

use axum::http::header::ETAG;
use axum::response::Response;

/// Adds the entity tag of a version to a response, if the key has one.
pub(crate) fn tagged(mut response: Response, version: Option<u64>) -> Response {
    let tag = version.filter(|version| *version > 0);
    if let Some(tag) = tag.and_then(|version| format!("\"{version}\"").parse().ok()) {
        response.headers_mut().insert(ETAG, tag);
    }
    response
}
