//! The in-memory index of the hints, by target. It decides whether the next hint is for one key or
//! for a whole slice, and knows when a slice is delivered.
//!
//! A *target* is a node that has missed writes, and to *mark* a key is to write a hint for it. A
//! *slice* is one of 1,024 equal token ranges. It is *held* if one hint stands for all its keys;
//! see [`HintLog`](crate::HintLog). A *pass* reads all key hints of a target, or all objects of a
//! slice, once in order to deliver them.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::ops::Bound;

use dynamokv_ring::{NodeId, Token};
use dynamokv_storage::{Engine, Family, Result};
use parking_lot::{Mutex, RwLock};

use crate::Slice;
use crate::hint::{self, Marked};

/// The kind of hint that records a missed write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HintKind {
    /// One hint for this key.
    Key,
    /// The hint of the whole slice, which was first written at this time.
    Slice { since_ms: u64 },
}

/// The hints of every target that had one since the log was opened. Targets are never removed,
/// since another hint for them may be on its way to the engine.
#[derive(Debug)]
pub(crate) struct HintIndex {
    hints_max: NonZeroU64,
    targets: RwLock<BTreeMap<NodeId, Mutex<TargetIndex>>>,
}

#[derive(Debug, Default)]
struct TargetIndex {
    /// Number of keys with a hint of their own. A hint is counted before it is written, so one
    /// whose write has failed stays counted until a pass finds no hints left.
    hints: u64,
    /// Upper bound of `hints`: while it is 0, no key hint needs to be looked up in the engine.
    /// Unlike `hints`, no pass resets it, since a pass misses the hints that are still being
    /// written.
    hints_upper_bound: u64,
    slices: BTreeMap<Slice, HeldSlice>,
    /// No hint is older than this.
    oldest_ms: Option<u64>,
    /// The oldest hint that the current pass has read.
    oldest_in_pass_ms: Option<u64>,
}

/// A slice whose keys share one hint.
#[derive(Debug)]
struct HeldSlice {
    since_ms: u64,
    /// A key was marked, or could not be delivered, since the current pass through the slice began.
    changed: bool,
}

impl HintIndex {
    /// Reads all hints. O(hints).
    pub(crate) fn read(engine: &dyn Engine, hints_max: NonZeroU64) -> Result<Self> {
        let mut targets: BTreeMap<NodeId, TargetIndex> = BTreeMap::new();
        let snapshot = engine.snapshot();
        for found in snapshot.range(&Family::HINTS, EVERYTHING)? {
            let (stored, value) = found?;
            let Some(target) = hint::target(&stored) else {
                tracing::error!(hint = ?stored, "unreadable hint");
                continue;
            };
            let entry = targets.entry(target).or_default();
            let since_ms = hint::since_ms(&value);
            match hint::marked(&stored) {
                Some(Marked::Slice(slice)) => entry.hold(slice, since_ms),
                // An unreadable hint takes up space too, so it counts.
                Some(Marked::Key(_)) | None => entry.count(since_ms),
            }
        }
        let targets = targets.into_iter();
        Ok(Self {
            hints_max,
            targets: RwLock::new(targets.map(|(id, entry)| (id, Mutex::new(entry))).collect()),
        })
    }

    /// Chooses the kind of hint for a key in `slice` that has no key hint yet.
    pub(crate) fn add_key(&self, target: NodeId, slice: Slice, now_ms: u64) -> HintKind {
        if !self.targets.read().contains_key(&target) {
            self.targets.write().entry(target).or_default();
        }
        let entered = self.with(target, |entry| {
            // At the limit, further keys share the hint of their slice, which bounds the disk
            // space.
            if entry.hints >= self.hints_max.get() && !entry.slices.contains_key(&slice) {
                if entry.slices.is_empty() {
                    tracing::warn!(%target, hints = entry.hints, "hint limit reached, holding whole slices");
                }
                entry.hold(slice, now_ms);
            }
            match entry.slices.get_mut(&slice) {
                Some(held) => {
                    held.changed = true;
                    HintKind::Slice {
                        since_ms: held.since_ms,
                    }
                }
                None => {
                    entry.count(now_ms);
                    HintKind::Key
                }
            }
        });
        entered.unwrap_or(HintKind::Key)
    }

    /// Records that a key hint was deleted.
    pub(crate) fn remove_key(&self, target: NodeId) {
        self.with(target, |entry| {
            entry.hints = entry.hints.saturating_sub(1);
            entry.hints_upper_bound = entry.hints_upper_bound.saturating_sub(1);
        });
    }

    pub(crate) fn targets(&self) -> Vec<NodeId> {
        self.targets.read().keys().copied().collect()
    }

    /// The targets for which some key may have a hint of its own. Allocates nothing if there are
    /// none.
    pub(crate) fn targets_with_key_hints(&self) -> Vec<NodeId> {
        let targets = self.targets.read();
        let marked = targets
            .iter()
            .filter(|(_, entry)| entry.lock().hints_upper_bound > 0);
        marked.map(|(target, _)| *target).collect()
    }

    /// Returns whether some key may have a hint of its own for `target`.
    pub(crate) fn may_have_key_hints(&self, target: NodeId) -> bool {
        self.with(target, |entry| entry.hints_upper_bound > 0)
            .unwrap_or(false)
    }

    /// Returns whether the slice of `token` is held as a whole for a target other than `except`.
    pub(crate) fn holds_slice_except(&self, token: Token, except: Option<NodeId>) -> bool {
        let slice = Slice::of(token);
        let targets = self.targets.read();
        let mut others = targets
            .iter()
            .filter(|(target, _)| Some(**target) != except);
        others.any(|(_, entry)| entry.lock().slices.contains_key(&slice))
    }

