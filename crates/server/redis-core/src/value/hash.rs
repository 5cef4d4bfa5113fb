//! A decoded Redis hash.
//!
//! Each field with its value is a *record*, which lies in the stored bytes or, if a command has
//! added it, in a numbered *slot* (see `records`). The *rank* of a field is its position in the
//! hash.
//! `records.share(id, n)` returns the field (0) or the value (1) of a record without a copy.

use std::ops::Range;

use bytes::Bytes;

use super::named::Named;
use super::records::{Extent, Id, Record, Records};
use super::sequence::Sequence;
use super::{Collection, Decode, Kind};

/// Fields with values, in the order in which they were added.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hash {
    /// A record has no head and two elements: the field and its value.
    records: Named<0, 2>,
    /// Sorted by place: a number that is higher for later fields, and survives a change of value.
    order: Sequence<Id>,
    /// The places of the added records, by slot. The place of a stored record is its offset.
    places: Vec<u64>,
}

impl Hash {
    pub(crate) fn get(&self, field: &[u8]) -> Option<Bytes> {
        Some(self.records.share(self.records.id(field)?, 1))
    }

    pub(crate) fn insert(&mut self, field: &[u8], value: &[u8]) {
        // A field that exists keeps its position, and a new one goes last.
        let (rank, place) = self.take(field).unwrap_or_else(|| {
            let last = self.order.get(self.len().saturating_sub(1));
            (self.len(), last.map_or(0, |id| self.place(id) + 1))
        });

        let id = self.records.add([], [field, value]);
        self.order.insert(rank, id);
        self.places.resize(self.records.slots(), 0);
        if let Some(slot) = self.records.slot(id) {
            self.places[slot] = place;
        }
    }

    pub(crate) fn remove(&mut self, field: &[u8]) {
        self.take(field);
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.order.iter().map(|id| self.records.name(id))
    }

    /// Returns the fields with these ranks, and their values.
    pub(crate) fn range(&self, ranks: Range<usize>) -> impl Iterator<Item = (Bytes, Bytes)> {
        self.order
            .range(ranks)
            .map(|id| (self.records.share(id, 0), self.records.share(id, 1)))
    }

    /// Removes a field, and returns the rank and the place that it had.
    fn take(&mut self, field: &[u8]) -> Option<(usize, u64)> {
        let place = self.place(self.records.id(field)?);
        let rank = self.order.partition_point(|id| self.place(id) < place);
        self.records.remove(self.order.remove(rank));
        Some((rank, place))
    }

    fn place(&self, id: Id) -> u64 {
        self.records
            .slot(id)
            .map_or(id.into(), |slot| self.places[slot])
    }
}

impl Collection for Hash {
    fn extent(&self) -> Extent {
        self.records.extent(self.order.len())
    }

    fn encode(&self) -> Bytes {
        self.records.encode(self.order.iter())
    }
}

impl Decode for Hash {
    const KIND: Kind = Kind::Hash;
    const DECODING_WORK: u64 = 60;

    #[inline]
    fn take_record<'a>(body: &mut &'a [u8]) -> Option<Record<'a>> {
        Records::<0, 2>::take(body)
    }

    fn decode(body: Bytes, ids: Vec<Id>) -> Option<Self> {
        let records = Named::decode(body, &ids)?;
        Some(Self {
            records,
            order: Sequence::new(&ids),
            places: Vec::new(),
        })
    }
}
