//! The route `POST .../watch`: a watch as a JSON body, which has room for keys and tokens that are
//! too long for a URL. It is parsed into the `Call` that the parent module runs.

use axum::body::Body;
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use axum::{Extension, Json};
use dynamokv_api::Failure;
use dynamokv_api::crdt::ELEMENTS_MAX;
use dynamokv_serve::{Limit, Purpose};
use serde::Deserialize;

use super::{Call, InTurn, OPTIONS, WatchType};
use crate::backend::Backend;
use crate::batch::operation::bytes;
use crate::crdt::json::{CrdtEntry, entries};
use crate::listed::Listed;
use crate::path::{self, KeyPath};
use crate::problem::Problem;
use crate::query::query;
use crate::unsupported::Supported;
use crate::{batch, body};

/// A read that waits for a change. It needs `key` or `key_base64`.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "an object with `key`")]
pub(crate) struct WatchRequest {
    /// The key as plain text.
    key: Option<String>,
    /// The key in base64.
    key_base64: Option<String>,
    /// The `token` of the last result. Without one, the present state is returned at once.
    token: Option<String>,
    /// Longest wait for a change; 30,000 by default. More than 60,000 is shortened to that.
    wait_ms: Option<u64>,
    #[serde(rename = "type")]
    kind: Option<WatchType>,
    /// For an item: its sort key as plain text.
    sort: Option<String>,
    /// The sort key in base64.
    sort_base64: Option<String>,
    /// For a page of a range, set or map: the least sort key or name, as plain text.
    from: Option<String>,
    /// The least sort key or name in base64.
    from_base64: Option<String>,
    /// For a range: a sort key that is greater than all of its own, as plain text.
    to: Option<String>,
    /// That sort key in base64.
    to_base64: Option<String>,
    /// For a range: whether the greatest sort key comes first.
    reverse: Option<bool>,
    /// For a page: the greatest number of items or elements; 1,000 by default.
    #[cfg_attr(test, schemars(with = "Option<i32>", range(min = 1, max = ELEMENTS_MAX)))]
    limit: Option<u32>,
    /// For a set or map: the members or fields to watch, in place of a page.
    #[cfg_attr(test, schemars(with = "Option<Vec<CrdtEntry>>", length(max = ELEMENTS_MAX)))]
    elements: Option<Listed<CrdtEntry, ELEMENTS_MAX>>,
}

pub(crate) async fn serve(
    _: Supported,
    in_turn: InTurn,
    backend: Backend,
    Extension(admission): Extension<Limit>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    path::check_parameters(&uri, OPTIONS)?;
    let options = query(&uri)?;
    let keyspace = path::keyspace(&uri)?;
    // Against cross-site request forgery: a browser must declare its body as JSON.
    batch::check_origin(&headers)?;
    // The headers would keep the buffer of the connection while the watch waits.
    drop(headers);

    // While its body is read, a watch counts as a request in progress, and takes memory of the
    // budget.
    let in_progress = admission.admit(1).map_err(Failure::from)?;
    let mut charge = backend.charge(Purpose::Request);
    let body = batch::read_json(&backend, &uri, body, "a request", &mut charge).await?;
    let call = body::decode(body.len(), move || parse(&body, keyspace)).await??;

    // Other requests would lack this room for as long as the watch waits.
    drop(in_progress);
    drop(charge);
    call.run(&backend, &uri, options, in_turn).await
}

fn parse(body: &[u8], keyspace: String) -> Result<Call, Failure> {
    let parsed = Json::<WatchRequest>::from_bytes(body);
    let Json(request) = parsed.map_err(|rejection| Failure::malformed(rejection.body_text()))?;

    let key = bytes(request.key, ("key_base64", request.key_base64))?;
    let named = request.elements.map(|elements| entries(elements, false));
    let named = named.transpose()?;

    Ok(Call {
        path: KeyPath {
            keyspace,
            key: key.ok_or_else(|| Failure::malformed("key: missing"))?,
            sort: bytes(request.sort, ("sort_base64", request.sort_base64))?,
        },
        kind: request.kind.unwrap_or_default(),
        token: request.token,
        wait_ms: request.wait_ms,
        from: bytes(request.from, ("from_base64", request.from_base64))?,
        to: bytes(request.to, ("to_base64", request.to_base64))?,
        reverse: request.reverse.unwrap_or_default(),
        limit: request.limit,
        names: named.map(|named| named.into_iter().map(|entry| entry.name).collect()),
    })
}
