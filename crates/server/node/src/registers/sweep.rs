//! The periodic upkeep of linearizable keys (*registers*). The first live replica (*owner*) of each
//! partition does it, in the ring that reads go to:
//!
//! 1. It compares its digest of the partition with those of the other owners.
//! 2. It tells all owners to *forget* the registers that were deleted long ago: to delete their
//!    records, and raise the floor instead.
//! 3. It reads the registers whose ttl is over, which makes a round delete their values.
//! 4. Where digests differ, it compares the registers, and runs a round for each that differs.
//!
//! A *digest* is a hash of the ballots in a partition, and its *floor* is the promised ballot of
//! all keys without a record. A *round* is one of Paxos.
//!
//! Invariant: a register is forgotten only if all its owners have the same delete, during a
//! membership change those of both rings. An owner that has missed the delete would otherwise bring
//! the old value back.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{Membership, Refusal, ReplicaError, View};
use dynamokv_register::functions::{Function, Read};
use dynamokv_register::{Action, Command, Forget, Listed, Now};
use dynamokv_ring::PartitionId;
use dynamokv_storage::ObjectKey;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use tokio::time::Instant;

use super::acceptors::{Acceptors, epoch};
use super::digests::{self, OtherDigests};
use super::scan::{ROUNDS_AT_ONCE, Scan, TIMEOUT, groups, has_ended};
use super::{Registers, forward, has_registers};
use crate::base::workers::{Ended, Worker};
use crate::local::problems::redaction::KeyName;

/// Gossip intervals between two sweeps.
const EVERY: u32 = 5;
/// Pauses for a full page in which nothing was to do, and for each partition, so that clients do not
/// notice a sweep.
const PAGE_PAUSE: Duration = Duration::from_millis(500);
const PARTITION_PAUSE: Duration = Duration::from_millis(10);
/// For so long after a write, owners may differ only because it is on its way.
const FRESH_MS: u64 = 1_000;

/// The times up to which registers are due, in milliseconds since the Unix epoch.
struct Due {
    /// A ttl that has ended by then is certainly over.
    expired_ms: u64,
    /// A register that was deleted by then may be forgotten.
    deleted_ms: u64,
}

pub(crate) async fn run(registers: &Arc<Registers>, worker: &Worker) -> Ended {
    loop {
        worker
            .rest(registers.config.gossip_interval() * EVERY)
            .await;
        if !has_registers(registers) {
            continue;
        }

        let view = registers.cluster.view();
        let own = registers.cluster.own_partitions.under(&view);
        let led = own.in_any_ring().filter(|id| {
            let mut owners = view.read_ring().owners_of(*id).iter();
            owners.find(|node| view.live.contains(node)) == Some(&registers.me)
        });
        let groups = groups(&view, led);

        let mut done = 0;
        let total = groups.iter().map(Vec::len).sum();
        for group in groups {
            // The owners would refuse the quorums of an earlier stage.
            if epoch(&registers.cluster.view()) != epoch(&view) {
                break;
            }

            match sweep(registers, &view, &group, worker).await {
                Ok(()) => {}
                Err(ReplicaError::Refused(Refusal::StaleRing { .. })) => break,
                Err(error) => {
                    worker.failed(format_args!("linearizable keys not compared: {error}"))
                }
            }
            done += group.len();
            worker.progress(done, total, "partitions");
            worker.pause(PARTITION_PAUSE * group.len() as u32).await;
        }
    }
}

/// Runs the steps of the module for partitions that have the same owners.
async fn sweep(
    registers: &Arc<Registers>,
    view: &Arc<View>,
    group: &[PartitionId],
    worker: &Worker,
) -> Result<(), ReplicaError> {
    let acceptors = Acceptors::new(registers, Arc::clone(view), group[0]);
    let live = acceptors.live();
    let due_ms = due(registers).map(|due| (due.expired_ms, due.deleted_ms));
    if !acceptors.owners.could_decide(&live) {
        return Err(ReplicaError::Failed("too few replicas are live".to_owned()));
    }

    let all_owners = count_owners(view, group[0]);

    let theirs = OtherDigests::fetch(&acceptors, live.iter().copied(), group).await;
    let mut differing = Vec::new();
    let mut expired = Vec::new();
    for (index, id) in group.iter().enumerate() {
        let own = registers
            .acceptor
            .outline(view.current.as_ref(), *id, due_ms)?;
        match &own {
            Some(own) if theirs.all_match(index, own) => {
                // Only then is it certain that every owner has these deletes.
                if live.len() == all_owners {
                    forget(&acceptors, own.deleted.clone()).await;
                }
            }
            _ => differing.push(*id),
        }
        expired.extend(own.into_iter().flat_map(|own| own.expired));
    }

    // End the leases that are over.
    let rounds = stream::iter(expired).map(|key| expire(registers, key, worker));
    rounds.buffer_unordered(ROUNDS_AT_ONCE).count().await;

    if differing.is_empty() {
        return Ok(());
    }
    let scan = Scan::new(registers, view, &differing).await?;
    repair(scan, all_owners, worker).await
}

