//! Handles a disk that has lost synced writes and cannot tell their keys. Any key may then have an
//! older value than its last one, so a node without other replicas starts only after an operator
//! has accepted that.

use std::sync::Arc;

use dynamokv_storage::{Batch, Engine, Family, Loss, ObjectStore, StoreOptions};

use super::lost_records;
use crate::base::saved_state;
use crate::{Error, NodeConfig};

/// Returns whether the engine, when it opened, lacked writes that only a *refill* brings back: the
/// repair of whole partitions from the other replicas. Records with known keys are mended singly.
pub(crate) fn needs_refill(engine: &dyn Engine) -> bool {
    engine.lost_synced_writes() && {
        let losses = engine.losses();
        losses.is_empty() || !losses.iter().all(lost_records::is_mended_in_place)
    }
}

/// Describes the files that have lost unknown keys; `None` if there are none.
fn find(engine: &dyn Engine) -> Option<String> {
    let losses = engine.losses();
    if !Loss::are_keys_unknown(engine.lost_synced_writes(), &losses) {
        return None;
    }
    let unknown = losses.iter().filter(|loss| loss.entry.is_none());
    let files: Vec<String> = unknown.map(ToString::to_string).collect();
    Some(match files.as_slice() {
        [] => "the log ends before the write that the file SYNCED names".to_owned(),
        files => files.join("; "),
    })
}

/// Refuses a store with such a loss if no other node has copies of its keys. Writes nothing.
pub(crate) fn refuse(engine: &dyn Engine, config: &NodeConfig) -> Result<(), Error> {
    let Some(what) = find(engine) else {
        return Ok(());
    };
    let has_only_copies = config.standalone
        || match saved_state::ring_state_in(engine)?.map(|ring_state| ring_state.current) {
            // A node that has created its cluster and is still alone has acknowledged writes only
            // if one copy suffices.
            Some(ring) => ring.replicas < 2 || ring.members.len() < 2 && config.write_quorum == 1,
            None => config.copies() < 2,
        };
    if has_only_copies {
        return Err(Error::WritesLost { what });
    }
    Ok(())
}

/// Accepts that a store has lost writes whose keys are unknown, so that its node starts. Keys may
/// then have older values, and deleted keys may be back. Returns whether there was such a loss;
/// without one, nothing is written.
///
/// # Errors
/// The failure of the store.
pub fn accept_loss(engine: Arc<dyn Engine>) -> Result<bool, Error> {
    if find(engine.as_ref()).is_none() {
        return Ok(false);
    }

    let families = engine.families();
    if families.contains(&Family::META)
        && let Some(node) = ObjectStore::owner(engine.as_ref())?
    {
        saved_state::save_refill_after_loss(engine.as_ref())?;
        // Leaves the store as after a crash, so that it uses new epochs. None is drawn here.
        ObjectStore::open(engine, StoreOptions::new(node, node))?;
        return Ok(true);
    }

    // An engine reports a loss until any later write is synced, so make one that changes nothing.
    let family = families.first().unwrap_or(&Family::DEFAULT);
    let key = "loss accepted";
    let mut batch = Batch::new();
    match engine.get(family, key.as_bytes())? {
        Some(value) => batch.put(family, key, value),
        None => batch.put(family, key, "").delete(family, key),
    };
    engine.write(batch)?;
    engine.sync()?;
    Ok(true)
}
