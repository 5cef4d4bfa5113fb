//! Snapshots of the RocksDB engine, including the [puts](super::pending) that RocksDB does not have
//! yet.

use std::cmp::Ordering;
use std::ops::Bound;
use std::task::Poll;

use bytes::Bytes;
use rocksdb::ReadOptions;

use super::pending::Puts;
use super::range::{Entries, fills_cache};
use super::reversed::Reversed;
use super::{RocksEngine, read};
use crate::Result;
use crate::engine::{self, Family, KeyRange, Snapshot, holds_nothing};

pub(super) struct RocksSnapshot<'a> {
    pub(super) engine: &'a RocksEngine,
    pub(super) view: rocksdb::Snapshot<'a>,
    /// The [pending](super::pending) puts, which override the entries of RocksDB's own snapshot.
    pending: Puts,
}

impl<'a> RocksSnapshot<'a> {
    pub(super) fn new(engine: &'a RocksEngine) -> Self {
        let (view, pending) = engine.pending.with_snapshot(|| engine.db.snapshot());
        Self {
            engine,
            view,
            pending,
        }
    }
}

impl Snapshot for RocksSnapshot<'_> {
    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        if let Some(value) = self.pending.get(family).and_then(|puts| puts.get(key)) {
            return Ok(Some(value.clone()));
        }

        let family = self.engine.handle(family)?;
        let get = |options| self.view.get_pinned_cf_opt(family, key, options);
        if let Poll::Ready(found) = read::from_memory(get(read::memory_only())) {
            return Ok(found);
        }

        // `gets.run` tells the program that the thread may block, if earlier reads were slow.
        let found = self.engine.gets.run(|| get(ReadOptions::default()));
        read::from_disk(self.engine, found)
    }

    fn range(&self, family: &Family, range: KeyRange<'_>) -> Result<engine::Entries<'_>> {
        let handle = self.engine.handle(family)?;
        let Some((first, end)) = limits(range) else {
            return Ok(Box::new(std::iter::empty()));
        };

        let stored = Box::new(Entries::new(self, handle, first, end, fills_cache(family)));
        Ok(match self.pending.get(family) {
            Some(puts) => merge(stored, puts.range::<[u8], _>(range), Ordering::Less),
            None => stored,
        })
    }

    fn range_reversed(&self, family: &Family, range: KeyRange<'_>) -> Result<engine::Entries<'_>> {
        let Some((first, end)) = limits(range) else {
            return self.range(family, range);
        };

        let stored = Box::new(Reversed::new(self, family, first, end)?);
        Ok(match self.pending.get(family) {
            Some(puts) => merge(
                stored,
                puts.range::<[u8], _>(range).rev(),
                Ordering::Greater,
            ),
            None => stored,
        })
    }
}

/// Merges pending puts into stored entries. In both, each key compares to the next as `order`.
fn merge<'a>(
    stored: engine::Entries<'a>,
    puts: impl Iterator<Item = (&'a Bytes, &'a Bytes)> + 'a,
    order: Ordering,
) -> engine::Entries<'a> {
    let mut stored = stored.peekable();
    let mut puts = puts.peekable();
    Box::new(std::iter::from_fn(move || {
        let comes_next = |(key, _): &(&Bytes, &Bytes)| match stored.peek() {
            Some(Ok((other, _))) => other.cmp(key) != order,
            Some(Err(_)) => false,
            None => true,
        };
        let Some((key, value)) = puts.next_if(comes_next) else {
            return stored.next();
        };

        // A pending put replaces the stored entry of its key.
        stored.next_if(|entry| matches!(entry, Ok((replaced, _)) if replaced == key));
        Some(Ok((key.clone(), value.clone())))
    }))
}

/// The first key of a range and the first one after it; `None` if the range is empty.
fn limits(range: KeyRange<'_>) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
    let first = match range.0 {
        Bound::Included(start) => start.to_vec(),
        Bound::Excluded(start) => successor(start),
        Bound::Unbounded => Vec::new(),
    };
    let end = match range.1 {
        Bound::Included(end) => Some(successor(end)),
        Bound::Excluded(end) => Some(end.to_vec()),
        Bound::Unbounded => None,
    };
    (!holds_nothing(range)).then_some((first, end))
}

/// The least key that is greater than `key`.
fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