/// Counts the owners of a partition in both rings. Those that have no vote in this node's stage may
/// have one for a proposer in another stage.
fn count_owners(view: &View, partition: PartitionId) -> usize {
    let rings = [&view.current].into_iter().chain(&view.next);
    let owners: BTreeSet<_> = rings.flat_map(|ring| ring.owners_of(partition)).collect();
    owners.len()
}

/// Returns `None` while the time is in doubt.
fn due(registers: &Registers) -> Option<Due> {
    let now = registers.now();
    Some(Due {
        expired_ms: now.confirmed_ms?.saturating_sub(Now::SKEW_MS),
        deleted_ms: now.forgettable_ms().unwrap_or(0),
    })
}

/// Submits a read, whose round ends the lease. It goes to the key's usual proposer, which has most
/// likely granted the lease, and so knows best when it ends.
async fn expire(registers: &Arc<Registers>, key: Bytes, worker: &Worker) {
    let Some(key) = ObjectKey::decode(&key)
        .ok()
        .filter(|key| !has_ended(registers, key))
    else {
        return;
    };

    let read = Command::new(Read::default().call());
    if let Err(error) = forward::submit(registers, &key, read, Instant::now() + TIMEOUT).await {
        worker.failed(format_args!(
            "linearizable key not expired: {}: {error}",
            KeyName(&key)
        ));
    }
}

/// Compares the registers of partitions page by page, for as long as their digests differ.
async fn repair(
    mut scan: Scan<'_>,
    all_owners: usize,
    worker: &Worker,
) -> Result<(), ReplicaError> {
    let mut after = None;
    loop {
        let page = scan.page(after).await?;
        let acceptors = &scan.acceptors;
        let (agreed, differing): (Vec<_>, Vec<_>) =
            page.keys.iter().partition(|(_, slots)| page.agree(slots));

        // Forget old deletes here too, since the digests of a busy partition may never agree.
        let mut idle = agreed.len();
        if page.owners.len() == all_owners {
            let slots = agreed.iter().flat_map(|(_, slots)| slots.first());
            let slots: Vec<_> = slots.map(|(_, slot)| slot.clone()).collect();
            idle -= forget(acceptors, slots).await;
        }

        // Rewrite the registers that differ.
        let due = differing.into_iter().map(|(key, _)| key.clone());
        let due = due.filter(|key| !is_fresh(acceptors, key)).collect();
        if let Err(error) = scan.rewrite(due).await {
            worker.failed(format_args!("linearizable key not repaired: {error}"));
        }

        after = page.next.clone();
        if after.is_none() {
            return Ok(());
        }
        worker
            .pause(PAGE_PAUSE * idle as u32 / page.keys.len().max(1) as u32)
            .await;

        // Under load, most digests differ only by the writes that are on their way. Without this,
        // the owners would go on to list all their registers long after the load has ended.
        let ids = Vec::from_iter(
            scan.voter_states
                .iter()
                .map(|own| PartitionId(own.partition)),
        );
        let unequal = digests::compare(acceptors, &page, &ids).await?;
        scan.voter_states
            .retain(|own| unequal.contains(&PartitionId(own.partition)));
        if unequal.is_empty() {
            return Ok(());
        }
    }
}

/// Returns whether the key was just written. A repair would only interrupt its next round.
fn is_fresh(acceptors: &Acceptors<'_>, key: &Bytes) -> bool {
    let slot = ObjectKey::decode(key).and_then(|key| {
        let partition = acceptors.view.current.partition_of(key.token());
        acceptors.registers.acceptor.read(partition, &key)
    });
    slot.is_ok_and(|slot| {
        slot.register
            .time_ms
            .abs_diff(acceptors.registers.clock.now_ms())
            < FRESH_MS
    })
}

/// Takes registers on which all owners agree, and tells the owners to forget those that were
/// deleted long ago. Returns their number. An owner that misses this differs in the next sweep.
async fn forget(acceptors: &Acceptors<'_>, mut registers: Vec<Listed>) -> usize {
    // Keep a register with a recent promise, whose round may be between its phases.
    let ballots = &acceptors.registers.ballots;
    let window = acceptors.registers.config.idempotency_window();
    registers.retain(|slot| slot.deleted_ms.is_some() && ballots.age(slot.promised) >= window);

    // Keep a recent delete, whose receipts a retry may still need.
    if !registers.is_empty() {
        let until_ms = due(acceptors.registers).map(|due| due.deleted_ms);
        registers.retain(|slot| slot.deleted_ms <= until_ms);
    }

    let count = registers.len();
    if count > 0 {
        let request = acceptors.request(Action::Forget(Forget { registers }));
        let deadline = Instant::now() + TIMEOUT;
        let owners = acceptors.owners.nodes().into_iter();
        join_all(owners.map(|node| acceptors.ask(node, &request, deadline))).await;
    }
    count
}
