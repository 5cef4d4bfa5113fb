//! Records the *predecessor*, a cluster setting with the id of the cluster from which this one was
//! restored. Only the clients of that cluster may change over to this one.
//!
//! The restore of a backup ends by changing the setting. The restore of snapshots runs without a
//! node, and leaves the id in the store for the next start.

use dynamokv_api::{ClusterSettings, cluster_id};
use dynamokv_storage::{Batch, ObjectStore};

use super::{COMMAND_WAIT, Metadata};
use crate::Error;
use crate::base::Base;
use crate::cluster::catalog::Proposer;

/// Key in the store's metadata that keeps the id until the catalog has it.
const RESTORED_FROM: &str = "cluster/restored-from";

/// Saves the id of the cluster to which a snapshot belonged, for the next start. Not synced.
pub(crate) fn save(store: &ObjectStore, cluster: u64) -> Result<(), Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, RESTORED_FROM, cluster_id::format(cluster));
    store.write(batch)?;
    Ok(())
}

/// Moves the saved id, if there is one, into the catalog. It needs no vote, since each member
/// declares the same.
pub(super) fn declare(base: &Base, metadata: &Metadata) -> Result<(), Error> {
    let saved = base.store.meta_get(RESTORED_FROM)?;
    let Some(id) = saved.filter(|_| metadata.catalog.exists()) else {
        return Ok(());
    };

    let name = ClusterSettings::PREDECESSOR;
    // Without a vote, a new value replaces the present entry only if it has a higher rank.
    let rank = metadata.catalog.entry(name).rank + 1;
    let id = String::from_utf8_lossy(&id).into_owned();
    Proposer::new(base, &metadata.catalog, COMMAND_WAIT).declare_next(name, rank, Some(id));

    let mut batch = Batch::new();
    ObjectStore::stage_meta_removal(&mut batch, RESTORED_FROM);
    base.store.write(batch)?;
    Ok(())
}
