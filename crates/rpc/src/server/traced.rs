//! Request ids: each client request gets one, which stays with its work on all nodes.

use futures_util::future::BoxFuture;
use tonic::codegen::http::{HeaderValue, Request};
use tracing::Instrument;

use super::codec::Answer;
use crate::pb::admin_server::SERVICE_NAME as OPERATORS;
use crate::pb::control_server::SERVICE_NAME as CONTROL;
use crate::pb::dynamo_rpc_server::SERVICE_NAME as PEERS;
use crate::pb::items_server::SERVICE_NAME as ITEMS;
use crate::pb::kv_server::SERVICE_NAME as CLIENTS;
use crate::pb::peer_server::SERVICE_NAME as PEER_CALLS;
use crate::pb::records_server::SERVICE_NAME as RECORDS;
use crate::pb::store_server::SERVICE_NAME as STORE;
use crate::{REQUEST_ID_HEADER, RequestId, RequestIds, request_id};

/// The paths of the calls that can have watches.
pub(super) const STORE_BATCH: &str = "/dynamokv.v1.Store/Batch";
pub(super) const STORE_PIPELINE: &str = "/dynamokv.v1.Store/Pipeline";

/// Runs `call` under the id of the request, if it has or needs one. Responses to clients include
/// it.
pub(super) fn traced<B, F: Future<Output = Answer> + Send + 'static>(
    ids: &RequestIds,
    request: Request<B>,
    call: impl FnOnce(Request<B>) -> F,
) -> BoxFuture<'static, Answer> {
    let path = request.uri().path();
    let of_client = serves_clients(path) || serves(path, OPERATORS) || serves(path, CONTROL);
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

/// Returns whether `path`, `/service/method`, belongs to `service`.
pub(super) fn serves(path: &str, service: &str) -> bool {
    path.strip_prefix('/')
        .and_then(|path| path.strip_prefix(service))
        .is_some_and(|method| method.starts_with('/'))
}

/// Returns whether `path` belongs to a service for the keys of a cluster.
pub(super) fn serves_clients(path: &str) -> bool {
    serves(path, STORE) || serves(path, CLIENTS) || serves(path, ITEMS) || serves(path, RECORDS)
}

/// Returns whether `path` belongs to a service between nodes.
pub(super) fn serves_peers(path: &str) -> bool {
    serves(path, PEERS) || serves(path, PEER_CALLS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_belongs_to_a_service_only_by_its_full_name() {
        assert!(serves("/dynamokv.v1.Kv/Get", CLIENTS));
        for path in [
            "/dynamokv.v1.KvX/Get",
            "/dynamokv.v1.Kv",
            "dynamokv.v1.Kv/Get",
            "/",
        ] {
            assert!(!serves(path, CLIENTS), "{path}");
        }
    }
}
