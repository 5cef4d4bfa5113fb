//! Clients that do not know degraded reads get none.

use std::sync::Arc;

use axum::Extension;
use dynamokv_api::{Caller, Items, NodeId, Operation, Outcomes, Request, Response, Store, Values};
use dynamokv_http::{Limits, key_routes};
use dynamokv_security::Access;
use futures_util::stream::{self, StreamExt};
use serde_json::json;

use crate::call;
use crate::fixed::Fixed;

/// A store whose every read is degraded, and finds nothing.
struct Degraded {
    last_writer: bool,
}

impl Degraded {
    fn read(&self, request: &Request) -> Response {
        if matches!(request.operation, Operation::Range(_)) {
            let mut items = Items::new(Vec::new(), None);
            items.degraded = true;
            return items.into();
        }

        let mut values = Values::new(Default::default(), Vec::new(), NodeId(1));
        values.degraded = true;
        values.last_writer = self.last_writer;
        values.into()
    }
}

impl Store for Degraded {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        let outcomes = stream::iter(requests).map(|request| Ok(self.read(&request)));
        outcomes.enumerate().boxed()
    }
}

#[tokio::test]
async fn only_older_clients_are_refused_a_degraded_range_or_last_writer_value() {
    let older = "application/json";
    let current = "application/json, application/problem+json";
    for (route, accept, last_writer, status) in [
        ("keys/?key=a", older, true, 503),
        ("items/?key=a", older, false, 503),
        ("keys/?key=a", older, false, 404),
        ("keys/?key=a", current, true, 404),
        ("items/?key=a", current, false, 200),
        ("keys/a", older, true, 404),
    ] {
        let routes = key_routes(Arc::new(Degraded { last_writer }), Limits::default());
        let routes = routes.layer(Extension(Access::current()));
        let path = format!("/v1/keyspaces/default/{route}");
        let answer = call(&routes, "GET", &path, &[("accept", accept)], "").await;
        assert_eq!(answer.status, status, "{route}, {accept}, {last_writer}");
    }
}

fn degraded() -> Arc<Fixed> {
    let mut values = Values::new(Default::default(), Vec::new(), NodeId(1));
    values.degraded = true;
    Fixed::new(values)
}

#[tokio::test]
async fn an_older_client_gets_no_degraded_read_or_write() {
    let accept = ("accept", "application/json");
    let python = [accept];
    let typescript = [accept, ("user-agent", "node"), ("pragma", "no-cache")];
    let curl = [accept, ("user-agent", "curl/8")];

    for (line, withheld, given) in [
        ("GET keys/?key=a&timeout_ms=60000", 503, 404),
        ("PUT keys/?key=a&timeout_ms=60000&replace=true", 504, 204),
        ("DELETE keys/?key=a&timeout_ms=60000&replace=true", 503, 204),
    ] {
        assert_eq!(degraded().ask(line, &python).await.status, withheld);
        assert_eq!(degraded().ask(line, &typescript).await.status, withheld);
        assert_eq!(degraded().ask(line, &curl).await.status, given);
    }
}

#[tokio::test]
async fn a_batch_that_an_older_client_may_have_sent_must_be_split() {
    let status = async |key_bytes: usize, count: usize, headers: &[(&str, &str)]| {
        let get = json!({"op": "get", "key_base64": "A".repeat(key_bytes)});
        let body = json!({"operations": vec![get; count]});
        let line = format!("POST batch?timeout_ms=60000 {body}");
        degraded().ask(&line, headers).await.json()["results"][0]["status"].clone()
    };

    assert_eq!(status(4, 2, &[]).await, 413);
    assert_eq!(status(80_000, 1, &[]).await, 503);
    assert_eq!(status(12_000, 1, &[]).await, 404);
    for header in [
        ("user-agent", "curl/8"),
        ("dynamokv-deadline-ms", "0"),
        ("accept", "application/json, application/problem+json"),
    ] {
        assert_eq!(status(4, 2, &[header]).await, 404);
    }
}
