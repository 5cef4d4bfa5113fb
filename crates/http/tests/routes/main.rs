//! Tests the routes with a small store, and checks every response against the OpenAPI description.
// The fakes implement `KeyValue`, so these tests pass its adapter and the routes.
#![allow(deprecated)]
#![allow(clippy::unwrap_used)]

mod answers;
mod browsers;
mod connections;
mod limits;
mod store;

use std::sync::OnceLock;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request, StatusCode};
use bytes::Bytes;
use dynamokv_http::{Limits, openapi, routes};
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
    let (status, headers) = (response.status(), response.headers().clone());
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    assert!(
        is_described(method, path, status),
        "{method} {path}: {status} is not described"
    );
    if status.is_client_error() || status.is_server_error() {
        assert_eq!(headers["content-type"], "application/problem+json");
        let problem: Json = serde_json::from_slice(&body).unwrap();
        assert_eq!(problem["status"], status.as_u16());
        assert_ne!(problem["detail"], "");
    }
    Answer {
        status: status.as_u16(),
        headers,
        body,
    }
}

/// Returns whether the description has this response.
fn is_described(method: &str, path: &str, status: StatusCode) -> bool {
    static DESCRIPTION: OnceLock<Json> = OnceLock::new();
    let description = DESCRIPTION.get_or_init(|| serde_json::from_str(&openapi()).unwrap());
    let of_items = "/v1/keyspaces/{keyspace}/items/{key}";
    let kind = path.split(['/', '?']).nth(4);
    if !matches!(kind, Some("keys" | "items")) || status == StatusCode::METHOD_NOT_ALLOWED {
        return true;
    }
    let of_keys = "/v1/keyspaces/{keyspace}/keys";
    let of_key = format!("{of_keys}/{{key}}");
    let route = match path.split('/').count() {
        _ if kind == Some("items") => of_items,
        5 => of_keys,
        _ => &of_key,
    };
    let operation = &description["paths"][route][method.to_lowercase()];
    operation["responses"].get(status.as_str()).is_some()
}
