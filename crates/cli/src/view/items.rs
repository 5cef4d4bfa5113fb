//! The output of `dynamokv range`, which lists the items of a key, and of `dynamokv delete
//! --items`.

use std::fmt::Write as _;

use serde::Serialize;

use super::counted;
use super::value::Shown;
use crate::content::{Content, to_base64};
use crate::output::{Ink, View};

/// The items of a key, in order.
#[derive(Debug, Serialize)]
pub(crate) struct Items {
    keyspace: String,
    key: Content,
    items: Vec<Item>,
    /// Whether too few replicas have answered for a page.
    degraded: bool,
}

/// An item with its values.
#[derive(Debug, Serialize)]
pub(crate) struct Item {
    sort: Content,
    values: Vec<Shown>,
    /// Pass it to the next put or delete of the item.
    context: String,
    /// Whether there are more values; read them with `get --sort`.
    more: bool,
}

impl From<dynamokv_client::Item> for Item {
    fn from(item: dynamokv_client::Item) -> Self {
        Self {
            sort: Content::of(&item.sort),
            values: item.values.into_iter().map(Shown::from).collect(),
            context: to_base64(item.context.as_bytes()),
            more: item.more,
        }
    }
}

impl Item {
    /// Returns one line for each value.
    pub(crate) fn lines(&self) -> String {
        let sort = self.sort.as_key();
        self.values.iter().fold(String::new(), |mut text, shown| {
            let _ = writeln!(text, "{sort}  {}", shown.value.on_one_line());
            text
        })
    }
}

impl Items {
    pub(crate) fn new(keyspace: &str, key: &[u8], items: Vec<Item>, degraded: bool) -> Self {
        Self {
            keyspace: keyspace.to_owned(),
            key: Content::of(key),
            items,
            degraded,
        }
    }
}

impl View for Items {
    fn human(&self, _: Ink) -> String {
        self.items.iter().map(Item::lines).collect()
    }
}

/// The result of a delete of items.
#[derive(Debug, Serialize)]
pub(crate) struct DeletedItems {
    keyspace: String,
    key: Content,
    /// Number of items that were deleted.
    deleted: u64,
}

impl DeletedItems {
    pub(crate) fn new(keyspace: &str, key: &[u8], deleted: u64) -> Self {
        Self {
            keyspace: keyspace.to_owned(),
            key: Content::of(key),
            deleted,
        }
    }
}

impl View for DeletedItems {
    fn human(&self, _: Ink) -> String {
        format!("{} deleted\n", counted(self.deleted, "item", "items"))
    }
}

#[cfg(test)]
impl Items {
    /// Two items, one with concurrent values.
    pub(super) fn example() -> Self {
        let item = |sort: &[u8], values: &[&[u8]]| Item {
            sort: Content::of(sort),
            values: (1..).zip(values).map(Shown::example).collect(),
            context: to_base64(b"opaque"),
            more: false,
        };
        let items = vec![
            item(b"2026-12-18T10:00", &[b"hello"]),
            item(b"2026-12-18T10:01", &[b"yes", b"no"]),
        ];
        Self::new("default", b"room:42", items, false)
    }
}
