//! The first live owner of a partition compares its digest with the others, again and again. It
//! repairs the registers of partitions that differ, deletes expired ones, and has deleted ones
//! forgotten.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{Membership, ReplicaError, View};
use dynamokv_register::functions::{Function, Read};
use dynamokv_register::{Action, Command, Forget, Listed, Now};
use dynamokv_ring::PartitionId;
use dynamokv_storage::ObjectKey;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use tokio::time::Instant;

use super::message::{Compare, Digests, Subject};
use super::peers::Peers;
use super::survey::{ROUNDS_AT_ONCE, Survey, TIMEOUT, groups, has_ended};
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

pub(crate) async fn run(registers: &Arc<Registers>, worker: &Worker) -> Ended {
    loop {
        worker
            .rest(registers.config.gossip_interval() * EVERY)
            .await;
        if !has_registers(registers) {
            continue;
        }
        let view = registers.cluster.view();
        let led = view.current.partition_ids().filter(|id| {
            let mut owners = view.current.owners_of(*id).iter();
            view.next.is_none()
                && owners.find(|node| view.live.contains(node)) == Some(&registers.me)
        });
        let groups = groups(&view, led);
        let mut done = 0;
        let total = groups.iter().map(Vec::len).sum();
        for group in groups {
            if let Err(error) = sweep(registers, &view, &group, worker).await {
                worker.failed(format_args!("registers not compared: {error}"));
            }
            done += group.len();
            worker.progress(done, total, "partitions");
            worker.pause(PARTITION_PAUSE * group.len() as u32).await;
        }
    }
}

async fn sweep(
    registers: &Arc<Registers>,
    view: &Arc<View>,
    group: &[PartitionId],
    worker: &Worker,
) -> Result<(), ReplicaError> {
    let peers = Peers::new(registers, Arc::clone(view), group[0]);
    let live = peers.live();
    let due_ms = due_ms(registers);
    if !peers.owners.could_decide(&live) {
        return Err(ReplicaError::Failed("too few owners are live".to_owned()));
    }
    let others = live.iter().filter(|node| **node != registers.me);
    let theirs = join_all(others.map(|node| {
        let partitions = group.iter().map(|id| id.0).collect();
        let compare = Subject::Compare(Compare { partitions });
        peers.question::<Digests>(*node, compare, Instant::now() + TIMEOUT)
    }))
    .await;
    let mut differing = Vec::new();
    let mut expired = Vec::new();
    for (index, id) in group.iter().enumerate() {
        let own = registers
            .acceptor
            .outline(view.current.as_ref(), *id, due_ms)?;
        let mut digests = theirs.iter().map(|of| of.as_ref().ok()?.digests.get(index));
        match &own {
            Some(own) if digests.all(|digest| digest == Some(&own.digest)) => {
                if live.len() == peers.owners.nodes().len() {
                    forget(&peers, own.deleted.clone()).await;
                }
            }
            _ => differing.push(*id),
        }
        expired.extend(own.into_iter().flat_map(|own| own.expired));
    }
    let rounds = stream::iter(expired).map(|key| expire(registers, key, worker));
    rounds.buffer_unordered(ROUNDS_AT_ONCE).count().await;
    if differing.is_empty() {
        return Ok(());
    }
    repair(Survey::new(registers, view, &differing).await?, worker).await
}

/// Returns the latest times of an expiry that is over, and of a delete that may be forgotten.
fn due_ms(registers: &Registers) -> Option<(u64, u64)> {
    let now = registers.now();
    let expired_ms = now.confirmed_ms?.saturating_sub(Now::SKEW_MS);
    Some((expired_ms, now.forgettable_ms().unwrap_or(0)))
}

/// A read ends the lease, at the owner that has most likely granted it.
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
            "register not expired: {}: {error}",
            KeyName(&key)
        ));
    }
}

async fn repair(mut survey: Survey<'_>, worker: &Worker) -> Result<(), ReplicaError> {
    let mut after = None;
    loop {
        let page = survey.page(after).await?;
        let peers = &survey.peers;
        let (agreed, differing): (Vec<_>, Vec<_>) =
            page.keys.iter().partition(|(_, slots)| page.agree(slots));
        let mut idle = agreed.len();
        if page.owners == peers.owners.nodes().len() {
            let slots = agreed.iter().flat_map(|(_, slots)| slots.first().cloned());
            let slots: Vec<_> = slots.collect();
            idle -= forget(peers, slots).await;
        }
        let due = differing.into_iter().map(|(key, _)| key.clone());
        let due = due.filter(|key| !is_fresh(peers, key)).collect();
        if let Err(error) = survey.rewrite(due).await {
            worker.failed(format_args!("register not repaired: {error}"));
        }
        after = page.next;
        if after.is_none() {
            return Ok(());
        }
        worker
            .pause(PAGE_PAUSE * idle as u32 / page.keys.len().max(1) as u32)
            .await;
    }
}

/// Returns whether the key was just written. A repair would only interrupt its next round.
fn is_fresh(peers: &Peers<'_>, key: &Bytes) -> bool {
    let slot = ObjectKey::decode(key).and_then(|key| {
        let partition = peers.view.current.partition_of(key.token());
        peers.registers.acceptor.read(partition, &key)
    });
    slot.is_ok_and(|slot| {
        slot.register
            .time_ms
            .abs_diff(peers.registers.clock.now_ms())
            < FRESH_MS
    })
}

/// Of registers that all owners have alike, has those forgotten that were deleted long ago, and
/// returns their number. An owner that misses this differs in the next sweep.
async fn forget(peers: &Peers<'_>, mut registers: Vec<Listed>) -> usize {
    // A repeat must find its receipt, and a write between its phases its promise.
    let ballots = &peers.registers.ballots;
    let window = peers.registers.config.idempotency_window();
    registers.retain(|slot| slot.deleted_ms.is_some() && ballots.age(slot.promised) >= window);
    if !registers.is_empty() {
        let until_ms = due_ms(peers.registers).map(|(_, deleted_ms)| deleted_ms);
        registers.retain(|slot| slot.deleted_ms <= until_ms);
    }
    let count = registers.len();
    if count > 0 {
        let request = peers.request(Action::Forget(Forget { registers }));
        let deadline = Instant::now() + TIMEOUT;
        let owners = peers.owners.nodes().into_iter();
        join_all(owners.map(|node| peers.ask(node, &request, deadline))).await;
    }
    count
}
