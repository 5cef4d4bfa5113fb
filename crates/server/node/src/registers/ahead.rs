//! Runs phase 1 of Paxos (the *prepare*) ahead of the writes, for the new linearizable keys of a
//! Redis pipeline.
//!
//! The writes of a pipeline take effect one after the other, and each new key would wait for a
//! synced prepare of its own. A prepare changes nothing that clients see. So the pipeline announces
//! its keys, whose proposers prepare them together and keep the promises for the writes.
//!
//! An announcement is only a hint. Nothing waits for it, and a write that finds no promise runs
//! phase 1 as usual.

use std::sync::Arc;

use bytes::Bytes;
use dynamokv_coordinator::{Membership, ReplicaError};
use dynamokv_storage::ObjectKey;
use tokio::time::Instant;

use super::lists::{self, Kind};
use super::proposer::Proposer;
use super::queue::Queue;
use super::{Registers, forward};

/// Tells the proposer of a key that a write will follow.
pub(super) fn announce(registers: &Arc<Registers>, key: ObjectKey) {
    // The first of these nodes would get the write. If there is none, this node proposes itself.
    let to = match forward::proposers(registers, &key).next() {
        Some((node, _)) if node != registers.me => [node],
        _ => return prepare(registers, key),
    };

    let view = registers.cluster.view();
    // The key travels in a batch with the other announcements for that node.
    let add = |key: &[u8]| lists::add(registers, &view, Kind::Ahead, &to, key, Instant::now());
    key.with_encoded(add);
}

/// Takes a list of encoded keys that another node has announced.
pub(super) fn serve(registers: &Arc<Registers>, entries: &[Bytes]) -> Result<(), ReplicaError> {
    for entry in entries {
        prepare(registers, ObjectKey::decode(entry)?);
    }
    Ok(())
}

/// Prepares a key in the background, unless the node has too many requests in progress.
fn prepare(registers: &Arc<Registers>, key: ObjectKey) {
    let registers = Arc::clone(registers);
    tokio::spawn(async move {
        let Ok((deadline, _permit)) = registers.coordinator.reserve(None) else {
            return;
        };
        registers.prefetch_register(&key).await;

        let queue = Queue::of(&registers, &key);
        let mut proposer = Proposer::new(&registers, &key, deadline);
        proposer.prepare_ahead(&registers, &queue).await;
    });
}
