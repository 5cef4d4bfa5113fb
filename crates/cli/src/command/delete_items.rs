//! `dynamokv delete --items`: deletes the items of a key, or a range of them, and says what else
//! the key still has.

use bytes::Bytes;
use dynamokv_client::ItemRange;

use super::client::client;
use super::failure::{failed, in_keyspace};
use super::{crdt, printed};
use crate::args::DeleteArgs;
use crate::error::{Error, Result};
use crate::output::{Screen, note};
use crate::view::DeletedItems;

pub(super) async fn run(args: &DeleteArgs, screen: &Screen) -> Result<()> {
    let range = ItemRange {
        from: bound("--from", args.from.clone())?,
        to: bound("--to", args.to.clone())?,
        reverse: false,
    };
    let is_whole = range == ItemRange::default();
    let client = client(&args.connect, &args.quorum).await?;
    let key = &args.key.key;
    let deleted = client.items_of(key.clone()).delete_range(range).await;
    let deleted = deleted.map_err(|error| match failed(&client, &args.quorum, key, &error) {
        error @ Error::Unknown(_) => error.with_hint("retry the command to delete the rest"),
        error => error,
    })?;
    if is_whole
        && client
            .seen(key.clone())
            .await
            .is_ok_and(|seen| seen.values > 0)
    {
        let advice = "the key still has a value: `dynamokv delete KEY` deletes it";
        note(&in_keyspace(&client, advice));
    }
    if is_whole {
        crdt::mention(&client, key).await;
    }

    let keyspace = &args.quorum.keyspace.name;
    printed(screen.show(&DeletedItems::new(keyspace, key.as_bytes(), deleted)))
}

/// Returns a bound of the range, which is empty for an open end. An empty argument is refused,
/// because a shell variable without a value would otherwise delete all items.
fn bound(option: &str, sort: Option<impl Into<Bytes>>) -> Result<Bytes> {
    match sort.map(Into::into) {
        Some(sort) if sort.is_empty() => Err(Error::Usage(format!(
            "{option}: empty; give a sort key, or leave it out for a range that is open at this end"
        ))),
        sort => Ok(sort.unwrap_or_default()),
    }
}
