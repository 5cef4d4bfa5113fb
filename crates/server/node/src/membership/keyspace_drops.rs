//! Deletes the data of the [incarnations](crate::base::keyspaces) of keyspaces that a drop, a clear
//! or a discard of late keys has ended. An *incarnation* is one numbered life of a keyspace. *Late
//! keys* were set aside when it was created or restored.
//!
//! Nothing waits for this: no request reads such data, and no member takes it from another one.
//! A write that began before the command can still store its own copy until its timeout ends, so a
//! second pass follows after the longest timeout.
//!
//! Invariant: the end of an incarnation is durable on this node before its data is deleted.

use std::time::Duration;

use dynamokv_ring::TokenRange;
use dynamokv_storage::{Batch, Keyspace, ObjectStore};
use tokio::time::Instant;

use crate::Error;
use crate::base::Base;
use crate::base::workers::{Ended, Worker};
use crate::cluster::settings::Metadata;
use crate::registers::{Registers, local};

/// Key in the store's metadata for the number of ended incarnations, of all keyspaces together,
/// that have had both passes.
const PURGED: &str = "catalog/purged";
/// Records read in one step.
const STEP_RECORDS: usize = 512;
/// Longest interval between checks.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// A first pass that this process has finished.
struct FirstPass {
    /// The number of incarnations that had ended before it.
    ended: u64,
    at: Instant,
}

/// Deletes for as long as the node runs.
pub(crate) async fn run(
    base: &Base,
    metadata: &Metadata,
    registers: &Registers,
    worker: &Worker,
) -> Ended {
    let mut first_pass: Option<FirstPass> = None;
    loop {
        if let Some(ended) = unpurged(base) {
            // Each further drop or clear needs both passes again.
            match first_pass.as_ref().filter(|first| first.ended == ended) {
                None => {
                    let records = pass(base, metadata, registers, worker).await?;
                    let at = Instant::now();
                    first_pass = Some(FirstPass { ended, at });
                    tracing::info!(records, "data of dropped keyspaces deleted");
                }
                Some(first) if first.at.elapsed() >= base.config.operations_ended_after() => {
                    pass(base, metadata, registers, worker).await?;

                    // The sync of the number makes the deletions before it durable too.
                    let mut batch = Batch::new();
                    ObjectStore::stage_meta(&mut batch, PURGED, ended.to_string());
                    base.store.wait_fsync(base.store.write(batch)?).await?;
                }
                Some(_) => {}
            }
        }

        worker
            .rest_until(metadata.purge_now.notified(), LOOK_EVERY)
            .await;
    }
}

/// Returns the number of all ended incarnations; `None` if they all have had both passes.
fn unpurged(base: &Base) -> Option<u64> {
    let table = base.keyspaces.table();
    let defined = table.by_name.values();
    // Incarnations are numbered from 0, so the first that is kept tells how many have ended.
    let ended: u64 = defined.map(|defined| defined.first_kept()).sum();

    // If the saved number cannot be read, the passes are only repeated.
    let purged = base.store.meta_get(PURGED).ok().flatten();
    (ended > 0 && purged.unwrap_or_default() != ended.to_string()).then_some(ended)
}

/// Deletes the records of all ended incarnations, and returns their number.
async fn pass(
    base: &Base,
    metadata: &Metadata,
    registers: &Registers,
    worker: &Worker,
) -> Result<u64, Error> {
    // During this pause the copies arrive that were admitted just before the command, and further
    // commands join the pass.
    worker.pause(base.config.gossip_interval()).await;
    let table = base.keyspaces.table();

    // Without the sync, an ended incarnation could return with a restart, and lack its data.
    metadata.catalog.sync().await?;
    // Wait for the operations that this node has begun before now.
    let drain = base.coordinator.drain();
    drain.ended_before(base.cluster.refresh()).await;

    purge(registers, |keyspace| table.has_ended(keyspace), worker).await
}

/// Deletes all records of some keyspaces, and returns their number. Hints without a record are
/// deleted by the next delivery. O(data).
async fn purge(
    registers: &Registers,
    is_purged: impl Fn(&Keyspace) -> bool,
    worker: &Worker,
) -> Result<u64, Error> {
    // A write that is in progress in the store could otherwise land behind the deletion.
    registers.store.barrier();

    let mut records = local::purge(registers, &is_purged).await?;
    worker.did(records, "records");

    let mut after = None;
    loop {
        let step = registers.store.purge_keyspaces(
            TokenRange::ALL,
            &is_purged,
            after.as_ref(),
            STEP_RECORDS,
        )?;
        worker.did(step.records, "records");
        records += step.records;

        after = step.next;
        if after.is_none() {
            return Ok(records);
        }
        tokio::task::yield_now().await;
    }
}
