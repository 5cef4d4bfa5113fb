//! Pages of hints: reads the next page for a target, and releases what the target acknowledged.
//!
//! A *target* is a node that has missed writes. A *key hint* stands for one key, and a *slice hint*
//! for all keys in one of 1,024 equal token ranges; see [`HintLog`]. A *pass* over the hints of a
//! target delivers its key hints first, and then its slices. To *release* a hint is to delete it,
//! together with the copy of the object if this node no longer needs that. A key or slice is
//! *marked* while it has a hint, and `Marked` is what a stored hint stands for.

use std::iter;
use std::num::NonZeroUsize;

use dynamokv_ring::NodeId;
use dynamokv_storage::{Error, Family, ObjectKey, Result, State, StateHash};

use crate::hint::{self, Marked};
use crate::{Delivered, DeliveryJob, Entry, HintCursor, HintLog, Page, Slice};

/// Limits of one page of hints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageLimits {
    /// Greatest number of objects.
    pub items: NonZeroUsize,
    /// Approximate size in bytes. A page has at least one object if any is left.
    pub bytes: NonZeroUsize,
    /// Only hints older than this time, in milliseconds since the Unix epoch; `None` for all.
    pub held_before_ms: Option<u64>,
}

/// A page of hints for one target, to be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HintPage {
    /// The objects to send.
    pub page: Page,
    /// To be passed to [`HintLog::acknowledge`] with the target's answer.
    pub pending: Pending,
}

/// The part of a [`HintPage`] that stays here until the target has acknowledged it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pending {
    target: NodeId,
    hints: Vec<(ObjectKey, StateHash)>,
    damaged: usize,
    damaged_keys: Vec<ObjectKey>,
    /// The slices in the page, in order; empty for a page of key hints.
    portions: Vec<Portion>,
    next: Option<HintCursor>,
}

/// The objects of one slice within a page.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Portion {
    slice: Slice,
    objects: usize,
    damaged: usize,
    /// Whether the slice ends with this page.
    is_last: bool,
}

impl Pending {
    fn new(target: NodeId) -> Self {
        Self {
            target,
            hints: Vec::new(),
            damaged: 0,
            damaged_keys: Vec::new(),
            portions: Vec::new(),
            next: None,
        }
    }

    /// The node that the hints are for.
    pub fn target(&self) -> NodeId {
        self.target
    }

    /// The objects with the hashes of the states that were sent, in the order of the page.
    pub fn hints(&self) -> &[(ObjectKey, StateHash)] {
        &self.hints
    }

    /// Number of objects that were not sent because the record or the hint is unreadable. Their
    /// hints stay, since another replica may still repair the record.
    pub fn damaged(&self) -> usize {
        self.damaged
    }

    /// The keys of these objects, as far as they are readable.
    pub fn damaged_keys(&self) -> &[ObjectKey] {
        &self.damaged_keys
    }

    /// Where the next page of the pass starts; `None` at its end.
    pub fn next(&self) -> Option<&HintCursor> {
        self.next.as_ref()
    }
}

impl HintLog {
    /// Reads the page for `job`: hints for single keys, or objects of slices that are held as a
    /// whole.
    ///
    /// # Errors
    /// The store's or the engine's failure. A damaged record is no error, see [`Pending::damaged`].
    pub fn batch(&self, job: &DeliveryJob, limits: &PageLimits) -> Result<HintPage> {
        let target = job.target;
        let first_slice = || self.slice_after(target, None, limits);
        match &job.from {
            Some(HintCursor::Slice { slice, after }) => {
                self.page_of_slices(target, *slice, after.clone(), limits)
            }
            hints => {
                let after = hints.as_ref().and_then(|cursor| match cursor {
                    HintCursor::Hint(key) => Some(key),
                    HintCursor::Slice { .. } => None,
                });
                if after.is_none() {
                    self.index.begin_pass(target);
                }
                let (mut page, oldest_ms) = self.read(target, after, limits)?;
                let is_last = page.page.next.is_none();
                self.index.record_pass(target, oldest_ms, is_last);
                page.pending.next = match page.page.next.clone() {
                    Some(key) => Some(HintCursor::Hint(key)),
                    None => first_slice(),
                };
                Ok(page)
            }
        }
    }

