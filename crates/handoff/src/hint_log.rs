//! The durable log of hinted handoff: the keys that this node holds for replicas that have missed a
//! write. [`HintLog`] describes how hints are written and deleted.

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU64;
use std::sync::Arc;

use dynamokv_ring::{NodeId, TokenRange};
use dynamokv_storage::{Batch, Error, Family, ObjectKey, ObjectStore, Result, State};
use dynamokv_storage::{StateHash, WriteSeq};
use parking_lot::Mutex;

use crate::hint::Marked;
use crate::hint_index::{HintIndex, HintKind};
use crate::{Slice, hint};

/// Limits of a [`HintLog`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HintBounds {
    /// Greatest number of keys with a hint of their own, for each target. Beyond it, one hint
    /// stands for a whole [`Slice`], and all objects of the slice are delivered. This bounds the
    /// disk space of the hints: about 50 bytes each, and 20 KiB of slices for each target.
    pub hints_max: NonZeroU64,
}

impl Default for HintBounds {
    fn default() -> Self {
        Self {
            hints_max: NonZeroU64::MIN.saturating_add(99_999),
        }
    }
}

/// The hints "this node holds `key` for `target`", one for each pair, in the engine's family
/// `hints`.
///
/// A hint is written in one batch with the state and has no data of its own. The state is read
/// when it is delivered, so all hints for one key become one delivery. A hint is deleted, under
/// the key's lock, only if the target acknowledged exactly the current state. The same batch
/// deletes the state if nothing else on this node needs it. (Dynamo, section 4.6, keeps hinted
/// replicas in a separate database instead.)
///
/// The *target* is the node that has missed the write, and to *mark* a key is to write a hint for
/// it. A *key hint* stands for one key. Beyond [`HintBounds::hints_max`] keys of a target, one
/// *slice hint* stands for all keys of a [`Slice`], so that a write never fails because of a hint.
/// It is deleted when the target has acknowledged every object of the slice and none was marked
/// meanwhile.
pub struct HintLog {
    pub(crate) store: Arc<ObjectStore>,
    pub(crate) index: HintIndex,
    marked: Mutex<BTreeSet<NodeId>>,
}

/// What is held for one target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Held {
    /// Keys that have a hint of their own.
    pub hints: u64,
    /// Slices that are held as a whole.
    pub slices: usize,
    /// The time before which nothing is held, in milliseconds since the Unix epoch. `None` if
    /// nothing is held.
    pub oldest_ms: Option<u64>,
}

impl Held {
    /// Returns whether nothing is held.
    pub fn is_empty(&self) -> bool {
        self.hints == 0 && self.slices == 0
    }
}

/// What an acknowledgement released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Released {
    /// The hint was deleted. It stays if the state is not the acknowledged one.
    pub hint_removed: bool,
    /// Hash of the state that was deleted with its last hint.
    pub state_dropped: Option<StateHash>,
    /// The write that deleted them. There is no need to wait for its sync: if it is lost, the hint
    /// is delivered once more.
    pub seq: WriteSeq,
}

impl HintLog {
    /// The time of a hint whose age is not known. Such a hint never grows too old.
    pub const NO_TIME: u64 = u64::MAX;

    /// Opens the log in the engine of `store`, which must have the family `hints`. Reads all hints,
    /// in O(hints).
    ///
    /// # Errors
    /// [`Error::UnknownFamily`], or the engine's failure.
    pub fn open(store: Arc<ObjectStore>, bounds: HintBounds) -> Result<Self> {
        let index = HintIndex::read(store.engine().as_ref(), bounds.hints_max)?;
        Ok(Self {
            store,
            marked: Mutex::new(index.targets().into_iter().collect()),
            index,
        })
    }

    /// Adds to `batch` the hint that `key` is held for `target` since `now_ms`, in milliseconds
    /// since the Unix epoch, or [`NO_TIME`](Self::NO_TIME). The batch must be the one that writes
    /// the state under the key's lock: the `hints` of a put or join, or the batch of a
    /// [`LockedUpdate`](dynamokv_storage::LockedUpdate). One look-up.
    ///
    /// Wake the delivery afterwards; [`take_marked`](Self::take_marked) returns the targets.
    pub fn mark(&self, batch: &mut Batch, key: &ObjectKey, target: NodeId, now_ms: u64) {
        // A failed look-up counts as no hint. At worst the index then counts the key twice.
        let known = self.hint_of(key, target).ok().flatten();
        let (stored, since_ms) = match known {
            // An existing hint is written again, since a deletion of it that was reported as failed
            // may still have reached the disk.
            Some(since_ms) => (hint::encode(target, key), since_ms),
            None => {
                let slice = Slice::of(key.token());
                match self.index.add_key(target, slice, now_ms) {
                    HintKind::Key => (hint::encode(target, key), now_ms),
                    HintKind::Slice { since_ms } => (hint::encode_slice(target, slice), since_ms),
                }
            }
        };
        batch.put(&Family::HINTS, stored, hint::encode_value(since_ms));
        self.marked.lock().insert(target);
    }

