//! Builds the router of the HTTP API for keys, and serves its OpenAPI description.

use std::sync::Arc;

use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode, Uri};
use axum::response::IntoResponse;
use axum::routing::{get, post, put};
use axum::{Extension, Router, middleware};

use dynamokv_api::Store;
use dynamokv_proto::RequestIds;
use dynamokv_serve::Limit;

use crate::backend::Shared;
use crate::batch::batch;
use crate::codec::admit;
use crate::crdt;
use crate::items::{delete_range, range};
use crate::key::{delete_key, get_key, put_key, touch_key};
use crate::keys::{list_keys, list_partition_keys};
use crate::keyspace::create_keyspace;
use crate::post::post_key;
use crate::problem::Problem;
use crate::request_ids;
use crate::unsupported;
use crate::watch;

/// Limits of an HTTP server for keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Greatest value that may be written, in bytes. The limit of the nodes applies too.
    pub value_bytes_max: usize,
    /// Requests in progress; further ones are refused with 429 before their body is read.
    pub requests_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            value_bytes_max: 4 << 20,
            requests_max: 4_096,
        }
    }
}

/// Returns the routes for keys, served by `store`, and `/openapi.json`, which describes them.
///
/// Each request must have the [`Access`](dynamokv_security::Access) of its caller as an extension,
/// as those of a [`Server`](crate::Server) do; any other is refused. That server also limits the
/// connections that wait in a watch, and ends their waits at its stop and at a revocation.
pub fn key_routes(store: Arc<dyn Store>, limits: Limits) -> Router {
    let admission = Limit::new(limits.requests_max, "requests are in progress");
    let shared = Arc::new(Shared::new(store, limits));
    let key = get(get_key)
        .put(put_key)
        .patch(touch_key)
        .post(post_key)
        .delete(delete_key);
    let items = get(range).delete(delete_range);

    // A waiting watch is no request in progress: server and store have limits for waiters.
    let watch_by_url = get(watch::url::serve);
    let watch_by_json = post(watch::json::serve).route_layer(Extension(admission.clone()));
    let watches = Router::new()
        .route("/v1/keyspaces/{keyspace}/watch", watch_by_json)
        .route("/v1/keyspaces/{keyspace}/watch/", watch_by_url.clone())
        .route("/v1/keyspaces/{keyspace}/watch/{*key}", watch_by_url)
        .with_state(Arc::clone(&shared));

    Router::new()
        .route("/v1/keyspaces/{keyspace}", put(create_keyspace))
        .route("/v1/keyspaces/{keyspace}/keys", get(list_keys))
        .route("/v1/keyspaces/{keyspace}/batch", post(batch))
        .route("/v1/keyspaces/{keyspace}/items", get(list_partition_keys))
        .route("/v1/keyspaces/{keyspace}/items/", items.clone())
        .route("/v1/keyspaces/{keyspace}/items/{*key}", items)
        .route("/v1/keyspaces/{keyspace}/crdts", post(crdt::json::serve))
        .merge(crdt::url::routes())
        // A layer covers only the routes above it. So single keys may have conditions, and watches
        // are outside of the limit of requests.
        .route_layer(middleware::from_fn(unsupported::refuse_conditions))
        .route("/v1/keyspaces/{keyspace}/keys/", key.clone())
        .route("/v1/keyspaces/{keyspace}/keys/{*key}", key)
        .with_state(shared)
        .layer(middleware::from_fn(unsupported::refuse))
        .layer(middleware::from_fn_with_state(admission, admit))
        .merge(watches)
        .route(
            "/openapi.json",
            get(|| async { ([(CONTENT_TYPE, "application/json")], DESCRIPTION) }),
        )
        .fallback(not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(middleware::from_fn_with_state(
            RequestIds::default(),
            request_ids::attach,
        ))
}

/// Returns the OpenAPI description, as `/openapi.json` does.
pub fn openapi() -> String {
    DESCRIPTION.to_owned()
}

/// A file of its own, since tools read it. The tests of the routes check every answer against it.
/// Its schemas are generated from the types, by the test in `schemas.rs`.
const DESCRIPTION: &str = include_str!("openapi.json");

async fn not_found(uri: Uri) -> impl IntoResponse {
    let mut detail = format!("unknown path: {}; see /openapi.json", uri.path());
    // Clients shorten `NAME/keys/..` to `NAME/`.
    if uri.path().starts_with("/v1/keyspaces/") && uri.path().ends_with('/') {
        detail += "; write the key `..` as `keys/?key=..`";
    }
    Problem::new(StatusCode::NOT_FOUND, detail)
}

async fn method_not_allowed(method: Method) -> impl IntoResponse {
    let detail = format!("{method} is not supported for this path; see /openapi.json");
    Problem::new(StatusCode::METHOD_NOT_ALLOWED, detail)
}
