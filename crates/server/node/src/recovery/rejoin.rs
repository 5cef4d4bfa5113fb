//! Turns the data directory of a removed node into that of a new one. The new node joins the
//! cluster and sends its data to the owners. So no write is lost that was acknowledged on the
//! removed side of a network partition.
//!
//! An operator does this with `dynamokv rejoin`, and a node with `remove-after-s` does it at its
//! start. `planted::is` enables a deliberate bug, in tests only.

use std::sync::Arc;

use dynamokv_gossip::RingState;
use dynamokv_ring::NodeId;
use dynamokv_storage::{Engine, ObjectStore, StoreOptions, planted};

use crate::base::Base;
use crate::base::saved_state::{self, LivenessRecord};
use crate::local::seed::random_seed;
use crate::{Error, NodeConfig};

/// How a removed node rejoins.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Rejoin {
    /// The id of the new node, which the cluster must never have had. Random by default.
    pub node: NodeId,
    /// Milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// `tombstone-grace-s` of the cluster, in milliseconds. Data of a node that was removed earlier
    /// could bring deleted keys back.
    pub grace_ms: u64,
    /// Skips the checks: for a node that was not told yet that it was removed, and for data that is
    /// too old.
    pub force: bool,
}

impl Rejoin {
    /// Rejoins under a random id, with the default grace time.
    pub fn new(now_ms: u64) -> Self {
        Self {
            node: NodeId(random_seed().max(1)),
            now_ms,
            grace_ms: NodeConfig::default().tombstone_grace_s * 1_000,
            force: false,
        }
    }
}

/// Turns the removed node in `engine` into a new one, and returns its id. No other process may have
/// the engine open. Start the node afterwards as any node that joins: with a seed, and without the
/// old `id`. Blocks for a few fsyncs.
///
/// # Errors
/// [`Error::Rejoin`] if the data must not be used again, and [`Error::Storage`] if it cannot be
/// read. Nothing has changed then.
pub fn rejoin(engine: Arc<dyn Engine>, request: &Rejoin) -> Result<NodeId, Error> {
    let refused = |reason: &str| Error::Rejoin {
        reason: reason.to_owned(),
    };
    let Some(owner) = ObjectStore::owner(engine.as_ref())? else {
        return Err(refused("it contains no store of a cluster node"));
    };

    let open = |node: u64| {
        // Any random seed does: the store uses it for the epochs of new writes, and makes none
        // here.
        let options = StoreOptions::new(node, request.now_ms);
        ObjectStore::open(Arc::clone(&engine), options)
    };
    let store = open(owner)?;
    let Some(ring_state) = saved_state::load(&store)?.ring_state else {
        return Err(refused("its node was never a member of a cluster"));
    };
    if !request.force {
        check(&store, request).map_err(|reason| Error::Rejoin { reason })?;
    }
    drop(store);

    // If the process ends here, the same call continues.
    ObjectStore::change_owner(engine.as_ref(), request.node.0)?;
    let store = open(request.node.0)?;
    // The liveness record dates the disk. It begins anew, since the age was checked above or the
    // check was waived.
    if let Some(alive) = saved_state::load_liveness(&store)? {
        let alive = LivenessRecord {
            at_ms: request.now_ms,
            newest_at_ms: request.now_ms,
            ..alive
        };
        saved_state::save_liveness_blocking(&store, alive)?;
    }
    saved_state::save_rejoining(&store, &as_known_to_a_newcomer(ring_state))?;
    Ok(request.node)
}

/// Lets the removed node in `engine`, if there is one, rejoin as `node` where the cluster removes
/// members automatically. No operator has decided that removal, and none would undo it.
///
/// # Errors
/// Those of [`rejoin`].
pub(crate) fn automatically(
    config: &NodeConfig,
    engine: &Arc<dyn Engine>,
    node: NodeId,
    now_ms: u64,
) -> Result<(), Error> {
    let is_wanted = config.remove_after().is_some() && !planted::is("removed-node-stays-out");
    if !is_wanted || !saved_state::is_removed_in(engine.as_ref())? {
        return Ok(());
    }

    let request = Rejoin {
        node,
        now_ms,
        grace_ms: config.tombstone_grace_s.saturating_mul(1_000),
        force: false,
    };
    rejoin(Arc::clone(engine), &request)?;
    tracing::warn!(%node, "removed node rejoins with its data");
    Ok(())
}

/// Saves in the data directory that this node was removed, at `since_ms` at the earliest. Returns
/// the error with which the node stops.
pub(crate) fn removed(base: &Base, since_ms: u64) -> Error {
    if let Err(error) = saved_state::save_removed(&base.store, since_ms) {
        tracing::error!(%error, "marking the node as removed failed");
    }
    Error::Removed
}

/// Checks whether the data may be used again. Returns why not.
fn check(store: &ObjectStore, request: &Rejoin) -> Result<(), String> {
    let removed_ms = saved_state::load_removed(store).map_err(|error| error.to_string())?;
    let grace_s = request.grace_ms / 1_000;
    match removed_ms {
        None => Err(
            "its node does not know that it was removed: start it, and it will be told; or \
             use --force if it certainly was"
                .to_owned(),
        ),
        Some(since_ms) if request.now_ms.saturating_sub(since_ms) > request.grace_ms => {
            Err(format!(
                "its node may have been removed more than {grace_s} s ago, for which the cluster \
             keeps tombstones (`tombstone-grace-s`): it could bring deleted keys back. Start \
             an empty node instead, or run `dynamokv rejoin --force` to restore all of its data"
            ))
        }
        Some(_) => Ok(()),
    }
}

/// Keeps the identity of the cluster, so that the node joins no other one, with a ring number that
/// is older than that of any member.
fn as_known_to_a_newcomer(mut ring_state: RingState) -> RingState {
    ring_state.open = None;
    ring_state.current.number = 0;
    ring_state
}
