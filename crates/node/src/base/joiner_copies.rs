//! The age of the copies that a node has taken for a join that was then aborted.
//!
//! Tombstones do not wait for such a node. They stay for the grace time after the abort, so until
//! then it can hand its copies over. Later, these could bring deleted keys back. The node then
//! deletes them unsent, which loses nothing: the old ring had every acknowledged write.
//!
//! A node that [rejoins](crate::rejoin) with data of its own deletes nothing unsent.

use dynamokv_coordinator::View;
use dynamokv_ring::TokenRange;
use dynamokv_storage::Error;
use dynamokv_storage::planted::{self, Bug};

use crate::base::{Base, saved_state};

/// Returns whether this node has any record.
pub(crate) fn exist(base: &Base) -> Result<bool, Error> {
    let page = base.store.scan(TokenRange::ALL, None, 1, 1)?;
    Ok(!page.entries.is_empty() || page.next.is_some())
}

/// Notes that all later copies are younger than now, if there is none yet. Not synced.
pub(crate) fn note_if_empty(base: &Base) -> Result<(), Error> {
    if !exist(base)? {
        saved_state::save_last_empty(&base.store, base.clock.machine_ms())?;
    }
    Ok(())
}

/// Returns whether this node is a former joiner that must not send its copies. Half of the grace
/// time is left for wrong clocks and slow messages.
pub(crate) fn are_too_old(base: &Base, view: &View) -> Result<bool, Error> {
    if view.has_member(base.me) || planted::is(Bug::OldCopiesHandedOver) {
        return Ok(false);
    }

    let age_max_ms = base.config.tombstone_grace().as_millis() / 2;
    let is_old =
        |since_ms| u128::from(base.clock.machine_ms().saturating_sub(since_ms)) > age_max_ms;
    Ok(saved_state::load_last_empty(&base.store)?.is_some_and(is_old))
}
