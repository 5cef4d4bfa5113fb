//! Drops keyspaces before the catalog is switched on: deletes their data, and makes their names free
//! again.
//!
//! | step | at each member | until |
//! |---|---|---|
//! | 1. Announced | refuses requests of clients | the cluster settings of all members have the drop |
//! | 2. Agreed | refuses copies from other nodes, and deletes its data | all members have done so, and earlier operations have ended |
//! | 3. Finished | accepts requests again | |
//!
//! No member deletes anything before all of them know of the drop, so none can bring deleted data
//! back, and a drop that lost against another change of the settings has deleted nothing.

use dynamokv_gossip::Gossip;
use dynamokv_storage::{Batch, Keyspace, ObjectStore};

use super::keyspace_drops::purge;
use crate::Error;
use crate::base::Base;
use crate::base::workers::Worker;
use crate::cluster::settings::drops::{PURGED, refuse_writes};
use crate::cluster::settings::{Metadata, gossiped};
use crate::registers::Registers;

/// Takes the steps that are due.
pub(super) async fn carry_out(
    base: &Base,
    metadata: &Metadata,
    registers: &Registers,
    worker: &Worker,
) -> Result<(), Error> {
    let gossip = base.cluster.gossip();
    refuse_writes(&base.store, gossip);
    let is_due = |keyspace: &Keyspace, number| {
        gossip.with(|gossip| !gossip.has_purged(base.me, keyspace.as_str(), number))
    };
    let mut due = base.store.dropped_keyspaces();
    due.retain(|keyspace, number| is_due(keyspace, *number));
    for (keyspace, number) in &due {
        let records = purge(registers, |other| other == keyspace, worker).await?;
        tracing::info!(%keyspace, number, records, "dropped keyspace deleted");
    }
    if !due.is_empty() {
        // A delivery of hints may have read deleted values, and goes on after a message is lost.
        let drain = base.coordinator.drain();
        drain.ended_before(base.cluster.refresh()).await;
        // Copies of earlier writes may still be on their way, and are refused until then.
        worker.pause(base.config.operations_ended_after()).await;
    }
    for (keyspace, number) in due {
        let purged = gossip.with(|gossip| gossip.purged_with(keyspace.as_str(), number));
        // Synced after the deletions, so it covers them.
        let mut batch = Batch::new();
        ObjectStore::stage_meta(&mut batch, PURGED, purged.to_string());
        base.store.wait_fsync(base.store.write(batch)?).await?;
        gossip.with(|gossip| gossip.set_purged(&purged))?;
        gossip.gossip_now();
    }
    if gossip.with(|gossip| !gossip.settings().drops().is_empty() && gossip.is_proposer()) {
        gossiped::advance(base, metadata, Gossip::settings_after_drops).await?;
    }
    Ok(())
}
