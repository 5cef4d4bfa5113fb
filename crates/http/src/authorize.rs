//! Checks who may send requests, as for gRPC calls.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use dynamokv_rpc::request_id;
use dynamokv_security::{Access, Caller, Guard, Need, audit};

use crate::problem::Problem;

/// Probes and the description of the interface are open to everyone.
const OPEN: [&str; 3] = ["/livez", "/readyz", "/openapi.json"];

/// Serves a request for its caller, or refuses it. Keys are checked where they are served.
pub(crate) async fn check(
    State(guard): State<Arc<Guard>>,
    mut request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    if guard.is_open() || OPEN.contains(&path) {
        request.extensions_mut().insert(Access::default());
        return next.run(request).await;
    }
    let caller = request.extensions().get::<Caller>().cloned();
    let caller = caller.unwrap_or_default();
    let header = |name: &'static str| request.headers().get(name)?.to_str().ok();
    match guard.check(&caller, header, Need::Identity) {
        Ok(access) => {
            request.extensions_mut().insert(access.clone());
            access.scope(next.run(request)).await
        }
        Err(denied) => {
            let id = request_id(request.headers());
            let id = id.as_ref().map(|id| id.as_str());
            let method = format!("{} {path}", request.method());
            audit(&caller, None, id, &method, &denied.reason);
            guard.attempts.wait(&caller).await;
            let status = if denied.is_known {
                StatusCode::FORBIDDEN
            } else {
                StatusCode::UNAUTHORIZED
            };
            Problem::new(status, denied.reason).into_response()
        }
    }
}