    /// Reads the key hints of `target` after `after`, in key order, each with the current state of
    /// its key. Hints without a state are deleted on the way.
    ///
    /// # Errors
    /// As [`batch`](Self::batch).
    pub fn page(
        &self,
        target: NodeId,
        after: Option<&ObjectKey>,
        limits: &PageLimits,
    ) -> Result<HintPage> {
        Ok(self.read(target, after, limits)?.0)
    }

    /// As [`page`](Self::page); also returns the time of the oldest hint read.
    fn read(
        &self,
        target: NodeId,
        after: Option<&ObjectKey>,
        limits: &PageLimits,
    ) -> Result<(HintPage, Option<u64>)> {
        let range = hint::Range::of(target, after);
        let snapshot = self.store.engine().snapshot();
        let mut page = Page::default();
        let mut pending = Pending::new(target);

        let mut seen = 0;
        let mut bytes = 0;
        let mut oldest_ms = None;
        let mut last: Option<ObjectKey> = None;
        for found in snapshot.range(&Family::HINTS, range.bounds())? {
            let (stored, value) = found?;
            let key = match hint::marked(&stored) {
                Some(Marked::Key(key)) => key,
                // Slice hints sort among the key hints, but `page_of_slices` delivers them.
                Some(Marked::Slice(_)) => continue,
                None => {
                    tracing::error!(%target, hint = ?stored, "unreadable hint");
                    pending.damaged += 1;
                    continue;
                }
            };

            if seen == limits.items.get() {
                page.next = last;
                break;
            }

            let since_ms = hint::since_ms(&value);
            oldest_ms = oldest_ms.into_iter().chain([since_ms]).min();
            if limits
                .held_before_ms
                .is_some_and(|before| since_ms >= before)
            {
                continue;
            }

            // Add the key's present state, if the page has room for it.
            match self.present(&key, target) {
                Ok(Some((state, hash))) => {
                    bytes += weight(&key, &state);
                    if bytes > limits.bytes.get() && !page.entries.is_empty() {
                        page.next = last;
                        break;
                    }
                    pending.hints.push((key.clone(), hash));
                    page.entries.push(Entry {
                        key: key.clone(),
                        state,
                    });
                }
                Ok(None) => {}
                Err(Error::Damaged { .. }) => {
                    pending.damaged += 1;
                    pending.damaged_keys.push(key.clone());
                }
                Err(error) => return Err(error),
            }

            seen += 1;
            last = Some(key);
        }

        Ok((HintPage { page, pending }, oldest_ms))
    }

    /// Reads the objects of `slice` after `after`, and those of the following slices as far as they
    /// fit: many slices are small, and then share a round trip and a sync.
    fn page_of_slices(
        &self,
        target: NodeId,
        mut slice: Slice,
        mut after: Option<ObjectKey>,
        limits: &PageLimits,
    ) -> Result<HintPage> {
        let items_max = limits.items.get();
        let bytes_max = limits.bytes.get();
        let mut page = Page::default();
        let mut pending = Pending::new(target);

        let mut bytes = 0;
        loop {
            if after.is_none() {
                self.index.begin_slice(target, slice);
                // This waits for the writes in progress, so that the scan sees every write that was
                // marked before the pass through the slice began.
                self.store.barrier();
            }

            // Read as much of the slice as the page has room for.
            let items_left = items_max - page.entries.len();
            let bytes_left = bytes_max - bytes;
            let scanned = self
                .store
                .scan(slice.range(), after.as_ref(), items_left, bytes_left)?;

            let next = scanned.next.clone();
            let portion = Portion {
                slice,
                objects: scanned.entries.len(),
                damaged: scanned.damaged.len(),
                is_last: next.is_none(),
            };
            pending.damaged += portion.damaged;
            let damaged = scanned.damaged.iter();
            let damaged_keys = damaged.filter_map(|record| record.key.clone());
            pending.damaged_keys.extend(damaged_keys);
            pending.portions.push(portion);

            for entry in Page::from(scanned).entries {
                bytes += entry.bytes();
                let hash = StateHash::of(&entry.key, &entry.state);
                pending.hints.push((entry.key.clone(), hash));
                page.entries.push(entry);
            }

            // Go on with the next slice if this one is finished and room is left.
            pending.next = match next {
                Some(key) => Some(HintCursor::Slice {
                    slice,
                    after: Some(key),
                }),
                None => self.slice_after(target, Some(slice), limits),
            };
            let is_full = page.entries.len() >= items_max
                || bytes >= bytes_max
                || pending.portions.len() >= items_max;
            match &pending.next {
                Some(HintCursor::Slice {
                    slice: following,
                    after: None,
                }) if !is_full => {
                    slice = *following;
                    after = None;
                }
                _ => return Ok(HintPage { page, pending }),
            }
        }
    }

