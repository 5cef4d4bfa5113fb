//! A decoded Redis list.
//!
//! Each item is a *record* without a head and with one string, its *name*. The list orders only the
//! ids of the records, whose bytes stay where they are (see `records`).

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::records::{Extent, Id, Record, Records};
use super::{Collection, Decode, Kind};

/// Items from left to right. The positions that its functions get must exist.
#[derive(Clone, Debug, Default)]
pub(crate) struct List {
    records: Records<0, 1>,
    order: VecDeque<Id>,
}

impl List {
    pub(crate) fn item(&self, position: usize) -> &[u8] {
        self.records.name(self.order[position])
    }

    pub(crate) fn range(&self, positions: Range<usize>) -> impl Iterator<Item = Bytes> {
        self.order
            .range(positions)
            .map(|&id| self.records.share(id, 0))
    }

    /// Returns the position of the leftmost or rightmost such item among `positions`.
    pub(crate) fn find(
        &self,
        item: &[u8],
        positions: Range<usize>,
        is_right: bool,
    ) -> Option<usize> {
        let mut ids = self.order.range(positions.clone());
        let is_item = self.records.has_name(item);
        let offset = match is_right {
            true => ids.rposition(is_item),
            false => ids.position(is_item),
        };
        Some(positions.start + offset?)
    }

    pub(crate) fn insert(&mut self, position: usize, item: &[u8]) {
        self.order.insert(position, self.records.add([], [item]));
    }

    pub(crate) fn replace(&mut self, position: usize, item: &[u8]) {
        self.records.remove(self.order[position]);
        self.order[position] = self.records.add([], [item]);
    }

    pub(crate) fn push(&mut self, is_right: bool, item: &[u8]) {
        self.insert(if is_right { self.len() } else { 0 }, item);
    }

    pub(crate) fn pop(&mut self, is_right: bool) -> Option<Bytes> {
        let id = match is_right {
            true => self.order.pop_back()?,
            false => self.order.pop_front()?,
        };
        let item = self.records.share(id, 0);
        self.records.remove(id);
        Some(item)
    }

    /// Removes the items at these positions that `is_removed` chooses.
    pub(crate) fn remove(&mut self, positions: Range<usize>, is_removed: impl Fn(&[u8]) -> bool) {
        // The kept items move to the front of the range, so that one `drain` closes the gap.
        let mut kept_end = positions.start;
        for position in positions.clone() {
            let id = self.order[position];
            if is_removed(self.records.name(id)) {
                self.records.remove(id);
            } else {
                self.order[kept_end] = id;
                kept_end += 1;
            }
        }
        self.order.drain(kept_end..positions.end);
    }
}

impl Collection for List {
    fn extent(&self) -> Extent {
        self.records.extent(self.order.len())
    }

    fn encode(&self) -> Bytes {
        self.records.encode(self.order.iter().copied())
    }
}

impl Decode for List {
    const KIND: Kind = Kind::List;
    const DECODING_WORK: u64 = 20;

    #[inline]
    fn take_record<'a>(body: &mut &'a [u8]) -> Option<Record<'a>> {
        Records::<0, 1>::take(body)
    }

    fn decode(body: Bytes, ids: Vec<Id>) -> Option<Self> {
        Some(Self {
            records: Records::new(body),
            order: ids.into(),
        })
    }
}
