//! Cleanup after a membership change: sends data that this node no longer owns to its owners, then
//! deletes the local copy.
//!
//! A pass scans the unowned ranges page by page, and is repeated until every object was
//! accepted. It leaves objects with a hint to hinted handoff.
//!
//! Invariant: a copy is deleted only if each owner, or a fallback for it, has synced exactly its
//! state. It may be the only copy of a write.
//!
//! A *view* is a node's snapshot of the rings and the live nodes. The `guard` that comes with it
//! makes the next stage of a membership change wait, so the owners stay valid while a page is
//! handed over.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv_antientropy::Ranges;
use dynamokv_coordinator::View;
use dynamokv_ring::{Placement, TokenRange};
use dynamokv_storage::{ObjectKey, StateHash};
use parking_lot::Mutex;

use super::recipients::damage;
use super::recipients::handover::Handover;
use super::retries::Retries;
use super::{Error, Event, Hints, Repair, Task};
use crate::{Backoff, Entry};

const PAGE_ITEMS: usize = 128;
const PAGE_BYTES: usize = 1 << 20;
/// Pauses before a failed object is tried again.
pub const PAUSES: Backoff = Backoff {
    min: Duration::from_secs(1),
    max: Duration::from_secs(10),
};

/// Cleans up once at the start, and whenever the current ring has changed.
pub(super) async fn run(repair: &Repair) -> ! {
    let cleanup = Cleanup::new(repair);
    let status = repair.status(Task::Cleanup);
    let mut done_for = None;

    loop {
        let changed = repair.host.changed();
        let view = repair.cluster.view();
        let ring = (view.fence.number, view.current.fingerprint());

        if done_for == Some(ring) || view.current.members().is_empty() {
            let _idle = status.resting();
            tokio::select! {
                biased;
                () = changed => {}
                // Another task has found data that this node does not own, so the pass is due
                // again.
                () = repair.hints.unowned() => done_for = None,
            }
        } else if let Err(error) = cleanup.pass(&view).await {
            status.report(Event::Retrying(&error));
            status.rest(PAUSES.min).await;
        } else {
            done_for = Some(ring);
        }
    }
}

/// The cleanup of a node, with the objects that have failed in its passes.
pub struct Cleanup<'a> {
    repair: &'a Repair,
    retries: Mutex<Retries>,
}

impl<'a> Cleanup<'a> {
    /// Creates a cleanup in which nothing has failed yet.
    pub fn new(repair: &'a Repair) -> Self {
        let retries = Retries::new(repair.status(Task::Cleanup), PAUSES);
        Self {
            repair,
            retries: Mutex::new(retries),
        }
    }

    /// Cleans up everything that this node does not own under a view. A range that fails does not
    /// delay the others.
    pub async fn pass(&self, view: &View) -> Result<(), Error> {
        let Self { repair, retries } = self;
        let status = repair.status(Task::Cleanup);
        let ring = view.current.as_ref();

        // `stores` is true for an owner in the current or the next ring.
        let unowned = ring
            .partition_ids()
            .filter(|id| !view.stores(repair.me, ring.range_of(*id).first));
        // Neighbouring ranges are read together: there may be many partitions with few keys each.
        let unowned = Ranges::union(unowned.map(|id| ring.range_of(id)).collect());

        let mut outcome = Ok(());
        let ranges: Vec<TokenRange> = unowned.iter().collect();
        for (done, &range) in ranges.iter().enumerate() {
            outcome = clean_up_range(repair, ring, range, retries)
                .await
                .and(outcome);
            status.progress(done + 1, ranges.len(), "ranges");
        }

        // A node that leaves for good delivers its hints first.
        if !view.has_member(repair.me) {
            for target in repair.hints.targets() {
                if !repair.hints.held(target)?.is_empty() {
                    return Err(Error::HintsLeft { target });
                }
            }
        }
        outcome?;

        // The pass is complete, so the recorded failures are obsolete. Their objects may have been
        // delivered as hints, or be owned again.
        *retries.lock() = Retries::new(status, PAUSES);
        Ok(())
    }
}

async fn clean_up_range(
    repair: &Repair,
    ring: &dyn Placement,
    range: TokenRange,
    retries: &Mutex<Retries>,
) -> Result<(), Error> {
    let hints = &repair.hints;
    let mut after: Option<ObjectKey> = None;
    // The number of objects that were not accepted, and the partition of the first one.
    let mut refused = 0;
    let mut first = None;
    let mut damaged = BTreeSet::new();

    loop {
        let (guard, view) = repair.cluster.begin();
        let owners = ring.owners(after.as_ref().map_or(range.first, ObjectKey::token));
        let sizes = owners.iter().map(|id| repair.page_bytes(*id, PAGE_BYTES));
        let bytes = sizes.min().unwrap_or(PAGE_BYTES);
        let page = repair
            .store
            .scan(range, after.as_ref(), PAGE_ITEMS, bytes)?;

        // A damaged record cannot be sent, and anti-entropy repairs only owned ones. Replace it by
        // the owners' copies, once, and read the page again.
        let news = page.damaged.iter().filter_map(|record| record.key.clone());
        let news: Vec<ObjectKey> = news.filter(|key| damaged.insert(key.clone())).collect();
        if let Some(one) = news.first() {
            if !damage::replace(repair, &view, &news).await? {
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
        // The owners that get writes: during a membership change, those of both rings.
        let owners = |token| view.write_sets(token).concat();
        // After a failure the next pages may still contain objects whose owners can be reached.
        let accepted = Handover::new(repair, &view)
            .offering_first()
            .send(retries, &unowned, owners)
            .await
            .unwrap_or_else(|_| vec![false; unowned.len()]);

        // Delete what all owners have accepted.
        for (entry, accepted) in unowned.iter().zip(&accepted) {
            if *accepted {
                delete_unowned(repair, entry)?;
            } else {
                refused += 1;
                first.get_or_insert(ring.partition_of(entry.key.token()));
            }
        }

        drop(guard);
        repair.pace_page(&unowned).await;

        match (page.next, first) {
            (Some(next), _) => after = Some(next),
            (None, None) => return Ok(()),
            (None, Some(partition)) => {
                return Err(Error::HandoverRefused { partition, refused });
            }
        }
    }
}

/// Adds a hint for each owner that is down. It may have gained the key in its absence, and hinted
/// handoff deletes the local copy with its last hint.
fn hold_for_absent_owners(hints: &Hints, view: &View, key: &ObjectKey) -> Result<(), Error> {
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
fn delete_unowned(repair: &Repair, entry: &Entry) -> Result<(), Error> {
    let acknowledged = StateHash::of(&entry.key, &entry.state);
    repair
        .store
        .update_locked(&entry.key, |state, update| {
            let same = state.is_some_and(|(_, hash)| hash == acknowledged);
            let owned = repair.cluster.view().stores(repair.me, entry.key.token());
            if same && !owned && !repair.hints.is_held(&entry.key)? {
                update.drop_record();
            }
            Ok::<(), dynamokv_storage::Error>(())
        })?
        .output?;
    Ok(())
}