    /// Marks `key` for `target`, although the target missed no write; does nothing if there is no
    /// record. Wait for the returned write with [`wait_fsync`](ObjectStore::wait_fsync).
    ///
    /// # Errors
    /// [`Error::Damaged`] and the store's or the engine's failure: nothing was changed.
    pub fn hold(&self, key: &ObjectKey, target: NodeId, now_ms: u64) -> Result<WriteSeq> {
        let held = self.store.update_locked(key, |state, update| {
            if state.is_some() {
                self.mark(update.batch(), key, target, now_ms);
            }
        });
        Ok(held?.seq)
    }

    /// Returns the targets that were marked since the last call, for
    /// [`Delivery::on_marked`](crate::Delivery::on_marked). The first call returns all targets with
    /// hints found at the opening too.
    pub fn take_marked(&self) -> Vec<NodeId> {
        std::mem::take(&mut *self.marked.lock())
            .into_iter()
            .collect()
    }

    /// Every target that has hints here, and possibly some that had. No I/O.
    pub fn targets(&self) -> Vec<NodeId> {
        self.index.targets()
    }

    /// Returns whether `key` has a hint of its own for any target. One look-up for each target
    /// that has such hints.
    ///
    /// # Errors
    /// The engine's failure.
    pub fn is_marked(&self, key: &ObjectKey) -> Result<bool> {
        self.is_marked_except(key, None)
    }

    /// Returns whether `key` has a hint of its own for `target`. At most one look-up.
    ///
    /// # Errors
    /// The engine's failure.
    pub fn is_marked_for(&self, key: &ObjectKey, target: NodeId) -> Result<bool> {
        self.has_hint(key, target)
    }

    /// Returns whether `key` is held for `target`, by itself or within a slice. Costs as much as
    /// [`is_marked_for`](Self::is_marked_for).
    ///
    /// # Errors
    /// The engine's failure.
    pub fn is_held_for(&self, key: &ObjectKey, target: NodeId) -> Result<bool> {
        Ok(self.index.holds_slice_for(key.token(), target) || self.is_marked_for(key, target)?)
    }

    /// Returns whether `key` is held for any target, by itself or within a slice. If so, it must
    /// not be deleted. Costs as much as [`is_marked`](Self::is_marked).
    ///
    /// # Errors
    /// The engine's failure.
    pub fn is_held(&self, key: &ObjectKey) -> Result<bool> {
        self.is_held_except(key, None)
    }

