//! Drops keyspaces by gossip: deletes their data, and makes their names free again.
//!
//! | step | at each member | until |
//! |---|---|---|
//! | 1. Announced | refuses requests of clients | the cluster settings of all members have the drop |
//! | 2. Agreed | refuses copies from other nodes, and deletes its data | all members have done so, and earlier operations have ended |
//! | 3. Finished | accepts requests again | |
//!
//! Invariant: no member deletes anything before all of them know of the drop. So none can bring
//! deleted data back, and a drop that lost against another change of the record has deleted
//! nothing.

use dynamokv_gossip::Gossip;
use dynamokv_storage::{Batch, Keyspace, ObjectStore};

use super::Gossiped;
use crate::Error;
use crate::base::Base;
use crate::base::workers::Worker;

/// The drops whose data this node has deleted.
const PURGED: &str = "cluster/purged-keyspaces";

impl Gossiped<'_> {
    /// Takes the steps that are due. Returns `false` if drops are up to the catalog.
    ///
    /// `purge` deletes the records of a keyspace, and returns their number.
    pub(crate) async fn step_drops<F>(
        self,
        purge: impl Fn(Keyspace) -> F,
        worker: &Worker,
    ) -> Result<bool, Error>
    where
        F: Future<Output = Result<u64, Error>>,
    {
        if !self.is_in_use() {
            return Ok(false);
        }
        let base = self.base;
        let gossip = base.cluster.gossip();

        // Delete the data of the agreed drops.
        refuse_writes(base);
        let mut due = base.store.dropped_keyspaces();
        due.retain(|keyspace, number| {
            gossip.with(|gossip| !gossip.has_purged(base.me, keyspace.as_str(), *number))
        });
        for (keyspace, number) in &due {
            let records = purge(keyspace.clone()).await?;
            tracing::info!(%keyspace, number, records, "dropped keyspace deleted");
        }

        // Wait until no old value is on its way, in a delivery of hints or as the copy of a write.
        // Its receiver would accept it once the name is free again.
        if !due.is_empty() {
            let drain = base.coordinator.drain();
            drain.ended_before(base.cluster.refresh()).await;
            worker.pause(base.config.operations_ended_after()).await;
        }

        // Tell the other members. The sync of the list makes the deletions before it durable too.
        for (keyspace, number) in due {
            let purged = gossip.with(|gossip| gossip.purged_with(keyspace.as_str(), number));
            let mut batch = Batch::new();
            ObjectStore::stage_meta(&mut batch, PURGED, purged.to_string());
            base.store.wait_fsync(base.store.write(batch)?).await?;

            gossip.with(|gossip| gossip.set_purged(&purged))?;
            gossip.gossip_now();
        }

        // Free the names whose data all members have deleted.
        if gossip
            .with(|gossip| !gossip.gossiped_settings().drops().is_empty() && gossip.is_proposer())
        {
            self.advance(Gossip::settings_after_drops).await?;
        }
        Ok(true)
    }
}

/// Loads the drops whose data this node has deleted, and gossips them.
pub(super) fn load(base: &Base) -> Result<(), Error> {
    let saved = base.store.meta_get(PURGED)?.unwrap_or_default();
    let unreadable = || Error::BadMemory { entry: PURGED };
    let text = std::str::from_utf8(&saved).map_err(|_| unreadable())?;
    let purged = text.parse().map_err(|_| unreadable())?;

    base.cluster
        .gossip()
        .with(|gossip| gossip.set_purged(&purged))?;
    Ok(())
}

/// Makes the store refuse writes to the keyspaces whose drop is agreed, and to no others.
pub(super) fn refuse_writes(base: &Base) {
    base.cluster.gossip().with(|gossip| {
        let refused = base.store.dropped_keyspaces();
        let agreed = gossip.agreed_drops();

        // A drop stays agreed even if gossip no longer shows that, as after the restart of a
        // member.
        let drops = gossip.gossiped_settings().drops();
        let drops = drops.iter().filter_map(|(name, number)| {
            let keyspace = Keyspace::new(name).ok()?;
            let is_refused = refused.get(&keyspace) == Some(&number);
            (is_refused || agreed.number(name) == Some(number)).then_some((keyspace, number))
        });
        base.store.set_dropped_keyspaces(drops.collect());
    });
}
