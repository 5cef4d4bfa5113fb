//! The routes for counters, sets and maps whose request is an HTTP method and a URL. Each is parsed
//! into the `Call` that the parent module runs.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, Method, Uri};
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use dynamokv_api::crdt::{Entry, Kind};
use dynamokv_serve::Purpose;
use serde::Deserialize;
use tokio::time::Instant;

use super::{Call, Op, only_field};
use crate::backend::{Backend, Shared};
use crate::path::{self, KeyPath};
use crate::problem::Problem;
use crate::query::query;
use crate::{batch, body, post};

/// An HTTP method for one type of CRDT, and its parameters beside those of [`COMMON`]. The route
/// without a type asks which types a key has.
struct Route(Option<Kind>, MethodFilter, &'static [&'static str]);

const COMMON: &[&str] = &["key", "mode", "timeout_ms"];
const EXPIRY: &[&str] = &["ttl_ms", "persist", "repeated", "age_ms", "w"];

/// An addition is a `POST`, since proxies and libraries retry the other methods.
#[rustfmt::skip]
const ROUTES: &[Route] = &[
    Route(None, MethodFilter::GET, &["r"]),
    Route(Some(Kind::Counter), MethodFilter::GET, &["r"]),
    Route(Some(Kind::Counter), MethodFilter::POST, &["add", "w"]),
    Route(Some(Kind::Counter), MethodFilter::PATCH, EXPIRY),
    Route(Some(Kind::Counter), MethodFilter::DELETE, &["repeated", "age_ms", "w"]),
    Route(Some(Kind::Set), MethodFilter::GET, &["member", "size", "from", "cursor", "limit", "r"]),
    Route(Some(Kind::Set), MethodFilter::PUT, &["member", "ttl_ms", "repeated", "age_ms", "w"]),
    Route(Some(Kind::Set), MethodFilter::PATCH, EXPIRY),
    Route(Some(Kind::Set), MethodFilter::DELETE, &["member", "all", "cursor", "repeated", "age_ms", "w"]),
    Route(Some(Kind::Map), MethodFilter::GET, &["field", "size", "from", "cursor", "limit", "r"]),
    Route(Some(Kind::Map), MethodFilter::PUT, &["field", "ttl_ms", "repeated", "age_ms", "w"]),
    Route(Some(Kind::Map), MethodFilter::POST, &["field", "add", "w"]),
    Route(Some(Kind::Map), MethodFilter::PATCH, EXPIRY),
    Route(Some(Kind::Map), MethodFilter::DELETE, &["field", "all", "cursor", "repeated", "age_ms", "w"]),
];

/// The parameters that are not bytes. `openapi.json` explains them.
#[derive(Deserialize)]
struct Parameters {
    add: Option<String>,
    #[serde(default, deserialize_with = "crate::flag::parse_bare")]
    size: bool,
    #[serde(default, deserialize_with = "crate::flag::parse_bare")]
    all: bool,
    #[serde(default, deserialize_with = "crate::flag::parse_bare")]
    persist: bool,
    cursor: Option<String>,
    limit: Option<u32>,
    ttl_ms: Option<u64>,
}

pub(crate) fn routes() -> Router<Arc<Shared>> {
    ROUTES.iter().fold(Router::new(), |router, route| {
        let Route(kind, filter, _) = route;
        let handler = on(*filter, move |backend, method, uri, headers, body| {
            serve(route, backend, method, uri, headers, body)
        });

        let noun = kind.map_or("type", Kind::name);
        let path = format!("/v1/keyspaces/{{keyspace}}/{noun}s/");
        router
            .route(&path, handler.clone())
            .route(&format!("{path}{{*key}}"), handler)
    })
}

async fn serve(
    &Route(kind, _, known): &Route,
    backend: Backend,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let received = Instant::now();
    path::check_parameters(&uri, &[known, COMMON].concat())?;
    let options = query(&uri)?;
    let parameters: Parameters = query(&uri)?;
    if method == Method::POST {
        // A browser sends a plain `POST` to any host, so it must declare this one as JSON.
        batch::check_origin(&headers)?;
    }

    let noun = if kind == Some(Kind::Set) {
        "member"
    } else {
        "field"
    };
    let names = Vec::from_iter(path::query_values(&uri, noun));
    let op = match method {
        _ if kind.is_none() => Op::Types,
        Method::POST => Op::Add,
        Method::PUT => Op::Put,
        Method::PATCH if parameters.persist => Op::Persist,
        Method::PATCH => Op::Expire,
        Method::DELETE if parameters.all || kind == Some(Kind::Counter) => Op::Delete,
        // An empty list of names must not delete everything.
        Method::DELETE if names.is_empty() => {
            let detail = format!("{noun}: missing; name one, or delete every {noun} by `?all`");
            return Err(Problem::bad_request(detail));
        }
        Method::DELETE => Op::Remove,
        _ if parameters.size => Op::Size,
        _ if kind == Some(Kind::Counter) || !names.is_empty() => Op::Get,
        _ => Op::List,
    };

    // The body counts against the memory budget until this is dropped.
    let mut charge = backend.charge(Purpose::Request);
    let entries = if op == Op::Put && kind == Some(Kind::Map) {
        let name = only_field(&names)?;
        let bytes_max = backend.limits().value_bytes_max;
        let value = body::read(body, &uri, "a value", bytes_max, &mut charge).await?;
        vec![Entry::field(name, value)]
    } else if body.is_end_stream() {
        names.into_iter().map(Entry::member).collect()
    } else {
        let detail = "body: only the PUT of a field has one; use the query, or JSON at `crdts`";
        return Err(Problem::bad_request(detail));
    };

    let call = Call {
        path: KeyPath::of(&uri)?,
        kind,
        op,
        entries,
        amount: post::integer("add", parameters.add.as_deref())?,
        from: path::query_value(&uri, "from"),
        cursor: parameters.cursor,
        limit: parameters.limit,
        ttl_ms: parameters.ttl_ms,
    };
    call.run(&backend, &uri, &headers, options, received).await
}
