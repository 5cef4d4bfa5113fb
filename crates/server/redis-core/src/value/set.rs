//! A decoded Redis set. It keeps its members sorted, and finds them by binary search; the *rank* of
//! a member is its position.
//!
//! Each member is a *record* without a head and with one string, its *name*. The set orders only
//! the ids of the records, whose bytes stay where they are (see `records`).

use std::ops::Range;

use bytes::Bytes;

use super::records::{Extent, Id, Record, Records};
use super::sequence::Sequence;
use super::{Collection, Decode, Kind};
use crate::number::whole;

/// Distinct strings.
#[derive(Clone, Debug, Default)]
pub(crate) struct Set {
    records: Records<0, 1>,
    order: Sequence<Id>,
}

/// Sorts a set of integers by value, as a small one is in Redis.
fn sort_key(member: &[u8]) -> (Option<i64>, &[u8]) {
    (whole(member), member)
}

impl Set {
    pub(crate) fn contains(&self, member: &[u8]) -> bool {
        self.search(member).is_ok()
    }

    pub(crate) fn insert(&mut self, member: &[u8]) {
        if let Err(rank) = self.search(member) {
            self.order.insert(rank, self.records.add([], [member]));
        }
    }

    pub(crate) fn remove(&mut self, member: &[u8]) {
        if let Ok(rank) = self.search(member) {
            self.take(rank);
        }
    }

    /// Removes the member with this rank, and returns it.
    pub(crate) fn take(&mut self, rank: usize) -> Bytes {
        let id = self.order.remove(rank);
        let member = self.records.share(id, 0);
        self.records.remove(id);
        member
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.order.iter().map(|id| self.records.name(id))
    }

    pub(crate) fn range(&self, ranks: Range<usize>) -> impl Iterator<Item = Bytes> {
        self.order.range(ranks).map(|id| self.records.share(id, 0))
    }

    /// Returns the rank of a member, or else the one that it would get.
    fn search(&self, member: &[u8]) -> Result<usize, usize> {
        let sought = sort_key(member);
        let rank = self
            .order
            .partition_point(|id| sort_key(self.records.name(id)) < sought);
        match self.order.get(rank) {
            Some(id) if self.records.name(id) == member => Ok(rank),
            _ => Err(rank),
        }
    }
}

impl Collection for Set {
    fn extent(&self) -> Extent {
        self.records.extent(self.order.len())
    }

    fn encode(&self) -> Bytes {
        self.records.encode(self.order.iter())
    }
}

impl Decode for Set {
    const KIND: Kind = Kind::Set;
    const DECODING_WORK: u64 = 60;

    #[inline]
    fn take_record<'a>(body: &mut &'a [u8]) -> Option<Record<'a>> {
        Records::<0, 1>::take(body)
    }

    fn decode(body: Bytes, mut ids: Vec<Id>) -> Option<Self> {
        let mut records = Records::new(body);
        // Any client can write a value, so its order is not trusted, nor that its members are
        // distinct.
        ids.sort_unstable_by_key(|&id| sort_key(records.name(id)));
        // The encoding must know whether the sort has moved any record.
        records.note_order(ids.iter().copied());

        let is_distinct = ids
            .windows(2)
            .all(|pair| records.name(pair[0]) != records.name(pair[1]));
        let order = Sequence::new(&ids);
        is_distinct.then_some(Self { records, order })
    }
}
