//! The route `POST .../crdts`: a request for a counter, set or map as a JSON body, which has room
//! for names that are too long for a URL. It is parsed into the `Call` that the parent module runs.

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use dynamokv_api::Failure;
use dynamokv_api::crdt::{ELEMENTS_MAX, Entry, Kind};
use dynamokv_serve::Purpose;
use serde::Deserialize;
use tokio::time::Instant;

use super::{Call, Op};
use crate::backend::Backend;
use crate::batch::operation::bytes;
use crate::listed::Listed;
use crate::path::{self, KeyPath};
use crate::problem::Problem;
use crate::query::query;
use crate::{batch, body, post};

/// A request for the counter, set or map of a key. It needs `key` or `key_base64`.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(
    deny_unknown_fields,
    expecting = "an object with `op`, `type` and `key`"
)]
pub(crate) struct CrdtRequest {
    op: Op,
    /// `counter`, `set` or `map`; left out for `types` and `ttl`.
    #[serde(rename = "type")]
    kind: Option<String>,
    /// The key as plain text.
    key: Option<String>,
    /// The key in base64.
    key_base64: Option<String>,
    /// For a get, put or remove: the members or fields. For an add to a map: its one field.
    #[cfg_attr(test, schemars(with = "Option<Vec<CrdtEntry>>", length(max = ELEMENTS_MAX)))]
    elements: Option<Listed<CrdtEntry, ELEMENTS_MAX>>,
    /// For an add: a signed integer of 64 bits, as decimal text.
    amount: Option<String>,
    /// For a list, size or delete: the least name, as plain text.
    from: Option<String>,
    /// The least name in base64.
    from_base64: Option<String>,
    /// For a list, size or delete: the `cursor` of the last result.
    cursor: Option<String>,
    /// For a list: the greatest number of elements; 1,000 by default.
    #[cfg_attr(test, schemars(with = "Option<i32>", range(min = 1, max = ELEMENTS_MAX)))]
    limit: Option<u32>,
    /// For a put or expire: as the parameter `ttl_ms`.
    ttl_ms: Option<u64>,
}

/// A member or field. It needs `name` or `name_base64`, and the put of a field `text` or `base64`.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "an object with `name`")]
pub(crate) struct CrdtEntry {
    /// The member, or the name of the field, as plain text.
    name: Option<String>,
    /// The name in base64.
    name_base64: Option<String>,
    /// The bytes of the field as plain text.
    text: Option<String>,
    /// The bytes of the field in base64.
    base64: Option<String>,
}

pub(crate) async fn serve(
    backend: Backend,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let received = Instant::now();
    path::check_parameters(
        &uri,
        &["r", "w", "mode", "timeout_ms", "repeated", "age_ms"],
    )?;
    let options = query(&uri)?;
    let keyspace = path::keyspace(&uri)?;
    // Against cross-site request forgery: a browser must declare its body as JSON.
    batch::check_origin(&headers)?;

    // The body counts against the memory budget until this is dropped.
    let mut charge = backend.charge(Purpose::Request);
    let body = batch::read_json(&backend, &uri, body, "a request", &mut charge).await?;
    let call = body::decode(body.len(), move || parse(&body, keyspace)).await??;
    call.run(&backend, &uri, &headers, options, received).await
}

fn parse(body: &[u8], keyspace: String) -> Result<Call, Failure> {
    let parsed = Json::<CrdtRequest>::from_bytes(body);
    let Json(request) = parsed.map_err(|rejection| Failure::malformed(rejection.body_text()))?;

    let key = bytes(request.key, ("key_base64", request.key_base64))?;
    let kind = request.kind.as_deref().and_then(Kind::named);
    if kind.is_none() && request.op.has_type() {
        return Err(Failure::malformed("type: must be counter, set or map"));
    }
    if request.kind.is_some() && !request.op.has_type() {
        return Err(Failure::malformed(
            "type: not allowed in this request; see /openapi.json",
        ));
    }

    let needs_value = request.op == Op::Put && kind == Some(Kind::Map);
    let elements = request.elements.unwrap_or_default();

    Ok(Call {
        path: KeyPath {
            keyspace,
            key: key.ok_or_else(|| Failure::malformed("key: missing"))?,
            sort: None,
        },
        kind,
        op: request.op,
        entries: entries(elements, needs_value)?,
        amount: post::integer("amount", request.amount.as_deref())?,
        from: bytes(request.from, ("from_base64", request.from_base64))?,
        cursor: request.cursor,
        limit: request.limit,
        ttl_ms: request.ttl_ms,
    })
}

/// Decodes the field `elements`.
pub(crate) fn entries(
    elements: Listed<CrdtEntry, ELEMENTS_MAX>,
    needs_value: bool,
) -> Result<Vec<Entry>, Failure> {
    let elements = elements.within_limit("elements", "request")?;
    let entries = elements.into_iter().enumerate().map(|(index, element)| {
        let entry = element.decode(needs_value);
        entry.map_err(|failure| Failure::malformed(format!("elements[{index}].{failure}")))
    });
    entries.collect()
}

impl CrdtEntry {
    fn decode(self, needs_value: bool) -> Result<Entry, Failure> {
        let name = bytes(self.name, ("name_base64", self.name_base64))?;
        let name = name.ok_or_else(|| Failure::malformed("name: missing"))?;

        let message = match bytes(self.text, ("base64", self.base64))? {
            None if needs_value => "text: missing; a field needs `text` or `base64`",
            Some(_) if !needs_value => "text: only the put of a field has a value",
            value => return Ok(Entry::field(name, value.unwrap_or_default())),
        };
        Err(Failure::malformed(message))
    }
}
