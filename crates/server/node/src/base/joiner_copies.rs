//! Decides whether a node may still hand over the copies that it took for a join that was then
//! aborted.
//!
//! The members delete tombstones without waiting for such a node. They keep them for the grace time
//! after the abort, so until then it can hand its copies over. Later, these could bring deleted
//! keys back. The node then deletes them unsent, which loses nothing: the old ring had every
//! acknowledged write.
//!
//! A node that has [rejoined](crate::rejoin), with its data from before a removal, may have the
//! only copy of a write. It stops instead.
//!
//! `planted::is` enables a deliberate bug in tests, and is false otherwise.

use dynamokv_coordinator::View;
use dynamokv_ring::TokenRange;
use dynamokv_storage::Error;
use dynamokv_storage::planted;

use crate::base::Base;
use crate::base::saved_state::{self, JoinStart};

/// Saves the time after which this node, which is no member, takes its copies. Not synced.
/// `is_in_change` says whether the ring of the open membership change has this node.
pub(crate) fn note_start(base: &Base, is_in_change: bool) -> Result<(), Error> {
    let start = JoinStart {
        at_ms: base.clock.machine_ms(),
        had_records: has_records(base)?,
    };
    // While the node has no records, the time moves on. Once it has some, the saved time stays,
    // since it must precede the oldest copy.
    if !start.had_records || is_in_change && saved_state::load_join_start(&base.store)?.is_none() {
        saved_state::save_join_start(&base.store, start)?;
    }
    Ok(())
}

/// Returns the start of the join, if this node is a former joiner with copies that it must not
/// send. Half of the grace time is left for wrong clocks and slow messages.
pub(crate) fn too_old(base: &Base, view: &View) -> Result<Option<JoinStart>, Error> {
    if view.has_member(base.me) || planted::is("old-copies-handed-over") {
        return Ok(None);
    }
    let Some(start) = saved_state::load_join_start(&base.store)? else {
        return Ok(None);
    };

    let age_ms = base.clock.machine_ms().saturating_sub(start.at_ms);
    let is_old = u128::from(age_ms) > base.config.tombstone_grace().as_millis() / 2;
    Ok((is_old && has_records(base)?).then_some(start))
}

/// Returns whether this node has any record of an ordinary key.
pub(crate) fn has_records(base: &Base) -> Result<bool, Error> {
    let page = base.store.scan(TokenRange::ALL, None, 1, 1)?;
    Ok(!page.entries.is_empty() || page.next.is_some())
}
