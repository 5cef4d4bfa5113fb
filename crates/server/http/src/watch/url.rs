//! The route `GET .../watch/{key}`: a watch whose options are in the query. It is parsed into the
//! `Call` that the parent module runs.

use axum::http::Uri;
use axum::response::Response;
use serde::Deserialize;

use super::{Call, InTurn, OPTIONS, WatchType};
use crate::backend::Backend;
use crate::path::{self, KeyPath};
use crate::problem::Problem;
use crate::query::query;
use crate::unsupported::Supported;

const PARAMETERS: &[&str] = &[
    "key", "token", "wait_ms", "type", "sort", "from", "to", "reverse", "limit", "member", "field",
];

/// The parameters that are not bytes. `openapi.json` explains them.
#[derive(Deserialize)]
struct Parameters {
    token: Option<String>,
    wait_ms: Option<u64>,
    #[serde(default, rename = "type")]
    kind: WatchType,
    #[serde(default, deserialize_with = "crate::flag::parse")]
    reverse: bool,
    limit: Option<u32>,
}

pub(crate) async fn serve(
    _: Supported,
    in_turn: InTurn,
    backend: Backend,
    uri: Uri,
) -> Result<Response, Problem> {
    path::check_parameters(&uri, &[PARAMETERS, OPTIONS].concat())?;
    let options = query(&uri)?;
    let parameters: Parameters = query(&uri)?;

    let mut names = Vec::from_iter(path::query_values(&uri, "member"));
    names.extend(path::query_values(&uri, "field"));

    let call = Call {
        path: KeyPath::of_object(&uri)?,
        kind: parameters.kind,
        token: parameters.token,
        wait_ms: parameters.wait_ms,
        from: path::query_value(&uri, "from"),
        to: path::query_value(&uri, "to"),
        reverse: parameters.reverse,
        limit: parameters.limit,
        names: (!names.is_empty()).then_some(names),
    };
    call.run(&backend, &uri, options, in_turn).await
}
