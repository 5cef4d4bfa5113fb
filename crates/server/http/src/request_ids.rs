//! The middleware that gives each HTTP request an id, which its log lines and its response carry.

use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::middleware::Next;
use axum::response::Response;
use dynamokv_proto::{REQUEST_ID_HEADER, RequestIds, request_id};
use tracing::Instrument;

/// Serves a request under its id, or a new one, and adds the id to the response.
pub(crate) async fn attach(
    State(ids): State<RequestIds>,
    request: Request,
    next: Next,
) -> Response {
    let id = request_id(request.headers()).unwrap_or_else(|| ids.draw());
    // An error span is enabled at every log level, so that a warning has its request id too.
    let span = tracing::error_span!("request", %id);
    let path = request.uri().path();
    tracing::debug!(parent: &span, method = %request.method(), path, "taken");
    let header = HeaderValue::from_str(id.as_str());
    let mut response = id.scope(next.run(request)).instrument(span).await;
    if let Ok(header) = header {
        response.headers_mut().insert(REQUEST_ID_HEADER, header);
    }
    response
}
