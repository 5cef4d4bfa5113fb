//! Replaces damaged records of this node with the copies that the owners of their keys have.
//!
//! Hint delivery and cleanup need this, since they cannot send a record that is unreadable.
//! Anti-entropy mends only the partitions that a node owns, with one other owner at a time.

use std::time::Duration;

use dynamokv_coordinator::{ReplicaAnswer, ReplicaError, ReplicaRead, View};
use dynamokv_ring::NodeId;
use dynamokv_storage::ObjectKey;
use futures_util::future::try_join_all;

use crate::repair::{Error, Repair};

/// Longest wait for bytes of the copy that an owner has of a key.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Replaces the records of `keys` by what the owners have, so that they can be sent as usual.
/// Returns whether all owners have answered, once the new records are durable.
///
/// A record stays as it is until all owners have answered, since a write may be at only one.
///
/// # Errors
/// The store's failure.
pub async fn replace(repair: &Repair, view: &View, keys: &[ObjectKey]) -> Result<bool, Error> {
    // Owners that an operator has asked to remove are not asked, since they may never answer.
    let gone = repair.host.removals();
    let mut all_answered = true;
    let mut newest = None;
    // The keys of a dropped keyspace need no repair.
    let is_needed = |key: &&ObjectKey| !repair.host.has_ended(key);

    for key in keys.iter().filter(is_needed) {
        let request = ReplicaRead {
            fence: view.fence,
            key: key.clone(),
            // An owner whose own copy is incomplete must answer too.
            as_fallback: true,
            known: None,
        };
        let owners = view.write_owners(key.token());
        let others = owners
            .into_iter()
            .filter(|owner| *owner != repair.me && !gone.contains(owner));
        let reads = others.map(|owner| read(repair, view, owner, &request));

        let Ok(answers) = try_join_all(reads).await else {
            all_answered = false;
            continue;
        };
        for answer in answers {
            if let Some(ReplicaAnswer::Copy(copy)) = answer
                && !copy.state.is_empty()
                && is_needed(&key)
            {
                newest = Some(repair.store.join(key, &copy.state, |_| {})?.seq);
            }
        }
    }

    // An idle node syncs nothing by itself. Without this wait, its copy would count as mended and
    // yet not outlast a power loss.
    if let Some(newest) = newest {
        repair.store.wait_durable(newest).await?;
    }
    Ok(all_answered)
}

/// Reads the copy of an owner. Returns `None` if a future owner cannot give it yet.
///
/// A *future owner* gains the key by the membership change in progress. Its transfer may wait for
/// this very key. It is not needed: until reads move to the next ring, each write has its quorum in
/// the current ring too.
async fn read(
    repair: &Repair,
    view: &View,
    owner: NodeId,
    request: &ReplicaRead,
) -> Result<Option<ReplicaAnswer>, ReplicaError> {
    let token = request.key.token();
    let is_future = !view.current.owners(token).contains(&owner)
        && !view.read_ring().owners(token).contains(&owner);

    let read = |timeout| {
        repair
            .cluster
            .read_for_repair(owner, request.clone(), timeout)
    };
    match repair.call(owner, READ_TIMEOUT, read).await {
        Err(ReplicaError::Failed(_)) if is_future => {
            tracing::debug!(%owner, "future replica skipped in repair");
            Ok(None)
        }
        answer => answer.map(Some),
    }
}
