//! Offers entries by their hashes, so that a node is not sent what it has already. An *entry* is a
//! key with its whole state.
//!
//! The recipient treats each state that it has as if it had arrived: it merges its own copy, and
//! waits for the sync. An offer only saves traffic. If it fails, or the recipient is of a release
//! that knows no offers, all entries are sent.
//!
//! Invariant: an entry is left out only if the recipient stores its key, and has exactly its state,
//! readable and synced.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{ReplicaError, View};
use dynamokv_ring::NodeId;
use dynamokv_storage::{ObjectKey, StateHash, planted};
use prost::Message;

use crate::Entry;
use crate::repair::Repair;
use crate::repair::hash_request::HashRequest;

/// Longest wait for an answer. A node that fetches a page waits much longer, so the page can still
/// be sent whole.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Records looked up before the task yields.
const READ_AT_ONCE: usize = 32;

/// The states that a node is about to send.
#[derive(Message)]
pub(in crate::repair) struct Offer {
    /// The encoded keys.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    keys: Vec<Bytes>,
    /// The hashes of their states, 16 bytes each.
    #[prost(bytes = "vec", tag = "2")]
    hashes: Vec<u8>,
}

/// Returns for each entry whether `recipient` is known to have it, synced.
pub(in crate::repair) async fn held_by(
    repair: &Repair,
    recipient: NodeId,
    entries: &[Entry],
) -> Vec<bool> {
    let hash = |entry: &Entry| StateHash::of(&entry.key, &entry.state).0.to_le_bytes();
    let offer = Offer {
        keys: entries.iter().map(|entry| entry.key.encode()).collect(),
        hashes: entries.iter().flat_map(hash).collect(),
    };

    let ask = |timeout| HashRequest::OfferStates(offer).ask(repair, recipient, timeout);
    match repair.call(recipient, TIMEOUT, ask).await {
        Ok(flags) if flags.len() == entries.len() => flags,
        answer => {
            tracing::debug!(%recipient, error = ?answer.err(), "offer not answered");
            vec![false; entries.len()]
        }
    }
}

/// Returns the entries that are not `held`.
pub(in crate::repair) fn lacking(entries: &[Entry], held: &[bool]) -> Vec<Entry> {
    let lacking = entries.iter().zip(held).filter(|(_, is_held)| !**is_held);
    lacking.map(|(entry, _)| entry.clone()).collect()
}

/// Returns for each offered state whether this node has it, synced. Blocks on the disk.
///
/// # Errors
/// A malformed key, or the failure of the store.
pub(in crate::repair) async fn answer(
    repair: &Repair,
    view: &View,
    offer: Offer,
) -> Result<Vec<bool>, ReplicaError> {
    let (hashes, _) = offer.hashes.as_chunks();
    let offered: Vec<_> = offer.keys.iter().zip(hashes).collect();
    let mut flags = Vec::with_capacity(offered.len());
    let mut newest = None;

    for some in offered.chunks(READ_AT_ONCE) {
        let mut copies = Vec::new();
        for (key, hash) in some {
            let hash = StateHash(u128::from_le_bytes(**hash));
            let copy = equal_copy(repair, view, ObjectKey::decode(key)?, hash);
            flags.push(copy.is_some());
            copies.extend(copy);
        }

        // Merging a copy into itself yields the write to wait for below. It writes nothing, unless
        // a deletion that was reported as failed may yet remove the record.
        newest = newest.max(repair.join_all(copies.iter()).await?);
        tokio::task::yield_now().await;
    }

    if let Some(newest) = newest {
        repair.store.wait_fsync(newest).await?;
    }
    Ok(flags)
}

/// Returns this node's copy of a key that it stores, if that is readable and has the `offered`
/// hash.
fn equal_copy(repair: &Repair, view: &View, key: ObjectKey, offered: StateHash) -> Option<Entry> {
    if !view.stores(repair.me, key.token()) {
        return None;
    }

    // Unlike a get, this does not push the keys of clients out of the cache.
    let found = repair.store.update_locked(&key, |found, _| {
        let (state, hash) = found?;
        // `planted::is` switches on a deliberate bug, in tests only.
        (hash == offered || planted::is("any-hash-accepted")).then(|| state.clone())
    });
    let state = found.ok()?.output?;
    Some(Entry { key, state })
}