    /// Returns whether any key of `tokens` is held for `target`, by itself or within a slice. At
    /// most one seek, and a step for each slice that is held.
    ///
    /// # Errors
    /// The engine's failure.
    pub fn holds_within(&self, target: NodeId, tokens: TokenRange) -> Result<bool> {
        let slices = Slice::of(tokens.first).number()..=Slice::of(tokens.last).number();
        let mut slices = slices.filter_map(Slice::from_number);
        if slices.any(|slice| self.index.holds_slice_for(slice.range().first, target)) {
            return Ok(true);
        }
        if !self.index.may_have_key_hints(target) {
            return Ok(false);
        }
        let range = hint::Range::within(target, tokens);
        let snapshot = self.store.engine().snapshot();
        for found in snapshot.range(&Family::HINTS, range.bounds())? {
            let (stored, _) = found?;
            if !matches!(hint::marked(&stored), Some(Marked::Slice(_))) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// What is held for `target`. Reads all its hints: O(hints).
    ///
    /// # Errors
    /// The engine's failure.
    pub fn held(&self, target: NodeId) -> Result<Held> {
        let range = hint::Range::of(target, None);
        let snapshot = self.store.engine().snapshot();
        let mut hints = 0;
        for found in snapshot.range(&Family::HINTS, range.bounds())? {
            let (stored, _) = found?;
            hints += u64::from(!matches!(hint::marked(&stored), Some(Marked::Slice(_))));
        }
        Ok(Held {
            hints,
            slices: self.slices(target),
            oldest_ms: self.oldest_ms(target),
        })
    }

    /// Number of slices that are held as a whole for `target`. No I/O.
    pub fn slices(&self, target: NodeId) -> usize {
        self.index.slices(target)
    }

    /// The time before which nothing is held for `target`, in milliseconds since the Unix epoch.
    /// `None` if nothing is held. No I/O.
    pub fn oldest_ms(&self, target: NodeId) -> Option<u64> {
        self.index.oldest_ms(target)
    }

    /// Releases a hint after `target` acknowledged, synced, the state with the hash `acknowledged`.
    /// If that is still the state of `key`, its hint is deleted. The state is deleted too, unless
    /// the key is held for another target or `keeps` returns true because this node owns the key in
    /// the current or the next ring. Does nothing if there is no hint.
    ///
    /// `keeps` is called under the key's lock and must not use the store. It must look at the rings
    /// of that moment: then a copy that this node accepts as an owner meanwhile is never deleted,
    /// even if it changed nothing.
    ///
    /// # Errors
    /// [`Error::Damaged`] and the store's or the engine's failure: nothing was deleted.
    pub fn release(
        &self,
        key: &ObjectKey,
        target: NodeId,
        acknowledged: StateHash,
        keeps: impl Fn(&ObjectKey) -> bool,
    ) -> Result<Released> {
        let updated = self.store.update_locked(key, |state, update| {
            if has_changed(state, acknowledged) || !self.has_hint(key, target)? {
                return Ok(false);
            }

            update
                .batch()
                .delete(&Family::HINTS, hint::encode(target, key));

            // The state goes too, unless this node keeps the key or holds it for another node. If a
            // slice hint holds it, `defer_to_slice_hints` leaves the deletion to the delivery of
            // that.
            let is_last = !keeps(key)
                && !self.is_marked_except(key, Some(target))?
                && !self.index.defer_to_slice_hints(key.token(), target);
            if is_last {
                update.drop_record();
            }
            Ok::<bool, Error>(true)
        })?;

        let hint_removed = updated.output?;
        if hint_removed {
            self.index.remove_key(target);
        }
        Ok(Released {
            hint_removed,
            state_dropped: updated.dropped,
            seq: updated.seq,
        })
    }

    /// As [`release`](Self::release), for a key that `target` acknowledged as part of a slice,
    /// whose hint stays. Returns whether the state is still the acknowledged one.
    pub(crate) fn release_in_slice(
        &self,
        key: &ObjectKey,
        target: NodeId,
        acknowledged: StateHash,
        keeps: impl Fn(&ObjectKey) -> bool,
    ) -> Result<bool> {
        let updated = self.store.update_locked(key, |state, update| {
            if has_changed(state, acknowledged) {
                return Ok(false);
            }
            // If the key has a hint of its own, the pass over the key hints deletes the state.
            let is_last = !keeps(key)
                && !self.is_held_except(key, Some(target))?
                && !self.has_hint(key, target)?;
            if is_last {
                update.drop_record();
            }
            Ok::<bool, Error>(true)
        })?;
        updated.output
    }

    /// Deletes the hint of a slice after every object was delivered, unless a key in it was
    /// marked meanwhile. Returns whether the slice is done.
    pub(crate) fn release_slice(&self, target: NodeId, slice: Slice) -> Result<bool> {
        self.index.end_slice(target, slice, || {
            let mut batch = Batch::new();
            batch.delete(&Family::HINTS, hint::encode_slice(target, slice));
            self.store.write(batch).map(drop)
        })
    }

    /// Returns whether `key` has a hint of its own for a target other than `except`.
    fn is_marked_except(&self, key: &ObjectKey, except: Option<NodeId>) -> Result<bool> {
        let targets = self.index.targets_with_key_hints();
        for target in targets.into_iter().filter(|target| Some(*target) != except) {
            if self.has_hint(key, target)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_held_except(&self, key: &ObjectKey, except: Option<NodeId>) -> Result<bool> {
        Ok(self.index.holds_slice_except(key.token(), except)
            || self.is_marked_except(key, except)?)
    }

    pub(crate) fn has_hint(&self, key: &ObjectKey, target: NodeId) -> Result<bool> {
        Ok(self.hint_of(key, target)?.is_some())
    }

    /// The time in the key's own hint for `target`.
    fn hint_of(&self, key: &ObjectKey, target: NodeId) -> Result<Option<u64>> {
        if !self.index.may_have_key_hints(target) {
            return Ok(None);
        }
        let stored = hint::encode(target, key);
        let found = self.store.engine().get(&Family::HINTS, &stored)?;
        Ok(found.map(|value| hint::since_ms(&value)))
    }
}

/// A key without a record counts as unchanged: there is nothing that could be lost.
fn has_changed(state: Option<(&State, StateHash)>, acknowledged: StateHash) -> bool {
    state.is_some_and(|(_, hash)| hash != acknowledged)
}

impl fmt::Debug for HintLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HintLog")
            .field("index", &self.index)
            .finish_non_exhaustive()
    }
}
