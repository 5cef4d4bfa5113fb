//! Tests the routes with a small store, and checks every response against the OpenAPI description.
#![allow(clippy::unwrap_used)]

mod answers;
mod batches;
mod browsers;
mod conditions;
mod connections;
mod contexts;
mod crdts;
mod description;
mod fixed;
mod limits;
mod linearizable;
mod parked;
mod register;
mod store;
mod watches;
mod whole_keys;

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request};
use axum::{Extension, Router};
use bytes::Bytes;
use dynamokv_api::Store;
use dynamokv_http::{Limits, key_routes};
use dynamokv_security::Access;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde_json::Value as Json;
use tower_service::Service;

use self::store::Memory;

/// A response.
struct Answer {
    status: u16,
    headers: HeaderMap,
    body: Bytes,
}

impl Answer {
    fn header(&self, name: &str) -> &str {
        self.headers[name].to_str().unwrap()
    }

    fn json(&self) -> Json {
        serde_json::from_slice(&self.body).unwrap()
    }
}

/// Returns the routes for a caller that may do everything.
fn routes(store: impl Store, limits: Limits) -> Router {
    key_routes(Arc::new(store), limits).layer(Extension(Access::default()))
}

fn router() -> Router {
    routes(Memory::default(), Limits::default())
}

fn path(key: &[u8]) -> String {
    let key = percent_encode(key, NON_ALPHANUMERIC);
    format!("/v1/keyspaces/default/keys/{key}")
}

/// Sends a request. Its response must be in the description.
async fn call(
    router: &Router,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: impl Into<Bytes>,
) -> Answer {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Body::from(body.into())).unwrap();
    let response = router.clone().call(request).await.unwrap();
    let status = response.status();
    let headers = response.headers().clone();
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    if status.is_client_error() || status.is_server_error() {
        assert_eq!(headers["content-type"], "application/problem+json");
        let problem: Json = serde_json::from_slice(&body).unwrap();
        assert_eq!(problem["status"], status.as_u16());
        assert_ne!(problem["detail"], "");
    }
    let answer = Answer {
        status: status.as_u16(),
        headers,
        body,
    };
    description::check(method, path, &answer);
    answer
}
