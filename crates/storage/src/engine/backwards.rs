//! Reads a range backwards from an engine that iterates forwards only.

use std::collections::VecDeque;
use std::ops::Bound;

use bytes::Bytes;

use super::{Family, Snapshot};
use crate::{Error, Result};

type Entry = Result<(Bytes, Bytes)>;

/// The entries of a range, descending. Each *pass* reads the range forwards and keeps its last
/// entries, up to `PASS_ENTRIES` and `PASS_BYTES`. The next pass ends before them.
pub(super) struct Backwards<'a, S: ?Sized> {
    snapshot: &'a S,
    family: Family,
    start: Bound<Bytes>,
    /// `None` when the range is exhausted.
    end: Option<Bound<Bytes>>,
    /// The entries of the last pass that were not returned yet, ascending.
    last: VecDeque<Entry>,
}

const PASS_ENTRIES: usize = 1_024;
const PASS_BYTES: usize = 1 << 20;

impl<'a, S: Snapshot + ?Sized> Backwards<'a, S> {
    pub(super) fn new(snapshot: &'a S, family: &Family, range: super::KeyRange<'_>) -> Self {
        Self {
            snapshot,
            family: family.clone(),
            start: range.0.map(Bytes::copy_from_slice),
            end: Some(range.1.map(Bytes::copy_from_slice)),
            last: VecDeque::new(),
        }
    }

    fn pass(&mut self) -> Result<()> {
        let Some(end) = self.end.take() else {
            return Ok(());
        };
        let range = (
            self.start.as_ref().map(Bytes::as_ref),
            end.as_ref().map(Bytes::as_ref),
        );
        let mut bytes = 0;
        for entry in self.snapshot.range(&self.family, range)? {
            bytes += size(&entry);
            self.last.push_back(entry);
            while self.last.len() > PASS_ENTRIES || bytes > PASS_BYTES && self.last.len() > 1 {
                let before = self.last.pop_front();
                bytes -= before.as_ref().map_or(0, size);
                // The dropped entries need another pass. Its real end is set below.
                self.end = Some(Bound::Unbounded);
            }
        }
        if self.end.is_some() {
            let first = self.last.iter().find_map(|entry| entry.as_ref().ok());
            self.end = first.map(|(key, _)| Bound::Excluded(key.clone()));
        }
        Ok(())
    }
}

fn size(entry: &Entry) -> usize {
    let entry = entry.as_ref();
    entry.map_or(0, |(key, value)| key.len() + value.len())
}

impl<S: Snapshot + ?Sized> Iterator for Backwards<'_, S> {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        if self.last.is_empty()
            && let Err(error) = self.pass()
        {
            return Some(Err(error));
        }
        let entry = self.last.pop_back();
        // As in a forward range, any error but damage ends the iteration.
        if !matches!(entry, Some(Ok(_) | Err(Error::Corrupted { .. }))) {
            self.end = None;
            self.last.clear();
        }
        entry
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Batch, Engine, MemoryEngine};

    #[test]
    fn several_passes_return_each_entry_once_in_descending_order() {
        let engine = MemoryEngine::new([Family::DEFAULT]);
        let mut batch = Batch::new();
        for n in 0_u16..3_000 {
            let bytes = if n % 700 == 0 { PASS_BYTES / 2 } else { 1 };
            batch.put(&Family::DEFAULT, n.to_be_bytes().to_vec(), vec![0; bytes]);
        }
        engine.write(batch).unwrap();
        let first = 100_u16.to_be_bytes();
        let last = 2_900_u16.to_be_bytes();
        let range = (
            Bound::Included(first.as_slice()),
            Bound::Excluded(last.as_slice()),
        );
        let snapshot = engine.snapshot();
        let found = Backwards::new(snapshot.as_ref(), &Family::DEFAULT, range);
        let found: Vec<Bytes> = found.map(|entry| entry.unwrap().0).collect();
        let expected = (100_u16..2_900).rev();
        let expected: Vec<Vec<u8>> = expected.map(|n| n.to_be_bytes().into()).collect();
        assert_eq!(found, expected);
    }
}
