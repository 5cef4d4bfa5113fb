//! The callbacks by which a store reports its changes.
//!
//! A *record* holds the replicated *state* of one key: its concurrent values and their causal
//! context. It changes by a *put*, which is a new write, or by a *join*, which merges a state from
//! another replica.

use dynamokv_ring::{Token, TokenRange};

use crate::{ObjectKey, StateHash, Usage};

/// A listener for every change of a record, called when the change becomes visible, for example to
/// update Merkle trees.
///
/// Each call is made under the lock of the key, so the changes of one key arrive in order. Changes
/// of different keys arrive from several threads. A call must be short, must not fail, and must not
/// use the store.
pub trait Observer: Send + Sync + 'static {
    /// The record of one key was written or deleted.
    fn changed(&self, change: &Change);

    /// All records in `range` were deleted at once. No other change is in progress.
    fn cleared(&self, range: TokenRange);

    /// A put or a join has changed the [`Usage`] of a key: its count of keys and bytes. Records
    /// that are deleted are not reported.
    fn resized(&self, _key: &ObjectKey, _change: Usage) {}

    /// As [`resized`](Self::resized), with the usage before and after. By default it calls that.
    fn resized_from(&self, key: &ObjectKey, before: Usage, after: Usage) {
        self.resized(key, after - before);
    }

    /// A put or a join is about to leave only tombstones of a key, in a state with this hash. The
    /// write may still fail.
    fn deleted(&self, _key: &ObjectKey, _hash: StateHash) {}

    /// A change has met a damaged record, and may replace or delete it. The hash of its state is
    /// unknown, so no [`Change`] will name it.
    fn damaged(&self, _key: &ObjectKey) {}
}

/// Change of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    /// Token of the key.
    pub token: Token,
    /// Hash of the state before; `None` if there was no readable record.
    pub old: Option<StateHash>,
    /// Hash of the state after; `None` if the record was deleted.
    pub new: Option<StateHash>,
}

impl<O: Observer> Observer for std::sync::Arc<O> {
    fn changed(&self, change: &Change) {
        self.as_ref().changed(change);
    }

    fn cleared(&self, range: TokenRange) {
        self.as_ref().cleared(range);
    }

    fn resized(&self, key: &ObjectKey, change: Usage) {
        self.as_ref().resized(key, change);
    }

    fn resized_from(&self, key: &ObjectKey, before: Usage, after: Usage) {
        self.as_ref().resized_from(key, before, after);
    }

    fn deleted(&self, key: &ObjectKey, hash: StateHash) {
        self.as_ref().deleted(key, hash);
    }

    fn damaged(&self, key: &ObjectKey) {
        self.as_ref().damaged(key);
    }
}
