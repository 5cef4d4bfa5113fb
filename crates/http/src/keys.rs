//! Lists keys.

use axum::Json;
use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use axum::http::Uri;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use dynamokv_api::{Failure, Keys, ListKeys, Reason};
use serde::{Deserialize, Serialize};

use crate::backend::Backend;
use crate::key::query;
use crate::path::{self, KeyPath, keyspace};
use crate::problem::Problem;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListOptions {
    /// Only keys that start with these percent-encoded bytes. The nodes still scan all keys.
    prefix: Option<String>,
    /// Greatest number of keys; 1,000 by default.
    limit: Option<u32>,
    /// The `next` of the last page; omitted or empty for the first page.
    after: Option<String>,
    /// Number of owners that must list each key, 1 to N; by default that of the nodes.
    r: Option<u32>,
    /// Longest wait in milliseconds; by default that of the nodes.
    timeout_ms: Option<u32>,
}

/// A page of keys.
#[derive(Debug, Serialize)]
pub(crate) struct Page {
    /// Keys in no particular order, each percent-encoded as in a path after `keys/`. A page may be
    /// empty although more pages follow.
    keys: Vec<String>,
    /// The start of the next page, for `after`; missing at the end. Opaque.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// List keys.
///
/// All pages together have each key once, without deleted keys. Keys that are written or deleted
/// during the listing may or may not be included.
pub(crate) async fn list_keys(
    backend: Backend,
    uri: Uri,
    options: Result<Query<ListOptions>, QueryRejection>,
) -> Result<Json<Page>, Problem> {
    let options = query(options)?;
    let limit = options.limit.unwrap_or(LIMIT_MAX);
    if !(1..=LIMIT_MAX).contains(&limit) {
        let detail = format!("limit: {limit}, but must be 1 to {LIMIT_MAX}");
        return Err(
            Failure::beyond(Reason::Count, limit.clamp(1, LIMIT_MAX).into(), detail).into(),
        );
    }
    let path = KeyPath {
        keyspace: keyspace(&uri)?,
        key: match options.prefix {
            Some(_) => path::query_bytes(&uri, "prefix"),
            None => Bytes::new(),
        },
        sort: None,
    };
    let mut list = ListKeys::default();
    list.cursor = cursor(options.after.as_deref().unwrap_or_default())?;
    list.limit = Some(limit);
    let page: Keys = backend
        .send(path.request(list, options.r, options.timeout_ms))
        .await?;
    Ok(Json(Page {
        keys: page.keys.iter().map(|key| path::encoded(key)).collect(),
        next: page.cursor.map(|cursor| BASE64.encode(cursor)),
    }))
}

fn cursor(after: &str) -> Result<Bytes, Problem> {
    let bytes = BASE64.decode(after).map_err(|error| {
        Problem::bad_request(format!(
            "after: {error}; send the `next` of a page unchanged"
        ))
    })?;
    Ok(bytes.into())
}

const LIMIT_MAX: u32 = 1_000;
