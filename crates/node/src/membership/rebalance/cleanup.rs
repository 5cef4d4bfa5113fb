//! Cleanup after a membership change: sends data that this node no longer owns to its owners, then
//! deletes the local copy.
//!
//! The worker scans the unowned ranges page by page, and repeats that until every object was
//! accepted. It leaves objects with a hint to hinted handoff. A node that leaves the cluster stops
//! only after a complete cleanup.
//!
//! Invariant: a copy is deleted only if each owner, or a stand-in for it, has synced exactly its
//! state. It may be the only copy of a write.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv_antientropy::Ranges;
use dynamokv_coordinator::{Membership, View};
use dynamokv_handoff::{Backoff, Entry};
use dynamokv_ring::{Placement, TokenRange};
use dynamokv_storage::{ObjectKey, StateHash};
use parking_lot::Mutex;

use crate::base::Base;
use crate::base::hints::Hints;
use crate::base::workers::{Ended, Worker};
use crate::local::problems::Kind;
use crate::local::problems::retries::Retries;
use crate::registers::{Registers, local};
use crate::repair::recipients::damage;
use crate::repair::recipients::handover::Handover;

const PAGE_ITEMS: usize = 128;
const PAGE_BYTES: usize = 1 << 20;
/// Pauses before a failed object is tried again.
const PAUSES: Backoff = Backoff {
    min: Duration::from_secs(1),
    max: Duration::from_secs(10),
};

/// Cleans up after each finished membership change, once at the start, and whenever unowned data is
/// reported.
pub(crate) async fn run(
    base: &Base,
    hints: &Hints,
    registers: &Registers,
    worker: &Worker,
) -> Ended {
    let no_failures = || Retries::new(Kind::Strays, "unowned data for", PAUSES, &base.problems);
    let retries = Mutex::new(no_failures());
    let mut changes = base.cluster.changes();
    let mut done_for = None;

    loop {
        let view = base.cluster.view();

        // A pass does not wait for an open change: after an abort, the disk may be full of copies.
        // The ring number grows when that change ends, so a whole pass follows.
        let due = view.fence.cluster != 0 && done_for != Some(view.fence.number);
        if due {
            match clean_up(base, hints, registers, &view, &retries, worker).await {
                Ok(is_partial) => {
                    // An object that has failed may have gone another way, or be owned again.
                    *retries.lock() = no_failures();
                    done_for = Some(view.fence.number);
                    if !is_partial {
                        base.cluster.cleanup_done(view.fence.number);
                    }
                }
                // This is no failure: hinted handoff is about to deliver the hints.
                Err(crate::Error::HintsLeft { .. }) => worker.rest(PAUSES.min).await,
                Err(error) => {
                    worker.note(error);
                    worker.back_off().await;
                }
            }
            continue;
        }

        let _idle = worker.resting();
        tokio::select! {
            biased;
            () = changes.changed() => {}
            () = hints.unowned() => done_for = None,
        }
    }
}

/// Cleans up everything that this node does not own. A range that fails does not delay the others.
/// Returns whether anything must stay until a change has ended.
async fn clean_up(
    base: &Base,
    hints: &Hints,
    registers: &Registers,
    view: &View,
    retries: &Mutex<Retries>,
    worker: &Worker,
) -> Result<bool, crate::Error> {
    let ring = view.current.as_ref();
    let unowned = ring
        .partition_ids()
        .filter(|id| !view.stores(base.me, ring.range_of(*id).first));
    // Neighbouring ranges are read together: there may be many partitions with few keys each.
    let unowned = Ranges::union(unowned.map(|id| ring.range_of(id)).collect());

    let mut cleaned_up = match view.next {
        Some(_) => Ok(true),
        None => local::release_unowned(registers).map_err(Into::into),
    };
    let ranges: Vec<TokenRange> = unowned.iter().collect();
    for (done, &range) in ranges.iter().enumerate() {
        cleaned_up = clean_up_range(base, hints, ring, range, retries)
            .await
            .and(cleaned_up);
        worker.progress(done + 1, ranges.len(), "ranges");
    }

    // A node that leaves for good delivers its hints first.
    if !view.has_member(base.me) {
        for target in hints.targets() {
            if !hints.held(target)?.is_empty() {
                return Err(crate::Error::HintsLeft { target });
            }
        }
    }
    cleaned_up
}

