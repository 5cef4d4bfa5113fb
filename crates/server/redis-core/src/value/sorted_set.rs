//! A decoded Redis sorted set. The *rank* of a member is its position, from the lowest score on.
//!
//! Each member is a *record*, with its score as the *head* and the member as its *name*. The set
//! orders only the ids of the records, whose bytes stay where they are (see `records`).

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;

use super::named::Named;
use super::records::{Extent, Id, Record, Records};
use super::sequence::Sequence;
use super::{Collection, Decode, Kind, element};

const SCORE_BYTES: usize = size_of::<f64>();

/// A member with its score, which is neither NaN nor -0.
pub(crate) struct Scored {
    pub(crate) score: f64,
    pub(crate) member: Bytes,
}

/// The record of a member, with a copy of its score.
#[derive(Clone, Copy, Debug, Default)]
struct ScoredId {
    score: f64,
    id: Id,
}

/// Distinct members in the order of their scores, and then of their bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct SortedSet {
    records: Named<SCORE_BYTES, 1>,
    /// With the scores, so that a search seldom reads a record.
    order: Sequence<ScoredId>,
}

impl SortedSet {
    /// Returns the bytes that a member and its score take in the encoding.
    pub(crate) fn size_of(member: &Bytes) -> usize {
        SCORE_BYTES + element::size(member)
    }

    /// Returns whether a stored record has a lower rank than this member with this score.
    #[inline]
    pub(crate) fn is_below(record: Record, score: f64, member: &[u8]) -> bool {
        let head = record.head.first_chunk();
        head.is_some_and(|&head| (f64::from_le_bytes(head), record.name) < (score, member))
    }

    pub(crate) fn score(&self, member: &[u8]) -> Option<f64> {
        self.records.id(member).map(|id| self.score_of(id))
    }

    pub(crate) fn rank(&self, member: &[u8]) -> Option<usize> {
        self.records.id(member).map(|id| self.rank_of(id))
    }

    /// Returns the number of members whose score and bytes are below something.
    pub(crate) fn count_below(&self, is_below: impl Fn(f64, &[u8]) -> bool) -> usize {
        self.order
            .partition_point(|ScoredId { score, id }| is_below(score, self.records.name(id)))
    }

    pub(crate) fn insert(&mut self, member: &[u8], score: f64) {
        self.remove(member);
        let id = self
            .records
            .add(without_negative_zero(score).to_le_bytes(), [member]);
        self.order.insert(self.rank_of(id), self.scored_id(id));
    }

    pub(crate) fn remove(&mut self, member: &[u8]) {
        if let Some(rank) = self.rank(member) {
            self.take(rank);
        }
    }

    /// Removes the member with this rank, and returns it.
    pub(crate) fn take(&mut self, rank: usize) -> Scored {
        let id = self.order.remove(rank).id;
        let scored = self.scored(id);
        self.records.remove(id);
        scored
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.order.iter().map(|it| self.records.name(it.id))
    }

    /// Returns the members with these ranks, the lowest first.
    pub(crate) fn range(&self, ranks: Range<usize>) -> impl Iterator<Item = Scored> {
        self.order.range(ranks).map(|it| self.scored(it.id))
    }

    fn scored(&self, id: Id) -> Scored {
        Scored {
            score: self.score_of(id),
            member: self.records.share(id, 0),
        }
    }

    fn scored_id(&self, id: Id) -> ScoredId {
        let score = self.score_of(id);
        ScoredId { score, id }
    }

    fn score_of(&self, id: Id) -> f64 {
        without_negative_zero(f64::from_le_bytes(self.records.head(id)))
    }

    fn rank_of(&self, id: Id) -> usize {
        let sought = self.scored_id(id);
        self.order
            .partition_point(|other| self.compare(other, sought).is_lt())
    }

    fn compare(&self, left: ScoredId, right: ScoredId) -> Ordering {
        let by_score = left.score.total_cmp(&right.score);
        by_score.then_with(|| self.records.name(left.id).cmp(self.records.name(right.id)))
    }
}

/// Turns -0 into 0, which `total_cmp` would tell apart. The sum of -0 and 0 is 0.
fn without_negative_zero(score: f64) -> f64 {
    score + 0.0
}

impl Collection for SortedSet {
    fn extent(&self) -> Extent {
        self.records.extent(self.order.len())
    }

    fn encode(&self) -> Bytes {
        self.records.encode(self.order.iter().map(|it| it.id))
    }
}

impl Decode for SortedSet {
    const KIND: Kind = Kind::SortedSet;
    const DECODING_WORK: u64 = 70;

    #[inline]
    fn take_record<'a>(body: &mut &'a [u8]) -> Option<Record<'a>> {
        Records::<SCORE_BYTES, 1>::take(body)
    }

    fn decode(body: Bytes, ids: Vec<Id>) -> Option<Self> {
        let records = Named::decode(body, &ids)?;
        let mut set = Self {
            records,
            order: Sequence::default(),
        };
        let mut order: Vec<_> = ids.into_iter().map(|id| set.scored_id(id)).collect();
        if order.iter().any(|it| it.score.is_nan()) {
            return None;
        }

        order.sort_unstable_by(|&left, &right| set.compare(left, right));
        // The encoding must know whether the sort has moved any record.
        set.records.note_order(order.iter().map(|it| it.id));
        set.order = Sequence::new(&order);
        Some(set)
    }
}
