//! Moves many records between a cluster and this program, for backup, restore, export and import.

mod loader;
mod nodes;
mod pace;
mod pages;
mod progress;

pub(crate) use loader::{Loaded, Loader, Method};
pub(crate) use nodes::{Nodes, Services};
pub(crate) use pace::Pace;
pub(crate) use pages::Pages;
pub(crate) use progress::Progress;

use dynamokv_rpc::pb::Record;

use crate::content::Content;

/// Names the key of a record in a message.
pub(crate) fn key_of(record: &Record) -> String {
    let text = |bytes| Content::of(bytes).on_one_line();
    let (key, keyspace) = (text(&record.key), &record.keyspace);
    match record.sort.is_empty() {
        true => format!("key \"{key}\" of {keyspace}"),
        false => format!(
            "item \"{}\" of key \"{key}\" of {keyspace}",
            text(&record.sort)
        ),
    }
}
