//! The background task that builds the store's index of keys, by which listings skip the records of
//! other keyspaces and prefixes.
//!
//! It builds the index once the switch `format-11` is on, which says that no member runs 0.1.1 any
//! more, and again after damage. A *register* is a linearizable key, and a `Slot` its stored
//! record.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::Membership;
use dynamokv_register::Slot;
use prost::Message;
use tokio::time::Instant;

use crate::base::Base;
use crate::base::workers::{Ended, Worker};

/// Longest interval between checks. The switch and damage wake the worker sooner.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// The wait for a ring, for disk space, or for the repair of a record.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Keeps the index complete for as long as the node runs. Listings work without it, more slowly.
pub(crate) async fn run(base: &Base, worker: &Worker) -> Ended {
    loop {
        let is_done = !base.has_format_11() || build(base, worker).await;

        let pause = if is_done { LOOK_EVERY } else { RETRY_AFTER };
        let woken = base.keyspaces.index_now.notified();
        worker.rest_until(woken, pause).await;
    }
}

/// Returns whether the index is complete. O(data) unless it was.
async fn build(base: &Base, worker: &Worker) -> bool {
    // Only a member knows the cluster's number of partitions.
    let view = base.cluster.view();
    if view.current.members().is_empty() {
        return false;
    }

    let partitions = view.current.partitions();
    loop {
        let began = Instant::now();
        // Each call does one step, and returns `false` once none is left.
        match base.store.build_key_index(partitions, &has_value) {
            Ok(true) => worker.did(1, "steps"),
            Ok(false) => return true,
            // A full disk and lost records are reported as problems of their own.
            Err(error) => {
                worker.note(error);
                return false;
            }
        }

        // Pauses between the steps, so that the build leaves room for the requests of clients.
        let pace = base.coordinator.pace();
        worker.pace(pace, began, Duration::ZERO).await;
    }
}

/// Returns whether the record of a register has a value, or may have one.
fn has_value(record: Bytes) -> bool {
    Slot::decode(record).map_or(true, |slot| slot.register.value().is_some())
}
