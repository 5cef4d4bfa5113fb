//! Lists every key of a keyspace once, with the types of its data.
//!
//! A listing has up to two [entries](keys::entries) for a key: one for its plain value, and one for
//! its items. A page may end between the two, so its last key is read in full.

use dynamokv_api::{DataType, KeyspaceSettings};
use dynamokv_coordinator::{Degrade, Error, GetRequest, Options, QuorumMode};
use dynamokv_storage::{ObjectKey, lives_until};
use futures_util::stream::{self, StreamExt, TryStreamExt};

use super::data_path::DataPath;
use super::{data_types, keys, ordinary};
use crate::objects::{KeyPage, Listing, Reply};

/// Greatest number of keys in a page. It is small, since each key may take a read.
const PAGE_KEYS: usize = 250;
/// Keys that are read at the same time.
const AT_ONCE: usize = 32;

/// Returns a page of keys, each with its types.
///
/// # Errors
/// As for a listing or a read.
pub(super) async fn list(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    mut listing: Listing,
) -> Result<Reply, Error> {
    listing.limit = Some(listing.limit.unwrap_or(PAGE_KEYS).min(PAGE_KEYS));
    let KeyPage {
        keys: entries,
        next,
    } = keys::entries(core, keyspace, &listing).await?;

    let options = Options {
        mode: QuorumMode::Strict,
        ..listing.options
    };
    // A linearizable key has no items, and so only one entry.
    let may_be_split = next.is_some() && !keyspace.linearizable;
    let split = entries.last().filter(|_| may_be_split);
    let mut reads = Vec::new();
    for of_key in entries.chunk_by(|one, other| one.key() == other.key()) {
        reads.push(types_of(
            core,
            keyspace,
            of_key,
            of_key.last() == split,
            options,
        ));
    }

    let typed: Vec<_> = stream::iter(reads).buffered(AT_ONCE).try_collect().await?;
    let (keys, types) = typed
        .into_iter()
        .filter(|(_, types)| !types.is_empty())
        .unzip();
    Ok(Reply::TypedList(KeyPage { keys, next }, types))
}

/// Returns the key that has these entries, and its types: none if it was deleted meanwhile.
async fn types_of(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    entries: &[ObjectKey],
    may_be_split: bool,
    options: Options,
) -> Result<(ObjectKey, Vec<DataType>), Error> {
    let key = ObjectKey::within(entries[0].keyspace().clone(), entries[0].key().clone())?;

    let mut has_value = entries.contains(&key);
    if may_be_split && !has_value {
        let read = GetRequest {
            key: key.clone(),
            options,
        };
        let found = ordinary::read_visible(core, keyspace, read, Degrade::Never).await?;
        has_value = lives_until(&found.state) > 0;
    }

    let mut types = Vec::from_iter(has_value.then_some(DataType::Value));
    if may_be_split || entries.iter().any(|entry| entry.sort().is_some()) {
        types.extend(data_types::beside_value(core, keyspace, &key, options).await?);
    }
    Ok((key, types))
}