    /// Returns whether the slice of `token` is held as a whole for `target`.
    pub(crate) fn holds_slice_for(&self, token: Token, target: NodeId) -> bool {
        let held = self.with(target, |entry| entry.slices.contains_key(&Slice::of(token)));
        held.unwrap_or(false)
    }

    /// The first slice after `after` that is held as a whole for `target`, and since before
    /// `before_ms` if that is given.
    pub(crate) fn next_slice(
        &self,
        target: NodeId,
        after: Option<Slice>,
        before_ms: Option<u64>,
    ) -> Option<Slice> {
        let due = |held: &HeldSlice| before_ms.is_none_or(|before| held.since_ms < before);
        let next = self.with(target, |entry| {
            let mut slices = entry.slices.iter();
            let next = slices.find(|(slice, held)| Some(**slice) > after && due(held));
            next.map(|(slice, _)| *slice)
        });
        next.flatten()
    }

    /// Records that a pass through the slice begins.
    pub(crate) fn begin_slice(&self, target: NodeId, slice: Slice) {
        self.set_changed(target, slice, false);
    }

    /// Records that an object of the slice was not delivered.
    pub(crate) fn mark_undelivered(&self, target: NodeId, slice: Slice) {
        self.set_changed(target, slice, true);
    }

    /// Ends a pass through the slice. If every object was delivered and none was marked meanwhile,
    /// `forget` deletes the hint under the lock, so that no new one can take its place first.
    /// Returns whether the slice is done.
    ///
    /// An object may have been kept only because its slice is held for several targets. So the
    /// other targets pass through the slice once more, and the last one deletes the object.
    pub(crate) fn end_slice(
        &self,
        target: NodeId,
        slice: Slice,
        forget: impl FnOnce() -> Result<()>,
    ) -> Result<bool> {
        // The write lock keeps new keys out of the slice until its hint is deleted.
        let mut targets = self.targets.write();
        let Some(entry) = targets.get_mut(&target).map(Mutex::get_mut) else {
            return Ok(true);
        };
        match entry.slices.get(&slice) {
            Some(held) if held.changed => return Ok(false),
            Some(_) => forget()?,
            None => return Ok(true),
        }
        entry.slices.remove(&slice);
        for other in targets.values_mut().map(Mutex::get_mut) {
            if let Some(held) = other.slices.get_mut(&slice) {
                held.changed = true;
            }
        }
        Ok(true)
    }

    /// Returns whether the slice of `token` is held as a whole for a target other than `except`. If
    /// so, these targets pass through it once more, and the last one deletes the key.
    pub(crate) fn defer_to_slice_hints(&self, token: Token, except: NodeId) -> bool {
        let slice = Slice::of(token);
        let targets = self.targets.read();
        let mut is_held = false;
        for (_, entry) in targets.iter().filter(|(target, _)| **target != except) {
            if let Some(held) = entry.lock().slices.get_mut(&slice) {
                held.changed = true;
                is_held = true;
            }
        }
        is_held
    }

    /// Records that a pass over the key hints begins.
    pub(crate) fn begin_pass(&self, target: NodeId) {
        self.with(target, |entry| entry.oldest_in_pass_ms = None);
    }

    /// Records that a page of the pass was read, whose oldest hint has the time `oldest_ms`. With
    /// the last page the index is exact again.
    pub(crate) fn record_pass(&self, target: NodeId, oldest_ms: Option<u64>, is_last: bool) {
        self.with(target, |entry| {
            entry.oldest_in_pass_ms = entry.oldest_in_pass_ms.into_iter().chain(oldest_ms).min();
            if is_last {
                entry.oldest_ms = entry.oldest_in_pass_ms;
            }
            if is_last && entry.oldest_in_pass_ms.is_none() {
                entry.hints = 0;
            }
        });
    }

    /// The time before which nothing is held for `target`. `None` if nothing is held.
    pub(crate) fn oldest_ms(&self, target: NodeId) -> Option<u64> {
        let oldest = self.with(target, |entry| {
            let key = entry.oldest_ms.filter(|_| entry.hints > 0);
            let slices = entry.slices.values().map(|held| held.since_ms);
            slices.chain(key).min()
        });
        oldest.flatten()
    }

    /// Number of slices that are held as a whole for `target`.
    pub(crate) fn slices(&self, target: NodeId) -> usize {
        self.with(target, |entry| entry.slices.len()).unwrap_or(0)
    }

    fn set_changed(&self, target: NodeId, slice: Slice, changed: bool) {
        self.with(target, |entry| {
            if let Some(held) = entry.slices.get_mut(&slice) {
                held.changed = changed;
            }
        });
    }

    fn with<R>(&self, target: NodeId, act: impl FnOnce(&mut TargetIndex) -> R) -> Option<R> {
        let targets = self.targets.read();
        let entry = targets.get(&target)?;
        let mut entry = entry.lock();
        Some(act(&mut entry))
    }
}

impl TargetIndex {
    fn hold(&mut self, slice: Slice, since_ms: u64) {
        let held = HeldSlice {
            since_ms,
            changed: true,
        };
        self.slices.insert(slice, held);
    }

    fn count(&mut self, since_ms: u64) {
        self.hints += 1;
        self.hints_upper_bound += 1;
        for oldest in [&mut self.oldest_ms, &mut self.oldest_in_pass_ms] {
            *oldest = oldest.iter().copied().chain([since_ms]).min();
        }
    }
}

const EVERYTHING: (Bound<&[u8]>, Bound<&[u8]>) = (Bound::Unbounded, Bound::Unbounded);
