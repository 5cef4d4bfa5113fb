//! The routes that list, page by page, the keys of a keyspace, or its *partition keys*: the keys
//! that have items.

use axum::Json;
use axum::http::Uri;
use bytes::Bytes;
use dynamokv_api::{DataType, Failure, Keys, ListKeys, Reason};
use serde::{Deserialize, Serialize};

use crate::backend::Backend;
use crate::cursor;
use crate::path::{self, KeyPath, keyspace};
use crate::problem::Problem;
use crate::query::query;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListOptions {
    /// Only keys that start with these percent-encoded bytes.
    prefix: Option<String>,
    /// Greatest number of keys; 1,000 by default.
    limit: Option<u32>,
    /// The `cursor` of the last page; omitted or empty for the first page.
    cursor: Option<String>,
    /// Another name of `cursor`.
    after: Option<String>,
    /// Number of replicas that must list each key, 1 to N; by default as configured on the nodes.
    r: Option<u32>,
    /// Longest wait in milliseconds; by default that of the nodes.
    timeout_ms: Option<u32>,
    /// Whether every key is listed, with its types.
    #[serde(default, deserialize_with = "crate::flag::parse_bare")]
    types: bool,
}

/// A page of keys.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Page {
    /// Keys in no particular order, each percent-encoded as in a path after `keys/`. Empty only at
    /// the end, or if the time has run out.
    keys: Vec<String>,
    /// The same keys as plain text; null for one that is not UTF-8.
    keys_text: Vec<Option<String>>,
    /// The start of the next page, for `cursor`; missing at the end. Opaque.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    /// The same as `cursor`.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// With `types`: for each key, some of `value`, `items`, `counter`, `set` and `map`.
    #[serde(skip_serializing_if = "Option::is_none")]
    types: Option<Vec<Vec<&'static str>>>,
}

/// List keys.
///
/// All pages together have each key once, without deleted keys. Keys that are written or deleted
/// during the listing may or may not be included.
pub(crate) async fn list_keys(backend: Backend, uri: Uri) -> Result<Json<Page>, Problem> {
    page(backend, &uri, query(&uri)?, false).await
}

/// List the partition keys that have items, as [`list_keys`] lists keys.
pub(crate) async fn list_partition_keys(backend: Backend, uri: Uri) -> Result<Json<Page>, Problem> {
    let known = ["prefix", "limit", "cursor", "after", "r", "timeout_ms"];
    path::check_parameters(&uri, &known)?;
    page(backend, &uri, query(&uri)?, true).await
}

async fn page(
    backend: Backend,
    uri: &Uri,
    options: ListOptions,
    partition_keys: bool,
) -> Result<Json<Page>, Problem> {
    let limit = options.limit.unwrap_or(LIMIT_MAX);
    if !(1..=LIMIT_MAX).contains(&limit) {
        let detail = format!("limit: {limit}, but must be 1 to {LIMIT_MAX}");
        return Err(
            Failure::beyond(Reason::Count, limit.clamp(1, LIMIT_MAX).into(), detail).into(),
        );
    }
    let path = KeyPath {
        keyspace: keyspace(uri)?,
        key: match options.prefix {
            // Read again from the URI, since a prefix need not be UTF-8.
            Some(_) => path::query_bytes(uri, "prefix"),
            None => Bytes::new(),
        },
        sort: None,
    };
    let mut list = ListKeys::default();
    list.cursor = match [options.cursor, options.after].map(Option::unwrap_or_default) {
        [cursor, after] if after.is_empty() => cursor::bytes("cursor", &cursor)?,
        [cursor, after] if cursor.is_empty() => cursor::bytes("after", &after)?,
        _ => {
            return Err(Problem::bad_request(
                "after: the request has a `cursor` too; send one of them",
            ));
        }
    };
    list.limit = Some(limit);
    list.partition_keys = partition_keys;
    list.with_types = options.types;
    let page: Keys = backend
        .send(path.request(list, options.r, options.timeout_ms))
        .await?;
    // A store of another program may not know the option.
    if options.types && page.types.len() != page.keys.len() {
        return Err(Failure::mismatch().into());
    }

    let names = |types: &Vec<DataType>| types.iter().map(|kind| kind.name()).collect();
    let cursor = page.cursor.map(|cursor| cursor::text(&cursor));
    Ok(Json(Page {
        keys: page.keys.iter().map(|key| path::encoded(key)).collect(),
        keys_text: page.keys.iter().map(|key| path::as_text(key)).collect(),
        next: cursor.clone(),
        cursor,
        types: options
            .types
            .then(|| page.types.iter().map(names).collect()),
    }))
}

const LIMIT_MAX: u32 = 1_000;
