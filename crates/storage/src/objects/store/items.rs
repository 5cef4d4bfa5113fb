//! Reads the items of a partition key, and finds partition keys.
//!
//! An *engine key* is the key of a record in the engine; those of one partition key's items are
//! adjacent. A *walk* decodes each record for its callback, and a *skim* lets the callback choose.

use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use dynamokv_ring::TokenRange;

use super::bounds::{Bounds, Cursor};
use super::walk::decoding;
use super::{EncodedRecord, ScannedRecord, StoreSnapshot};
use crate::Result;
use crate::engine::Family;
use crate::objects::key::ObjectKey;

/// A range of sort keys under one partition key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ItemRange {
    /// The least sort key; empty for the first one.
    pub from: Bytes,
    /// Greater than all sort keys of the range; empty if it has no end.
    pub to: Bytes,
    /// Whether the items are read in descending order.
    pub reverse: bool,
}

impl ItemRange {
    /// Returns whether a sort key is within the range.
    #[must_use]
    pub fn contains(&self, sort: &Bytes) -> bool {
        *sort >= self.from && (self.to.is_empty() || *sort < self.to)
    }

    /// Returns the part behind a sort key, in the order of the range.
    #[must_use]
    pub fn behind(&self, sort: &Bytes) -> Self {
        if self.reverse {
            let to = sort.clone();
            return Self { to, ..self.clone() };
        }
        // The least sort key that is greater.
        let from = [sort.as_ref(), &[0]].concat().into();
        Self {
            from,
            ..self.clone()
        }
    }

    /// Returns the first engine key of the range under a partition key, and the first one after it.
    pub(super) fn engine_keys(&self, of: &ObjectKey) -> (Bytes, Bytes) {
        let prefix = of.items_prefix();
        let end = if self.to.is_empty() {
            successor(&prefix)
        } else {
            [prefix.as_ref(), &self.to].concat()
        };
        ([prefix.as_ref(), &self.from].concat().into(), end.into())
    }
}

impl StoreSnapshot<'_> {
    /// Passes the readable items of a partition key to `look`, in the order of the range, until it
    /// returns `Break`. `of` is the partition key, or any item of it. Skips damaged records and
    /// returns their number. O(items and their bytes).
    ///
    /// # Errors
    /// The engine's failure.
    pub fn walk_items(
        &self,
        of: &ObjectKey,
        range: &ItemRange,
        look: impl FnMut(ScannedRecord) -> ControlFlow<()>,
    ) -> Result<u64> {
        let (start, end) = range.engine_keys(of);
        self.walk_between(&start, &end, range.reverse, look)
    }

    /// As [`walk_items`](Self::walk_items), from one engine key to another, which is excluded.
    pub(super) fn walk_between(
        &self,
        start: &Bytes,
        end: &Bytes,
        reverse: bool,
        look: impl FnMut(ScannedRecord) -> ControlFlow<()>,
    ) -> Result<u64> {
        if start >= end {
            return Ok(0);
        }
        let keys = (Bound::Included(&**start), Bound::Excluded(&**end));
        let entries = if reverse {
            self.snapshot.range_reversed(&Family::OBJECTS, keys)?
        } else {
            self.snapshot.range(&Family::OBJECTS, keys)?
        };
        self.pass_readable(entries, look)
    }

    /// As [`walk_after`](Self::walk_after), but passes only the first item of each partition key. If
    /// `after` is an item, starts behind all items of its partition key.
    ///
    /// # Errors
    /// The engine's failure.
    pub fn walk_first_items(
        &self,
        range: TokenRange,
        after: Option<&ObjectKey>,
        look: impl FnMut(ScannedRecord) -> ControlFlow<()>,
    ) -> Result<()> {
        self.skim_first_items(range, after, decoding(look))
    }

    /// As [`walk_first_items`](Self::walk_first_items), but `look` decides which records it decodes.
    /// If an item proves damaged, the next one takes its place.
    ///
    /// # Errors
    /// The engine's failure.
    #[doc(hidden)]
    pub fn skim_first_items(
        &self,
        range: TokenRange,
        after: Option<&ObjectKey>,
        mut look: impl FnMut(&mut EncodedRecord<'_>) -> ControlFlow<()>,
    ) -> Result<()> {
        // After an item, the walk skips all items of its key. No record has that cursor as its key,
        // so continuing after it misses none.
        let behind = |key: &ObjectKey| match key.sort() {
            Some(_) => Cursor(successor(&key.items_prefix()).into()),
            None => Cursor(key.encode()),
        };

        let bounds = Bounds::of(range);
        let mut after = after.map(behind);
        loop {
            let rest = bounds.after(after.as_ref());
            let entries = self.snapshot.range(&Family::OBJECTS, rest)?;

            // At the first readable item of a key, stop and seek behind its other items.
            let mut passed = None;
            self.pass_encoded(entries, |record| {
                look(record)?;
                if record.key.sort().is_none() || record.is_damaged {
                    return ControlFlow::Continue(());
                }
                passed = Some(behind(&record.key));
                ControlFlow::Break(())
            })?;

            if passed.is_none() {
                return Ok(());
            }
            after = passed;
        }
    }
}

/// The least bytes that are greater than all that begin with `prefix`, which does not consist of
/// 0xff only.
pub(super) fn successor(prefix: &[u8]) -> Vec<u8> {
    let mut bytes = prefix.to_vec();
    while bytes.pop_if(|last| *last == u8::MAX).is_some() {}
    if let Some(last) = bytes.last_mut() {
        *last += 1;
    }
    bytes
}
