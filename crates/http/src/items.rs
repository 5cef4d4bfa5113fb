//! Reads ranges of items.

use axum::Json;
use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use axum::http::Uri;
use dynamokv_api::{Items, Range};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::backend::Backend;
use crate::context;
use crate::key::query;
use crate::path::{self, KeyPath};
use crate::problem::Problem;
use crate::siblings::Sibling;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RangeOptions {
    /// Only items with this sort key or a greater one, percent-encoded.
    #[serde(rename = "from")]
    _from: Option<IgnoredAny>,
    /// Only items with a lesser sort key, percent-encoded.
    #[serde(rename = "to")]
    _to: Option<IgnoredAny>,
    /// Whether the greatest sort key comes first.
    #[serde(default, deserialize_with = "crate::flag::parse")]
    reverse: bool,
    /// Greatest number of items; 1,000 by default.
    limit: Option<u32>,
    /// Number of owners that must answer, 1 to N; by default that of the nodes.
    r: Option<u32>,
    /// Longest wait in milliseconds; by default that of the nodes.
    timeout_ms: Option<u32>,
    /// See [`KeyPath`].
    #[serde(rename = "key")]
    _key: Option<IgnoredAny>,
}

/// A page of items.
#[derive(Debug, Serialize)]
pub(crate) struct ItemPage {
    /// The items in the requested order. May be empty although more pages follow.
    items: Vec<Item>,
    /// The start of the next page, percent-encoded: send it as `from`, or as `to` with `reverse`;
    /// missing at the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// An item with its concurrent values.
#[derive(Debug, Serialize)]
pub(crate) struct Item {
    /// The sort key, percent-encoded.
    sort: String,
    /// The values, at least one.
    values: Vec<Sibling>,
    /// Covers these values: send it with the next write of the item.
    context: String,
    /// Whether the item has more values: read it with this context as `dynamokv-after`.
    more: bool,
}

/// Read the items of a partition key in the order of their sort keys.
pub(crate) async fn range(
    backend: Backend,
    uri: Uri,
    options: Result<Query<RangeOptions>, QueryRejection>,
) -> Result<Json<ItemPage>, Problem> {
    let options = query(options)?;
    let mut range = Range::default();
    range.from = path::query_bytes(&uri, "from");
    range.to = path::query_bytes(&uri, "to");
    (range.reverse, range.limit) = (options.reverse, options.limit);
    let request = KeyPath::of(&uri)?.request(range, options.r, options.timeout_ms);
    let page: Items = backend.send(request).await?;
    let item = |item: dynamokv_api::Item| Item {
        sort: path::percent_encoded(&item.sort),
        values: item.values.into_iter().map(Sibling::from).collect(),
        context: context::text(&item.context),
        more: item.more,
    };
    Ok(Json(ItemPage {
        items: page.items.into_iter().map(item).collect(),
        next: page.next.map(|next| path::percent_encoded(&next)),
    }))
}
