//! Keeps a node's [`SavedRing`], its progress in membership changes, in the `meta` entries of its
//! store, so that a restart continues there. A node's *mark* is the last stage of a membership
//! change that it has entered.

use std::collections::BTreeMap;

use dynamokv_gossip::SavedRing;
use dynamokv_storage::{Batch, ObjectStore};

use super::{Error, decode_ring_state, encode_ring_state};

const RING_STATE: &str = "facts";
const MARK: &str = "mark";
const REMOVALS: &str = "removals";
/// Any text means yes.
const LEAVING: &str = "leaving";
/// One line for each member: its id, a space, and its address.
const ADDRESSES: &str = "addresses";

/// Returns `None` if the node knows no cluster yet.
pub(super) fn load(store: &ObjectStore) -> Result<Option<SavedRing>, Error> {
    let Some(ring_state) = store.meta_get(RING_STATE)? else {
        return Ok(None);
    };
    let text = |name| {
        let bytes = store.meta_get(name)?.unwrap_or_default();
        Ok::<_, Error>(String::from_utf8_lossy(&bytes).into_owned())
    };

    let mark = Some(text(MARK)?).filter(|mark| !mark.is_empty());
    let address = |line: &str| {
        let (id, address) = line.split_once(' ')?;
        Some((id.parse().ok()?, address.to_owned()))
    };
    Ok(Some(SavedRing {
        ring_state: decode_ring_state(&ring_state)?,
        mark: mark.map(|mark| mark.parse()).transpose()?,
        removals: text(REMOVALS)?,
        is_leaving: !text(LEAVING)?.is_empty(),
        addresses: BTreeMap::from_iter(text(ADDRESSES)?.lines().filter_map(address)),
    }))
}

/// Writes all fields or none, and completes when they are on disk.
pub(super) async fn save(store: &ObjectStore, ring: &SavedRing) -> Result<(), Error> {
    let addresses = ring.addresses.iter();
    let addresses: String = addresses.map(|(id, at)| format!("{id} {at}\n")).collect();

    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, RING_STATE, encode_ring_state(&ring.ring_state));
    ObjectStore::stage_meta(&mut batch, REMOVALS, &ring.removals);
    ObjectStore::stage_meta(
        &mut batch,
        LEAVING,
        if ring.is_leaving { "yes" } else { "" },
    );
    ObjectStore::stage_meta(&mut batch, ADDRESSES, addresses);
    if let Some(mark) = ring.mark {
        ObjectStore::stage_meta(&mut batch, MARK, mark.to_string());
    }

    let written = store.write(batch)?;
    Ok(store.wait_fsync(written).await?)
}