    fn slice_after(
        &self,
        target: NodeId,
        after: Option<Slice>,
        limits: &PageLimits,
    ) -> Option<HintCursor> {
        let slice = self
            .index
            .next_slice(target, after, limits.held_before_ms)?;
        Some(HintCursor::Slice { slice, after: None })
    }

    /// Processes the answer to a page. `accepted` says for each object, in order, whether the
    /// target has it durably; a missing entry counts as no. Each accepted hint is
    /// [released](Self::release), and the hint of a slice with the last page of the slice if
    /// every object was delivered.
    ///
    /// `keeps` returns whether this node owns a key in the current or the next ring, so that its
    /// copy must stay. It is called under the key's lock, and must not use the store.
    ///
    /// # Errors
    /// The store's failure. Hints that were released before it stay released.
    pub fn acknowledge(
        &self,
        pending: Pending,
        accepted: &[bool],
        keeps: impl Fn(&ObjectKey) -> bool,
    ) -> Result<Delivered> {
        let target = pending.target;
        let mut outcome = Delivered {
            next: pending.next,
            left: pending.damaged,
            ..Delivered::default()
        };
        let mut hints = pending
            .hints
            .iter()
            .zip(accepted.iter().chain(iter::repeat(&false)));

        // The hint of a slice goes only after its last portion, and if no object was left.
        for Portion {
            slice,
            objects,
            damaged,
            is_last,
        } in pending.portions
        {
            let mut is_left = damaged > 0;
            for ((key, hash), accepted) in hints.by_ref().take(objects) {
                let released = *accepted
                    && intact(self.release_in_slice(key, target, *hash, &keeps))?.unwrap_or(false);
                outcome.count(released);
                is_left |= !released;
            }

            if is_left {
                self.index.mark_undelivered(target, slice);
            }
            if is_last && !self.release_slice(target, slice)? {
                outcome.left += 1;
            }
        }

        // A page without portions consists of key hints, which are released one by one.
        for ((key, hash), accepted) in hints {
            let released = *accepted
                && intact(self.release(key, target, *hash, &keeps))?
                    .is_some_and(|released| released.hint_removed);
            outcome.count(released);
        }

        Ok(outcome)
    }

    /// The state of a marked key. If there is none, the hint is deleted.
    fn present(&self, key: &ObjectKey, target: NodeId) -> Result<Option<(State, StateHash)>> {
        let mut is_marked = false;
        let updated = self.store.update_locked(key, |state, update| {
            if let Some((state, hash)) = state {
                return Ok(Some((state.clone(), hash)));
            }
            // Deleting the hint loses nothing: the state is gone because another receiver has
            // acknowledged it.
            is_marked = self.has_hint(key, target)?;
            if is_marked {
                update
                    .batch()
                    .delete(&Family::HINTS, hint::encode(target, key));
            }
            Ok::<_, Error>(None)
        })?;
        if is_marked {
            self.index.remove_key(target);
        }
        updated.output
    }
}

/// `None` if the record is damaged: the hint stays.
fn intact<R>(released: Result<R>) -> Result<Option<R>> {
    match released {
        Ok(released) => Ok(Some(released)),
        Err(Error::Damaged { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Approximate size of an object in a message.
fn weight(key: &ObjectKey, state: &State) -> usize {
    let bodies = state
        .values()
        .map(|(_, value)| value.body.as_ref().map_or(0, |body| body.len()));
    let entries = state.context().len() + state.len();
    key.key().len() + key.keyspace().as_str().len() + entries * ENTRY_BYTES + bodies.sum::<usize>()
}

/// Upper bound for a dot, a time and length fields.
const ENTRY_BYTES: usize = 48;
