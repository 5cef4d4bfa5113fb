//! `dynamokv-handoff`: hints go to a node that is back, and partitions to their new owners. The
//! crate decides what is due, and these loops send it.
//!
//! Invariant: a node deletes a copy only when its recipients have exactly that state on disk.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dynamokv_coordinator::{Membership, View};
use dynamokv_gossip::{ClusterFacts, Gossip};
use dynamokv_handoff::{
    Delivered, Delivery, DeliveryConfig, DeliveryJob, HintLog, HintPage, PageFetch, PageLimits,
    StoredPage, Transfer, TransferConfig, gained_partitions,
};
use dynamokv_ring::TokenRange;
use dynamokv_storage::ObjectKey;
use tokio::time::sleep;

use crate::{Parts, QUORUM, Result, TICK, now};

const PAGE_ITEMS: usize = 128;
const PAGE_BYTES: usize = 1 << 20;
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends the hints of each node as soon as it is live. Those of a removed node go to the owners.
pub(crate) async fn deliver_hints(parts: Arc<Parts>) {
    let mut delivery = Delivery::new(DeliveryConfig::default());
    loop {
        // Tell the scheduler what has happened.
        let view = parts.routing.view();
        let mut targets = parts.hints.targets();
        targets.retain(|target| view.live.contains(target) || !view.has_member(*target));
        delivery.set_reachable(targets);
        for target in parts.hints.take_marked() {
            delivery.on_marked(target);
        }

        let Some(job) = delivery.poll(now()) else {
            pause(delivery.next_wakeup(now())).await;
            continue;
        };
        match deliver_page(&parts, &job).await {
            Ok(delivered) => delivery.on_delivered(job.target, delivered, now()),
            Err(error) => {
                eprintln!("hints for {} delayed: {error}", job.target);
                delivery.on_failed(job.target, now());
            }
        }
    }
}

async fn deliver_page(parts: &Parts, job: &DeliveryJob) -> Result<Delivered> {
    let limits = PageLimits {
        items: PAGE_ITEMS.try_into()?,
        bytes: PAGE_BYTES.try_into()?,
        held_before_ms: None,
    };
    let HintPage { page, pending } = parts.hints.batch(job, &limits)?;

    // A change waits for this delivery as for a write, so the recipients stay the right ones.
    let (_in_progress, view) = parts.coordinator.begin();
    let accepted = parts
        .peers
        .deliver_hints(&view, job.target, &page.entries, PAGE_TIMEOUT)
        .await;

    let is_owned = |key: &ObjectKey| parts.routing.view().stores(view.me, key.token());
    Ok(parts.hints.acknowledge(pending, &accepted, is_owned)?)
}

/// Copies the partitions that this node gains from their owners. Writes that arrive meanwhile need
/// no second pass, since they go to both rings by now.
pub(crate) async fn fetch_gained_partitions(parts: &Parts, facts: &ClusterFacts) -> Result<()> {
    let me = parts.routing.view().me;
    let current = facts.current_ring()?;
    let next = facts.next_ring()?.ok_or("no change is open")?;

    // In place of a removed owner, enough others are read to find each acknowledged write.
    let given_up = parts.gossip.with(|gossip| gossip.given_up());
    let gains = gained_partitions(&current, &next, me, QUORUM, &given_up)?;
    let is_outdated = |gossip: &mut Gossip| {
        gossip.given_up() != given_up || gossip.facts() != Some(facts) || gossip.is_removed()
    };

    let mut transfer = Transfer::new(TransferConfig::default(), gains);
    let mut reported = BTreeSet::new();
    while !transfer.is_complete() {
        if parts.gossip.with(is_outdated) {
            return Err("a node was removed, so the transfer is planned again".into());
        }

        let Some(fetch) = transfer.poll(now()) else {
            pause(transfer.next_wakeup(now())).await;
            continue;
        };
        match fetch_page(parts, &fetch).await {
            Ok(page) => {
                transfer.on_pages(fetch.partition, fetch.source, page, now());
            }
            Err(error) => {
                if reported.insert(fetch.source) {
                    eprintln!("transfer from {} delayed: {error}", fetch.source);
                }
                transfer.on_failed(fetch.partition, fetch.source, now());
            }
        }
    }
    Ok(())
}

async fn fetch_page(parts: &Parts, fetch: &PageFetch) -> Result<StoredPage> {
    let Parts { store, peers, .. } = parts;
    let view = parts.routing.view();
    let request = fetch.request(view.me, PAGE_BYTES);
    let page = peers
        .fetch_range(fetch.source, view.fence, &request, PAGE_TIMEOUT)
        .await?;

    let newest = store.join_all(page.entries.iter().map(|entry| (&entry.key, &entry.state)))?;
    if let Some(newest) = newest {
        store.wait_fsync(newest).await?;
    }
    Ok(page.into())
}

/// Gives away the keys that this node no longer owns: at the start, and after each change.
pub(crate) async fn clean_up(parts: Arc<Parts>) {
    loop {
        let view = parts.routing.view();
        let has_new_ring = |later: &View| later.fence.number != view.fence.number;
        match hint_unowned_keys(&parts, &view).await {
            Ok(()) => parts.routing.until(has_new_ring).await,
            Err(error) => {
                eprintln!("cleanup delayed: {error}");
                sleep(TICK).await;
            }
        }
    }
}

/// Makes each such key a hint for this node itself. A hint for a node that does not own the key
/// goes to all owners, and its copy is then deleted.
async fn hint_unowned_keys(parts: &Parts, view: &View) -> Result<()> {
    let Parts { store, hints, .. } = parts;
    let mut after = None;
    loop {
        let page = store.scan(TokenRange::ALL, after.as_ref(), PAGE_ITEMS, PAGE_BYTES)?;
        for (key, _) in &page.entries {
            if !view.stores(view.me, key.token()) {
                hints.hold(key, view.me, HintLog::NO_TIME)?;
            }
        }

        after = page.next;
        if after.is_none() {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}

/// Waits until a scheduler has work, and at most for one tick.
async fn pause(wakeup: Option<Instant>) {
    let left = wakeup.map_or(TICK, |wakeup| wakeup.duration_since(now()));
    sleep(left.min(TICK)).await;
}
