//! The routes under `items/`, which read and delete a range of the items of one key, their
//! *partition key*.
//!
//! Fields of the type `IgnoredAny` only make serde accept a parameter. Their values may be any
//! bytes, so `path` reads them.

use axum::Json;
use axum::http::{HeaderMap, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use dynamokv_api::{DeleteRange, Deleted, Items, Range};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::backend::Backend;
use crate::context::{self, CONTEXT_HEADER};
use crate::notes::Notes;
use crate::path::{self, KeyPath};
use crate::problem::Problem;
use crate::query::{Mode, query};
use crate::siblings::Sibling;
use crate::{body, cursor, retry};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RangeOptions {
    /// Only items with this sort key or a greater one, percent-encoded.
    #[serde(rename = "from")]
    _from: Option<IgnoredAny>,
    /// Only items with a lesser sort key, percent-encoded.
    #[serde(rename = "to")]
    _to: Option<IgnoredAny>,
    /// The `cursor` of the last page; omitted or empty for the first page.
    #[serde(default)]
    cursor: String,
    /// Whether the greatest sort key comes first.
    #[serde(default, deserialize_with = "crate::flag::parse")]
    reverse: bool,
    /// Greatest number of items; 1,000 by default.
    limit: Option<u32>,
    /// Number of replicas that must answer, 1 to N; by default that of the nodes.
    r: Option<u32>,
    /// Which replicas count towards the quorum.
    #[serde(default)]
    mode: Mode,
    /// Longest wait in milliseconds; by default that of the nodes.
    timeout_ms: Option<u32>,
    /// See [`KeyPath`].
    #[serde(rename = "key")]
    _key: Option<IgnoredAny>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeleteOptions {
    /// As in [`RangeOptions`], but not empty.
    #[serde(rename = "from")]
    _from: Option<IgnoredAny>,
    /// As in [`RangeOptions`], but not empty.
    #[serde(rename = "to")]
    _to: Option<IgnoredAny>,
    /// The `cursor` of the last response; omitted or empty in the first request.
    #[serde(default)]
    cursor: String,
    /// Number of replicas that must list the items, 1 to N; by default as configured on the nodes.
    r: Option<u32>,
    /// Number of replicas that must have each delete, 1 to N; by default as configured on the
    /// nodes.
    w: Option<u32>,
    /// Longest wait in milliseconds; by default that of the nodes.
    timeout_ms: Option<u32>,
    /// See [`KeyPath`].
    #[serde(rename = "key")]
    _key: Option<IgnoredAny>,
}

/// How far the delete of a range or key has come.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct DeletedItems {
    /// Number of items that were deleted. For a key, its value and each element count too.
    pub(crate) deleted: u64,
    /// The start of the rest of the range, for `cursor`; missing if all of it is deleted. Opaque.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cursor: Option<String>,
}

/// A page of items.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct ItemPage {
    /// The items in the requested order. Empty only at the end, or if the time has run out.
    items: Vec<Item>,
    /// The start of the next page, for `cursor`; missing at the end. Opaque.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    /// The start of the next page as a percent-encoded sort key, for `from`, or for `to` with
    /// `reverse`; missing at the end. Prefer `cursor`, which needs no decoding.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// Present if too few replicas answered the read, so that the others may have later values.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    degraded: bool,
}

/// An item with its concurrent values.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Item {
    /// The sort key, percent-encoded.
    sort: String,
    /// The sort key as plain text; missing if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    sort_text: Option<String>,
    /// The values, at least one.
    values: Vec<Sibling>,
    /// Covers these values: send it with the next write of the item.
    context: String,
    /// Whether the item has more values: read it with this context as `dynamokv-after`.
    more: bool,
}

/// Read the items of a partition key in the order of their sort keys.
pub(crate) async fn range(backend: Backend, uri: Uri) -> Result<Response, Problem> {
    let options: RangeOptions = query(&uri)?;
    let mut range = Range::default();
    let bounds = (
        path::query_bytes(&uri, "from"),
        path::query_bytes(&uri, "to"),
    );
    (range.from, range.to) = cursor::rest_of_range(bounds, options.reverse, &options.cursor)?;
    range.reverse = options.reverse;
    range.limit = options.limit;
    let mut request = KeyPath::of(&uri)?.request(range, options.r, options.timeout_ms);
    request.mode = options.mode.into();

    let page: Items = backend.send(request).await?;

    let notes = Notes {
        degraded: page.degraded,
        ..Notes::default()
    };
    body::encode(&backend, &uri, bytes_of(&page), move || {
        notes.add_to(Json(ItemPage::new(page, options.reverse)).into_response())
    })
    .await
}

/// Returns the size of all values.
pub(crate) fn bytes_of(page: &Items) -> usize {
    let values = page.items.iter().flat_map(|item| &item.values);
    values.map(|value| value.bytes.len()).sum()
}

impl ItemPage {
    pub(crate) fn new(page: Items, reverse: bool) -> Self {
        let item = |item: dynamokv_api::Item| Item {
            sort: path::percent_encoded(&item.sort),
            sort_text: path::as_text(&item.sort),
            values: item.values.into_iter().map(Sibling::from).collect(),
            context: context::text(&item.context),
            more: item.more,
        };

        Self {
            degraded: page.degraded,
            items: page.items.into_iter().map(item).collect(),
            cursor: page
                .next
                .as_ref()
                .map(|next| cursor::of_range(next, reverse)),
            next: page.next.map(|next| path::percent_encoded(&next)),
        }
    }
}

/// Delete the items of a range, or all items of a partition key.
pub(crate) async fn delete_range(
    backend: Backend,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let options: DeleteOptions = query(&uri)?;
    let of_one_item = [CONTEXT_HEADER, "if-match", "if-none-match"];
    if let Some(name) = of_one_item.iter().find(|name| headers.contains_key(**name)) {
        return Err(Problem::bad_request(format!(
            "{name}: a range has none; delete a single item by `keys/KEY?sort=SORT`"
        )));
    }
    // Refuse an idempotency key that the caller has chosen. Nothing remembers it for a range, so a
    // retry would delete newer items too.
    retry::attempt(retry::idempotency_key(&headers)?, false, None)?.check_removal()?;

    let mut range = DeleteRange::default();
    let bounds = (bound(&uri, "from")?, bound(&uri, "to")?);
    (range.from, range.to) = cursor::rest_of_range(bounds, false, &options.cursor)?;
    range.read_quorum = options.r;
    let mut request = KeyPath::of(&uri)?.request(range, options.w, options.timeout_ms);
    // For the same reason, the delete gets the deadline of the headers.
    retry::limit_removal(&mut request, &headers)?;

    let deleted: Deleted = backend.send(request).await?;
    Ok(DeletedItems::response(&deleted))
}

impl DeletedItems {
    pub(crate) fn of(deleted: &Deleted) -> Self {
        let next = deleted.next.as_ref();
        Self {
            deleted: deleted.count,
            cursor: next.map(|next| cursor::of_range(next, false)),
        }
    }

    pub(crate) fn response(deleted: &Deleted) -> Response {
        Notes::of_deleted(deleted).add_to(Json(Self::of(deleted)).into_response())
    }
}

/// Returns a bound of a delete. An empty one is refused, because a variable without a value would
/// otherwise delete all items.
fn bound(uri: &Uri, name: &str) -> Result<Bytes, Problem> {
    match path::query_value(uri, name) {
        Some(sort) if sort.is_empty() => Err(Problem::bad_request(format!(
            "{name}: empty; give a sort key, or leave it out for a range that is open at this end"
        ))),
        sort => Ok(sort.unwrap_or_default()),
    }
}
