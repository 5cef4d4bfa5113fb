//! Iterates backwards over a range of a RocksDB snapshot, also past damaged blocks.
//!
//! `engine.steps.run` tells the program that the thread may block, if earlier steps were slow.

use std::ops::Bound;

use bytes::Bytes;
use rocksdb::{DB, DBRawIteratorWithThreadMode};

use super::range::{fills_cache, read_options};
use super::snapshot::RocksSnapshot;
use crate::Result;
use crate::engine::Family;
use crate::engine::backwards::Backwards;

/// The entries of a range, descending. An iterator of RocksDB stops at a damaged block. The rest is
/// then read in forward passes, which are slower but continue after it.
pub(super) struct Reversed<'a> {
    snapshot: &'a RocksSnapshot<'a>,
    family: Family,
    /// The remaining entries are at or after `first`, and before `end`.
    first: Vec<u8>,
    end: Option<Bytes>,
    cursor: DBRawIteratorWithThreadMode<'a, DB>,
    rest: Option<Backwards<'a, RocksSnapshot<'a>>>,
}

impl<'a> Reversed<'a> {
    pub(super) fn new(
        snapshot: &'a RocksSnapshot<'a>,
        family: &Family,
        first: Vec<u8>,
        end: Option<Vec<u8>>,
    ) -> Result<Self> {
        let mut options = read_options(end.as_deref(), fills_cache(family));
        options.set_iterate_lower_bound(first.as_slice());
        let handle = snapshot.engine.handle(family)?;
        let mut cursor = snapshot.view.raw_iterator_cf_opt(handle, options);
        snapshot.engine.steps.run(|| cursor.seek_to_last());
        Ok(Self {
            snapshot,
            family: family.clone(),
            first,
            end: end.map(Bytes::from),
            cursor,
            rest: None,
        })
    }
}

impl Iterator for Reversed<'_> {
    type Item = Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some((key, value)) = self.cursor.item() {
            let entry = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            self.end = Some(entry.0.clone());
            self.snapshot.engine.steps.run(|| self.cursor.prev());
            return Some(Ok(entry));
        }
        if self.rest.is_none() && self.cursor.status().is_err() {
            let end = self.end.as_deref();
            let range = (
                Bound::Included(self.first.as_slice()),
                end.map_or(Bound::Unbounded, Bound::Excluded),
            );
            self.rest = Some(Backwards::new(self.snapshot, &self.family, range));
        }
        self.rest.as_mut()?.next()
    }
}
