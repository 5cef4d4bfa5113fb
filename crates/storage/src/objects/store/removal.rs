//! Recognises changes that only delete values. They may use the reserve of a full disk.
//!
//! The *reserve* is the disk space that ordinary writes must leave free. The *claim* of a change
//! says how much of it the change may use, and is greater if the change frees space.

use crate::engine::Claim;
use crate::objects::value::State;

/// A change that brings tombstones, and no value that is new here.
pub(super) struct Removal {
    bytes_before: usize,
}

impl Removal {
    /// Returns `None` if joining `incoming` into `stored` is an ordinary write.
    pub(super) fn of(stored: &State, incoming: &State) -> Option<Self> {
        let values = || incoming.values();
        let only_deletes = values().any(|(_, value)| value.is_tombstone())
            && values().all(|(dot, value)| value.is_tombstone() || stored.context().covers(dot));
        only_deletes.then(|| Self {
            bytes_before: value_bytes(stored),
        })
    }

    /// The claim of a change that has led to `state`.
    pub(super) fn claim(removal: Option<Self>, engine_key: &[u8], state: &State) -> Claim {
        removal.map_or(Claim::Write, |removal| {
            let freed = removal.bytes_before.saturating_sub(value_bytes(state));
            Claim::of_tombstone(engine_key.len(), freed)
        })
    }
}

fn value_bytes(state: &State) -> usize {
    let bodies = state.values().filter_map(|(_, value)| value.body.as_ref());
    bodies.map(bytes::Bytes::len).sum()
}
