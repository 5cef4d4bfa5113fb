//! Makes a data directory from a snapshot, for a node that returns to its cluster or for a new
//! cluster. `directory` copies the files, and this file adjusts the state that is saved in them.
//!
//! The *generation* of a node counts its starts, and its *liveness record* has the time at which it
//! last ran; `quarantine` explains both. New *epochs* keep it from reusing the name of a write.

mod convert;
mod directory;
pub(super) mod grace;

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dynamokv_storage::{Engine, Loss, ObjectStore, StoreOptions};

use super::copied_directory;
use crate::base::saved_state::{self, LivenessRecord};
use crate::cluster::settings::predecessor;
use crate::{EngineKind, Error, NodeConfig};

pub use directory::restore;

const NO_NODE: &str = "it contains no store of a cluster node";

/// What to restore, and how.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Restore {
    /// The directory of the snapshot. It is copied and stays unchanged.
    pub snapshot: PathBuf,
    /// The data directory to make. It may be missing, or hold nothing but `lost+found` and the
    /// snapshot.
    pub data_dir: PathBuf,
    /// The id of a new cluster, for a restore of **all** members: the same id for each. Without it,
    /// one node returns to its cluster, which has continued meanwhile.
    pub new_cluster: Option<NonZeroU64>,
    /// Milliseconds since the Unix epoch. The starts of the restored node are numbered from here,
    /// since its cluster has seen more of them than the snapshot knows.
    pub now_ms: u64,
    /// `tombstone-grace-s` of the cluster, in milliseconds. A member with older data would bring
    /// deleted keys back.
    pub grace_ms: u64,
    /// The engine that writes the data anew, entry by entry; a damaged snapshot is then refused.
    /// With [`EngineKind::Auto`] the files are copied, and the store keeps its engine.
    pub engine: EngineKind,
}

impl Restore {
    /// Restores one member of a cluster that continues to run.
    pub fn new(snapshot: impl Into<PathBuf>, data_dir: impl Into<PathBuf>, now_ms: u64) -> Self {
        Self {
            snapshot: snapshot.into(),
            data_dir: data_dir.into(),
            new_cluster: None,
            now_ms,
            grace_ms: NodeConfig::default().tombstone_grace_s * 1_000,
            engine: EngineKind::Auto,
        }
    }
}

/// Prepares a copy of a snapshot that is open in `engine`. The directories of `request` are only
/// named in errors. Leaves the store as after a crash, so that it uses new epochs.
///
/// # Errors
/// [`Error::Restore`] if the snapshot cannot be used; [`Error::Storage`] if it cannot be read.
pub fn restore_on(engine: Arc<dyn Engine>, request: &Restore) -> Result<(), Error> {
    let Some(node) = ObjectStore::owner(engine.as_ref())? else {
        return Err(refused(&request.snapshot, NO_NODE));
    };
    let has_only_copies = saved_state::ring_state_in(engine.as_ref())?
        .is_some_and(|ring_state| ring_state.current.replicas < 2);
    if has_only_copies && Loss::are_keys_unknown(engine.lost_synced_writes(), &engine.losses()) {
        return Err(refused(
            &request.snapshot,
            "it has lost writes that no replica has: take another snapshot, or accept the loss \
             in a copy of this one with `dynamokv verify DIRECTORY --accept-loss`",
        ));
    }

    // The seed serves to draw epochs, and none is drawn here.
    let store = ObjectStore::open(engine, StoreOptions::new(node, request.now_ms))?;
    // The next start must not mistake the restored files for an unplanned copy of the directory.
    copied_directory::forget(&store)?;
    match request.new_cluster {
        None => {
            check_age(&store, request)?;
            // The node has lost the Paxos votes since the snapshot, and must regain them from the
            // other replicas. Without any, the restore itself accepts the loss of later writes.
            saved_state::save_disk_loss(&store, !has_only_copies)?;
            saved_state::save_full_refill(&store)?;
        }
        Some(id) => {
            move_to_new_cluster(&store, id, &request.snapshot)?;
            if store.engine().lost_synced_writes() {
                saved_state::save_full_refill(&store)?;
            }
        }
    }

    // Raise heartbeats and generation above all that the cluster has seen of this node. Otherwise
    // the members would refuse the snapshot as a stale disk.
    if let Some(alive) = saved_state::load_liveness(&store)? {
        let (at_ms, newest_at_ms) = match request.new_cluster {
            None => (alive.at_ms, alive.newest_at_ms),
            // A new cluster has deleted nothing yet.
            Some(_) => (request.now_ms, request.now_ms),
        };
        let alive = LivenessRecord {
            at_ms,
            newest_at_ms,
            heartbeats: alive.heartbeats.max(request.now_ms),
        };
        saved_state::save_liveness_blocking(&store, alive)?;
    }
    Ok(store.raise_generation(request.now_ms)?)
}

/// Refuses a snapshot that is older than the grace time of tombstones.
fn check_age(store: &ObjectStore, request: &Restore) -> Result<(), Error> {
    let made_ms = saved_state::load_liveness(store)?.map_or(0, |alive| alive.newest_at_ms);
    if request.now_ms.saturating_sub(made_ms) <= request.grace_ms {
        return Ok(());
    }
    Err(refused(
        &request.snapshot,
        format!(
            "it is older than the {} s (`tombstone-grace-s`) for which the cluster keeps \
             tombstones, and would bring deleted keys back: start an empty node in its place \
             (`--replace`)",
            request.grace_ms / 1_000
        ),
    ))
}

fn move_to_new_cluster(
    store: &ObjectStore,
    cluster: NonZeroU64,
    snapshot: &Path,
) -> Result<(), Error> {
    let Some(mut ring_state) = saved_state::load(store)?.ring_state else {
        return Err(refused(
            snapshot,
            "its node was not a member of a cluster yet",
        ));
    };
    if ring_state.open.is_some() {
        return Err(refused(
            snapshot,
            "a membership change was open when it was made, and the snapshots of the members \
             may disagree on it: take one from before or after it",
        ));
    }
    if ring_state.cluster_id == cluster.get() {
        return Err(refused(
            snapshot,
            "it belongs to the cluster whose id was given: give a new id",
        ));
    }

    // The new cluster remembers the old id, so that the clients of that cluster may change over.
    predecessor::save(store, ring_state.cluster_id)?;
    ring_state.cluster_id = cluster.get();
    saved_state::save_restored_cluster(store, &ring_state)
}

fn refused(path: &Path, reason: impl ToString) -> Error {
    Error::Restore {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}
