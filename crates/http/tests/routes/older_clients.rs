//! Clients that do not know degraded reads get none on which they would destroy a value.

use std::sync::Arc;

use axum::Extension;
use dynamokv_api::{Caller, Items, NodeId, Operation, Outcomes, Request, Response, Store, Values};
use dynamokv_http::{Limits, key_routes};
use dynamokv_security::Access;
use futures_util::stream::{self, StreamExt};

use crate::call;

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
