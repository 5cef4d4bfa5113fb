//! Iterates over a range of a RocksDB snapshot, and continues after damaged blocks.
//!
//! A *place* is the first 16 bytes of a key as a number, so that distances between keys can be
//! doubled and halved. `engine.steps.run` tells the program that the thread may block, if earlier
//! steps were slow.

use bytes::Bytes;
use rocksdb::{ColumnFamily, DB, DBRawIteratorWithThreadMode, ReadOptions};

use super::snapshot::RocksSnapshot;
use crate::{Error, Family, Result};

type Cursor<'a> = DBRawIteratorWithThreadMode<'a, DB>;

/// The entries of a range, ascending.
///
/// An iterator of RocksDB stops at a damaged block and does not tell where the next one begins. To
/// find it, this one seeks at growing distances, and then by bisection. Entries of other tables
/// within the damaged block's key range are skipped as well. Keys that begin with a hash, such as
/// those of objects, are spread evenly, so these are few.
pub(super) struct Entries<'a> {
    snapshot: &'a RocksSnapshot<'a>,
    family: &'a ColumnFamily,
    /// The first key after the range.
    end: Option<Vec<u8>>,
    cursor: Cursor<'a>,
    /// All remaining entries are at or after this key.
    from: Bytes,
    is_over: bool,
    fills_cache: bool,
}

impl<'a> Entries<'a> {
    pub(super) fn new(
        snapshot: &'a RocksSnapshot<'a>,
        family: &'a ColumnFamily,
        from: Vec<u8>,
        end: Option<Vec<u8>>,
        fills_cache: bool,
    ) -> Self {
        Self {
            cursor: cursor(
                snapshot,
                family,
                &from,
                read_options(end.as_deref(), fills_cache),
            ),
            snapshot,
            family,
            end,
            from: from.into(),
            is_over: false,
            fills_cache,
        }
    }

    /// Seeks to the first readable position after the damage. Returns whether there is one.
    fn pass_damage(&mut self) -> bool {
        let mut damaged = place_of(&self.from);
        let reached = (0..u128::BITS)
            .map_while(|distance| damaged.checked_add(1 << distance))
            .find_map(|place| Some((place, self.readable_from(place)?)));
        let Some((mut readable, mut cursor)) = reached else {
            return false;
        };
        while readable - damaged > 1 {
            let middle = damaged + (readable - damaged) / 2;
            match self.readable_from(middle) {
                Some(nearer) => {
                    readable = middle;
                    cursor = nearer;
                }
                None => damaged = middle,
            }
        }
        self.from = Bytes::copy_from_slice(&readable.to_be_bytes());
        self.cursor = cursor;
        true
    }

    /// Creates an iterator there, unless it finds damage too; an iterator that has found some may
    /// keep failing. The end of the range counts as readable.
    fn readable_from(&self, place: u128) -> Option<Cursor<'a>> {
        let from = place.to_be_bytes();
        let options = read_options(self.end.as_deref(), self.fills_cache);
        let cursor = cursor(self.snapshot, self.family, &from, options);
        cursor.status().is_ok().then_some(cursor)
    }
}

fn cursor<'a>(
    snapshot: &'a RocksSnapshot<'a>,
    family: &'a ColumnFamily,
    from: &[u8],
    options: ReadOptions,
) -> Cursor<'a> {
    let mut cursor = snapshot.view.raw_iterator_cf_opt(family, options);
    snapshot.engine.steps.run(|| cursor.seek(from));
    cursor
}

/// Returns whether scans of a family fill the block cache. Those of records do not, so that a scrub
/// does not evict data that is in use. `TOMBSTONES` also holds the index of keys, of which listings
/// read the same few blocks again and again.
pub(super) fn fills_cache(family: &Family) -> bool {
    *family == Family::TOMBSTONES
}

pub(super) fn read_options(end: Option<&[u8]>, fills_cache: bool) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.fill_cache(fills_cache);
    if let Some(end) = end {
        options.set_iterate_upper_bound(end);
    }
    options
}

impl Iterator for Entries<'_> {
    type Item = Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_over {
            return None;
        }
        if let Some((key, value)) = self.cursor.item() {
            let entry = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            self.from = entry.0.clone();
            self.snapshot.engine.steps.run(|| self.cursor.next());
            return Some(Ok(entry));
        }
        let error = self.cursor.status().err();
        let error = error.map(|error| self.snapshot.engine.explain(&error));
        self.is_over = !matches!(error, Some(Error::Corrupted { .. })) || !self.pass_damage();
        error.map(Err)
    }
}

/// The first bytes of a key as a number, fine enough to distinguish the keys of two blocks.
fn place_of(key: &[u8]) -> u128 {
    let mut first = [0; size_of::<u128>()];
    let common = key.len().min(first.len());
    first[..common].copy_from_slice(&key[..common]);
    u128::from_be_bytes(first)
}
