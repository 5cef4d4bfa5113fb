//! Adds a problem description (RFC 9457) to the response for a request that hyper cannot parse.
//! Hyper answers such a request itself with a bare status, so `stream` passes the bytes that it
//! writes here.

use axum::http::StatusCode;
use bytes::Bytes;
use dynamokv_api::{Failure, Reason};

use crate::problem::Problem;

/// Returns the response to send instead, if `answer` is such a status.
pub(crate) fn with_description(answer: &[u8]) -> Option<Bytes> {
    let status = answer.strip_prefix(b"HTTP/1.1 ")?.first_chunk::<3>()?;
    let status = StatusCode::from_bytes(status).ok()?;
    let problem = match status {
        StatusCode::BAD_REQUEST => Problem::new(status, "the request is not valid HTTP/1.1"),
        StatusCode::URI_TOO_LONG => {
            let failure = Failure::beyond(Reason::Length, PATH_BYTES_MAX, PATH_TOO_LONG);
            Problem::of(status, failure)
        }
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => Problem::new(status, HEAD_TOO_LARGE),
        _ => return None,
    };

    // Responses of the routes have a body.
    let is_bare = answer.ends_with(b"\r\n\r\n") && has_no_body(answer);
    is_bare.then(|| refusal(status, &problem))
}

fn has_no_body(head: &[u8]) -> bool {
    let mut lines = head.split(|byte| *byte == b'\n');
    lines.any(|line| line.eq_ignore_ascii_case(b"content-length: 0\r"))
}

fn refusal(status: StatusCode, problem: &Problem) -> Bytes {
    let body = problem.to_json();
    let head = format!(
        "HTTP/1.1 {status}\r\ncontent-type: application/problem+json\r\ncontent-length: {}\r\n\
         cache-control: no-store\r\nconnection: close\r\n\r\n",
        body.len()
    );
    [head.into_bytes(), body].concat().into()
}

/// Limits of hyper, which cannot be changed.
const PATH_BYTES_MAX: u64 = 65_534;
const PATH_TOO_LONG: &str = "path and query: longer than 65,534 bytes; use gRPC for keys whose percent-encoded form is longer";
const HEAD_TOO_LARGE: &str = "head: more than 100 headers, or more than 417,792 bytes";
