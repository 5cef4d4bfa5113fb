use std::ops::Bound;
use std::task::Poll;

use bytes::Bytes;
use rocksdb::ReadOptions;

use super::range::Entries;
use super::reversed::Reversed;
use super::{RocksEngine, read};
use crate::Result;
use crate::engine::{self, Family, KeyRange, Snapshot, holds_nothing};

pub(super) struct RocksSnapshot<'a> {
    pub(super) engine: &'a RocksEngine,
    pub(super) view: rocksdb::Snapshot<'a>,
}

impl<'a> RocksSnapshot<'a> {
    pub(super) fn new(engine: &'a RocksEngine) -> Self {
        Self {
            engine,
            view: engine.db.snapshot(),
        }
    }
}

impl Snapshot for RocksSnapshot<'_> {
    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        let family = self.engine.handle(family)?;
        let get = |options| self.view.get_pinned_cf_opt(family, key, options);
        if let Poll::Ready(found) = read::from_memory(get(read::memory_only())) {
            return Ok(found);
        }

        let found = self.engine.gets.run(|| get(ReadOptions::default()));
        read::from_disk(self.engine, found)
    }

    fn range(&self, family: &Family, range: KeyRange<'_>) -> Result<engine::Entries<'_>> {
        let handle = self.engine.handle(family)?;
        Ok(match limits(range) {
            Some((first, end)) => Box::new(Entries::new(self, handle, first, end)),
            None => Box::new(std::iter::empty()),
        })
    }

    fn range_reversed(&self, family: &Family, range: KeyRange<'_>) -> Result<engine::Entries<'_>> {
        match limits(range) {
            Some((first, end)) => Ok(Box::new(Reversed::new(self, family, first, end)?)),
            None => self.range(family, range),
        }
    }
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
