//! Answers the *collector* of a partition: the owner that garbage-collects its tombstones.
//!
//! The collector asks each member to confirm that it holds nothing older than a tombstone, and
//! later to delete the tombstone. The [parent module](super) has the steps. A record is *obsolete*
//! if all values that it has or replaces have expired. The *lifetime* of a counter, set or map is
//! the item with the expiry of the whole key.

use std::ops::ControlFlow;

use dynamokv_coordinator::{Fence, Refusal, ReplicaError};
use dynamokv_handoff::{CollectRequest, CollectStep};
use dynamokv_storage::crdt::is_lifetime;
use dynamokv_storage::{Error, ObjectKey, State, StateHash, WriteSeq, lives_until};
use tokio::time::Instant;

use super::{PAUSED, TombstoneGc};
use crate::objects::crdt::lifetime_and_elements;

/// Answers the collector of a partition. Agrees only under the same ring and open change, and not
/// within a minute after a pause of this process. An owner must have exactly the tombstone, any
/// other node that, an obsolete record or nothing. Asked about the lifetime of a counter, set or
/// map, such a node must have nothing of that key.
///
/// # Errors
/// A refusal, with nothing done, or a failure of the store.
pub(crate) async fn answer(
    gc: &TombstoneGc,
    fence: Fence,
    request: CollectRequest,
) -> Result<Vec<bool>, ReplicaError> {
    // The collector must have asked the members of the ring that this node knows. A fence names a
    // node's ring, and the latest change that it has acknowledged. A collector that knows of an
    // open change asks only about obsolete tombstones.
    let (_guard, view) = gc.coordinator.begin();
    view.fence.admit(&fence, view.required)?;
    // The fence of a collector that knows of no open change has the number of its ring in both
    // places.
    let misses_change = view.next.is_some() && fence.change() == fence.number;
    if view.fence != fence || misses_change {
        return Err(Refusal::StaleRing {
            required: view.fence.change().max(fence.change()),
        }
        .into());
    }

    // An operation that was suspended with this process may still store or send an old value.
    if !gc.pauses.no_recent_pause(Instant::now()) {
        return Err(ReplicaError::Failed(PAUSED.to_owned()));
    }

    let schedule = gc.schedule(&view);
    let mut newest: Option<WriteSeq> = None;
    let mut agreed = Vec::with_capacity(request.tombstones.len());
    for (key, hash) in &request.tombstones {
        let owned = view.read_ring().owners(key.token()).contains(&view.me);

        // A fallback may have missed writes, and cannot hand its copy over to an absent owner.
        let may_go = |state: &State, of_state: StateHash| {
            // `lives_until` is 0 for a state that has only tombstones.
            let is_tombstone = of_state == *hash && lives_until(state) == 0;
            let schedule = schedule.as_ref().filter(|_| !owned);
            is_tombstone || schedule.is_some_and(|schedule| schedule.is_obsolete(key, state))
        };

        let answer = match request.step {
            CollectStep::Confirm if owned => gc.store.is_tombstone(key, *hash),
            CollectStep::Confirm if is_lifetime(key) => has_no_element(gc, key),
            CollectStep::Confirm => has_nothing_older(gc, key, may_go),
            CollectStep::Drop => delete(gc, key, may_go),
        };
        match answer {
            Ok((agrees, seq)) => {
                newest = newest.max(Some(seq));
                agreed.push(agrees);
            }
            // Disagreeing only keeps this tombstone. An error would delay the whole page.
            Err(error) => {
                tracing::debug!(%key, %error, "tombstone not checked");
                agreed.push(false);
            }
        }
    }

    // Without the sync, a power loss could bring back an old value after this node has agreed.
    if let Some(newest) = newest {
        gc.store.wait_fsync(newest).await?;
    }
    Ok(agreed)
}

/// Deletes the record of a key if it may go, and then its hints. Returns whether there is no record
/// any more, and the write to sync.
pub(super) fn delete(
    gc: &TombstoneGc,
    key: &ObjectKey,
    may_go: impl Fn(&State, StateHash) -> bool,
) -> Result<(bool, WriteSeq), Error> {
    let deleted = gc.store.update_locked(key, |state, update| {
        let goes = state.is_none_or(|(state, hash)| may_go(state, hash));
        if goes {
            update.drop_record();
        }
        goes
    })?;

    // A hint stays if the key was written meanwhile. One that a crash leaves without a record is
    // deleted by the next delivery.
    if let Some(hash) = deleted.dropped {
        for target in gc.hints.targets() {
            if gc.hints.is_marked_for(key, target)? {
                gc.hints.release(key, target, hash, |_| true)?;
            }
        }
    }
    Ok((deleted.output, deleted.seq))
}

/// Returns whether this node, which does not own the key, has no record of it or one that may go.
/// The returned write must be synced before the answer.
fn has_nothing_older(
    gc: &TombstoneGc,
    key: &ObjectKey,
    may_go: impl Fn(&State, StateHash) -> bool,
) -> Result<(bool, WriteSeq), Error> {
    let settled = gc.store.update_locked(key, |state, _| {
        state.is_none_or(|(state, hash)| may_go(state, hash))
    })?;

    // A copy without a hint would stay here and block the tombstone: wake the cleanup for it.
    if !settled.output && !gc.hints.is_held(key)? {
        gc.hints.unowned_found();
    }
    Ok((settled.output, settled.seq))
}

/// As [`has_nothing_older`], for a lifetime and all elements of its key, none of which may be here.
fn has_no_element(gc: &TombstoneGc, lifetime: &ObjectKey) -> Result<(bool, WriteSeq), Error> {
    let mut first = None;
    gc.store
        .snapshot()
        .walk_items(lifetime, &lifetime_and_elements(), |record| {
            first = Some(record.key);
            ControlFlow::Break(())
        })?;

    let (is_absent, seq) = has_nothing_older(gc, first.as_ref().unwrap_or(lifetime), |_, _| false)?;
    Ok((is_absent && first.is_none(), seq))
}
