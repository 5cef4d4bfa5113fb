//! Request ids: each client request gets one, which stays with its work on all nodes.

use futures_util::future::BoxFuture;
use tonic::codegen::http::{HeaderValue, Request};
use tracing::Instrument;

use super::call::Answer;
use super::paths::{serves, serves_clients, serves_peers};
use crate::pb::admin_server::SERVICE_NAME as OPERATORS;
use crate::pb::control_server::SERVICE_NAME as CONTROL;
use crate::{REQUEST_ID_HEADER, RequestId, RequestIds, request_id};

/// Runs `call` under the id of the request, if it has or needs one. Responses to clients include
/// it.
pub(super) fn traced<B, F: Future<Output = Answer> + Send + 'static>(
    ids: &RequestIds,
    request: Request<B>,
    call: impl FnOnce(Request<B>) -> F,
) -> BoxFuture<'static, Answer> {
    let path = request.uri().path();
    let of_client = serves_clients(path) || serves(path, OPERATORS) || serves(path, CONTROL);
    // A call of another node keeps the id of the client request that caused it, but gets no new
    // one.
    let id = match request_id(request.headers()) {
        Some(id) if of_client || serves_peers(path) => id,
        None if of_client => ids.draw(),
        _ => return Box::pin(call(request)),
    };
    let span = span_of(&id);
    tracing::debug!(parent: &span, path, "taken");
    let header = of_client
        .then(|| HeaderValue::from_str(id.as_str()).ok())
        .flatten();
    let work = call(request);
    let with_id = async {
        let mut response = work.await?;
        if let Some(header) = header {
            response.headers_mut().insert(REQUEST_ID_HEADER, header);
        }
        Ok(response)
    };
    Box::pin(id.scope(with_id).instrument(span))
}

/// Runs a batch of the operations of a stream. No client learns its id, so it gets one only where
/// requests are logged.
pub(super) fn run_traced(
    ids: &RequestIds,
    batch: impl Future<Output = ()> + Send + 'static,
) -> BoxFuture<'static, ()> {
    if !tracing::enabled!(tracing::Level::DEBUG) {
        return Box::pin(batch);
    }
    let id = ids.draw();
    let span = span_of(&id);
    tracing::debug!(parent: &span, "taken");
    Box::pin(id.scope(batch).instrument(span))
}

/// An error span, because it is enabled at every log level: a warning needs its request id.
fn span_of(id: &RequestId) -> tracing::Span {
    tracing::error_span!("request", %id)
}
