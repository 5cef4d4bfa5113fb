//! Deletes the data of incarnations that a drop or a clear has ended.
//!
//! Nothing waits for this: no request reads such data, and no member takes it from another one.
//! A write that began before the order can still store its own copy until its timeout ends, so a
//! second pass follows after the longest timeout.

use std::time::Duration;

use dynamokv_ring::TokenRange;
use dynamokv_storage::{Batch, Keyspace, ObjectStore};
use tokio::time::Instant;

use crate::Error;
use crate::base::Base;
use crate::base::workers::{Ended, Worker};
use crate::cluster::settings::Metadata;
use crate::registers::{Registers, local};

/// The sum of all incarnations before the last second pass. It grows with each drop and clear.
const PURGED: &str = "catalog/purged";
/// Records read in one step.
const STEP_RECORDS: usize = 512;
/// Longest interval between checks.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Deletes for as long as the node runs.
pub(crate) async fn run(
    base: &Base,
    metadata: &Metadata,
    registers: &Registers,
    worker: &Worker,
) -> Ended {
    let mut changes = base.cluster.changes();
    while !metadata.catalog.is_on() {
        super::gossiped_drops::carry_out(base, metadata, registers, worker).await?;
        worker.rest_until(changes.changed(), LOOK_EVERY).await;
    }
    let mut first_pass: Option<(u64, Instant)> = None;
    loop {
        let table = base.keyspaces.table();
        let ended: u64 = table
            .by_name
            .values()
            .map(|defined| defined.keyspace.incarnation())
            .sum();
        let purged = base
            .store
            .meta_get(PURGED)
            .ok()
            .flatten()
            .unwrap_or_default();
        let since_first = first_pass
            .filter(|(sum, _)| *sum == ended)
            .map(|(_, at)| at.elapsed());
        let is_due = since_first.is_none_or(|since| since >= base.config.operations_ended_after());
        if ended > 0 && purged != ended.to_string() && is_due {
            // Copies that were let in just before the order arrive meanwhile, and orders in quick
            // succession share a pass.
            worker.pause(base.config.gossip_interval()).await;
            let table = base.keyspaces.table();
            // Otherwise an ended incarnation could return with a restart, without its data.
            metadata.catalog.sync().await?;
            base.coordinator
                .drain()
                .ended_before(base.cluster.refresh())
                .await;
            let has_ended = |keyspace: &Keyspace| {
                let defined = table.by_name.get(keyspace.as_str());
                defined.is_some_and(|now| keyspace.incarnation() < now.keyspace.incarnation())
            };
            let records = purge(registers, has_ended, worker).await?;
            if since_first.is_none() {
                first_pass = Some((ended, Instant::now()));
                tracing::info!(records, "data of dropped keyspaces deleted");
            } else {
                // Synced after the deletions, so it covers them.
                let mut batch = Batch::new();
                ObjectStore::stage_meta(&mut batch, PURGED, ended.to_string());
                base.store.wait_fsync(base.store.write(batch)?).await?;
            }
        }
        worker
            .rest_until(metadata.purge_now.notified(), LOOK_EVERY)
            .await;
    }
}

/// Deletes all records of some keyspaces, and returns their number. Hints without a record are
/// deleted by the next delivery. O(data).
pub(super) async fn purge(
    registers: &Registers,
    is_purged: impl Fn(&Keyspace) -> bool,
    worker: &Worker,
) -> Result<u64, Error> {
    // Writes that began before they were refused.
    registers.store.barrier();
    let mut records = local::purge(registers, &is_purged).await?;
    let mut after = None;
    worker.did(records, "records");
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
