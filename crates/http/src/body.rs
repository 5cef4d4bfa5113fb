//! The bodies of requests and responses, which may be large.

use std::time::Duration;

use axum::body::{Body, HttpBody, to_bytes};
use axum::http::StatusCode;
use bytes::Bytes;
use dynamokv_api::{ErrorKind, Failure, Reason};

use crate::problem::Problem;

/// Reads the body of a request. `what` follows "the limit of" in an error.
pub(crate) async fn read(body: Body, what: &str, bytes_max: usize) -> Result<Bytes, Problem> {
    let too_large = || {
        let detail = format!("body: too large; the limit of {what} is {bytes_max} bytes");
        let failure = Failure::beyond(Reason::Length, bytes_max as u64, detail);
        Problem::of(StatusCode::PAYLOAD_TOO_LARGE, failure)
    };
    // Refuse before the client sends the body.
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large());
    }
    let read = tokio::time::timeout(READ_MAX, to_bytes(body, bytes_max)).await;
    let read = read.map_err(|_| {
        let detail = format!("body: incomplete after {READ_MAX:?}");
        Problem::new(StatusCode::REQUEST_TIMEOUT, detail)
    })?;
    read.map_err(|error| {
        let mut causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| {
            error.source()
        });
        if causes.any(|cause| cause.to_string().contains("length limit")) {
            return too_large();
        }
        Problem::bad_request(format!("body: {error}"))
    })
}

/// Runs `work`, which encodes or decodes so many bytes, where other requests and the heartbeats do
/// not wait for it.
pub(crate) async fn convert<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    if bytes < CONVERTED_IN_PLACE {
        return Ok(work());
    }
    let converted = tokio::task::spawn_blocking(work).await;
    converted.map_err(|_| {
        let failure = Failure::new(ErrorKind::Internal, Reason::Other, "the node is stopping");
        failure.into()
    })
}

/// A client must not occupy a connection for longer than any request may take.
const READ_MAX: Duration = Duration::from_secs(60);
/// More bytes than this get a thread of their own: they take about a millisecond.
const CONVERTED_IN_PLACE: usize = 256 << 10;
