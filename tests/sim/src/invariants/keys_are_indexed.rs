//! "A listing shows every key."
//!
//! Listings trust the key index. So soon after the cluster is at rest, the index of each member is
//! complete, and has an entry for each object and register that has a value.

use bytes::Bytes;
use dynamokv::register::Slot;
use dynamokv::storage::ObjectStore;
use prost::Message;
use tokio::time::sleep;

use super::Violation;
use crate::admin::Admin;
use crate::run::{GAUGING, SETTLING_MAX};
use crate::world::World;

const NAME: &str = "keys_are_indexed";

/// The data format from which on a store has an index.
const FORMAT: u64 = 11;

/// Waits until each index is complete, and compares it with the records.
pub(crate) async fn check(world: &World) -> Result<(), Violation> {
    let deadline = world.now() + SETTLING_MAX;
    while let Some(Admin { place, .. }) = Admin::all(world).iter().find(|it| lacks_index(it)) {
        if world.now() >= deadline {
            let story = format!("n{place} has not built its key index");
            return Err(Violation::of_cluster(NAME, story));
        }
        sleep(GAUGING).await;
    }

    match Admin::all(world).iter().find_map(unindexed_key) {
        Some(story) => Err(Violation::of_cluster(NAME, story)),
        None => Ok(()),
    }
}

fn lacks_index(Admin { parts, .. }: &Admin) -> bool {
    let view = parts.view();
    let store = parts.store();
    let needs_index = view.has_member(view.me) && store.format() >= FORMAT;
    needs_index && !store.has_key_index(view.current.partitions())
}

fn unindexed_key(Admin { place, parts }: &Admin) -> Option<String> {
    let has_value =
        |record: Bytes| Slot::decode(record).is_ok_and(|slot| slot.register.value().is_some());

    match ObjectStore::unindexed_keys(parts.store().engine().as_ref(), &has_value) {
        Ok(keys) => Some(format!("the key index of n{place} lacks {}", keys.first()?)),
        Err(error) => Some(format!("n{place} cannot read its key index: {error}")),
    }
}