async fn clean_up_range(
    base: &Base,
    hints: &Hints,
    ring: &dyn Placement,
    range: TokenRange,
    retries: &Mutex<Retries>,
) -> Result<(), crate::Error> {
    let mut after: Option<ObjectKey> = None;
    // The number of objects that were not accepted, and the partition of the first one.
    let mut refused = 0;
    let mut first = None;
    let mut damaged = BTreeSet::new();

    loop {
        let (_guard, view) = base.coordinator.begin();
        let page = base
            .store
            .scan(range, after.as_ref(), PAGE_ITEMS, PAGE_BYTES)?;

        // A damaged record cannot be sent, and anti-entropy repairs only owned ones. Replace it by
        // the owners' copies, once, and read the page again.
        let news = page.damaged.iter().filter_map(|record| record.key.clone());
        let news: Vec<ObjectKey> = news.filter(|key| damaged.insert(key.clone())).collect();
        if let Some(one) = news.first() {
            if !damage::replace(base, &view, &news).await? {
                refused += news.len();
                first.get_or_insert(ring.partition_of(one.token()));
            }
            continue;
        }

        // Offer the page to the owners, except what hinted handoff will deliver.
        let mut unowned = Vec::with_capacity(page.entries.len());
        for (key, state) in page.entries {
            if hints.is_held(&key)? {
                hold_for_absent_owners(hints, &view, &key)?;
            } else {
                unowned.push(Entry { key, state });
            }
        }
        let owners = |token| view.write_sets(token).concat();
        // After a failure the next pages may still contain objects whose owners can be reached.
        let accepted = Handover::new(base, hints, &view)
            .offering_first()
            .send(retries, &unowned, owners)
            .await
            .unwrap_or_else(|_| vec![false; unowned.len()]);

        // Delete what all owners have accepted.
        for (entry, accepted) in unowned.iter().zip(&accepted) {
            if *accepted {
                delete_unowned(base, hints, entry)?;
            } else {
                refused += 1;
                first.get_or_insert(ring.partition_of(entry.key.token()));
            }
        }

        match (page.next, first) {
            (Some(next), _) => after = Some(next),
            (None, None) => return Ok(()),
            (None, Some(partition)) => {
                return Err(crate::Error::HandoverRefused { partition, refused });
            }
        }
    }
}

/// Adds a hint for each owner that is down. It may have gained the key in its absence, and hinted
/// handoff deletes the local copy with its last hint.
fn hold_for_absent_owners(hints: &Hints, view: &View, key: &ObjectKey) -> Result<(), crate::Error> {
    for owner in view.current.owners(key.token()) {
        let is_down = *owner != view.me && !view.live.contains(owner);
        if is_down && !hints.is_held_for(key, *owner)? {
            hints.hold(key, *owner)?;
        }
    }
    Ok(())
}

/// Deletes the local copy under the key's lock: only if it is still the state that all owners have
/// acknowledged, has no hint, and does not belong to this node again.
fn delete_unowned(base: &Base, hints: &Hints, entry: &Entry) -> Result<(), crate::Error> {
    let acknowledged = StateHash::of(&entry.key, &entry.state);
    base.store
        .update_locked(&entry.key, |state, update| {
            let same = state.is_some_and(|(_, hash)| hash == acknowledged);
            let owned = base.cluster.view().stores(base.me, entry.key.token());
            if same && !owned && !hints.is_held(&entry.key)? {
                update.drop_record();
            }
            Ok::<(), dynamokv_storage::Error>(())
        })?
        .output?;
    Ok(())
}
