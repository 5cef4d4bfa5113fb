//! Moves many records between a cluster and this program, for backup, restore, export and import.

mod loader;
mod nodes;
mod pace;
mod pages;
mod progress;
mod waits;

pub(crate) use loader::{CHECKPOINT, Loaded, Loader, Method};
pub(crate) use nodes::{Nodes, Services};
pub(crate) use pace::Pace;
pub(crate) use pages::Pages;
pub(crate) use progress::Progress;
pub(crate) use waits::QUIET;

use dynamokv_rpc::pb::Record;

use crate::content::Content;
use crate::element;
use crate::error::{Error, Result};

/// Names the key of a record in a message.
pub(crate) fn key_of(record: &Record) -> String {
    let text = |bytes| Content::of(bytes).on_one_line();
    let key = text(&record.key);
    let keyspace = &record.keyspace;
    if let Some(element) = element::describe(&record.sort) {
        return format!("{element} of key \"{key}\" of {keyspace}");
    }

    match record.sort.is_empty() {
        true => format!("key \"{key}\" of {keyspace}"),
        false => format!(
            "item \"{}\" of key \"{key}\" of {keyspace}",
            text(&record.sort)
        ),
    }
}

/// Fails for a keyspace without keys that was not created either, since its name is likely mistyped.
pub(crate) fn check_empty_keyspace(name: &str, is_created: bool) -> Result<()> {
    if is_created || name == "default" {
        return Ok(());
    }
    let message = format!("keyspace {name:?} was not created, and has no keys");
    Err(Error::NotFound(message).with_hint("`dynamokv keyspace list` shows the keyspaces"))
}
