//! The first live owner of a partition compares its registers with the others, again and again. It
//! repairs those that differ, deletes expired ones, and has deleted ones forgotten.

use std::time::Duration;

use dynamokv_coordinator::{Membership, ReplicaError};
use dynamokv_register::{Action, Forget, Listed};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::Registers;
use super::has_registers;
use super::survey::{Page, Survey, TIMEOUT, groups};
use crate::transport::Transport;
use crate::workers::{Ended, Worker};

/// Gossip intervals between two sweeps.
const EVERY: u32 = 5;
/// Pauses for a full page in which nothing was to do, and for each partition, so that an idle cluster
/// stays nearly idle.
const PAGE_PAUSE: Duration = Duration::from_millis(500);
const PARTITION_PAUSE: Duration = Duration::from_millis(10);

pub(crate) async fn run<T: Transport>(registers: &Registers<T>, worker: &Worker) -> Ended {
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
        let (mut done, total) = (0, groups.iter().map(Vec::len).sum());
        for group in groups {
            let swept = async { sweep(Survey::new(registers, &view, &group).await?, worker).await };
            if let Err(error) = swept.await {
                worker.failed(format_args!("registers not compared: {error}"));
            }
            done += group.len();
            worker.progress(done, total, "partitions");
            worker.pause(PARTITION_PAUSE * group.len() as u32).await;
        }
    }
}

async fn sweep<T: Transport>(
    mut survey: Survey<'_, T>,
    worker: &Worker,
) -> Result<(), ReplicaError> {
    let mut after = None;
    loop {
        let page = survey.page(after).await?;
        let now_ms = survey.peers.registers.clock.confirmed_ms();
        let is_expired = |slot: &Listed| slot.expires_ms.is_some_and(|at| Some(at) <= now_ms);
        let due = page
            .keys
            .iter()
            .filter(|(_, slots)| !page.agree(slots) || slots.iter().any(is_expired));
        let due: Vec<_> = due.map(|(key, _)| key.clone()).collect();
        let idle = page.keys.len() - due.len() - forget(&survey, &page).await;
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

/// Has the registers forgotten whose delete all owners have, and returns their number. An owner that
/// misses this differs in the next sweep.
async fn forget<T: Transport>(survey: &Survey<'_, T>, page: &Page) -> usize {
    let (peers, owners) = (&survey.peers, survey.peers.owners.nodes());
    // A repeated delete should find its first attempt. And a write between its phases, which has a
    // promise and no value yet, could not tell afterwards whether it was applied. Safety does not
    // depend on this time.
    let (ballots, window) = (
        &peers.registers.ballots,
        peers.registers.config.idempotency_window(),
    );
    let agreed = page
        .keys
        .values()
        .filter(|slots| page.owners == owners.len() && page.agree(slots));
    let deleted = agreed.filter_map(|slots| {
        slots
            .first()
            .filter(|slot| slot.deleted_ms.is_some() && ballots.age(slot.promised) >= window)
    });
    let registers: Vec<Listed> = deleted.cloned().collect();
    let count = registers.len();
    if count > 0 {
        let request = peers.request(Action::Forget(Forget { registers }));
        let deadline = Instant::now() + TIMEOUT;
        join_all(
            owners
                .into_iter()
                .map(|node| peers.ask(node, &request, deadline)),
        )
        .await;
    }
    count
}
