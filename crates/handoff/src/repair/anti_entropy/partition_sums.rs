//! Rules out the partitions that are equal on two nodes, by one hash for many of them.
//!
//! A *span* is a run of the partitions that both nodes own and one of them *leads*, which means
//! that it sends the requests of anti-entropy. Its *sum* is the XOR of their hashes. A span whose
//! hashes differ is split, and its parts are compared in the next request. A write that was in
//! flight has arrived by then, so it costs no further step.

use dynamokv_antientropy::{Prefix, SubtreeHash, leads};
use dynamokv_coordinator::View;
use dynamokv_ring::{NodeId, PartitionId};
use prost::Message;

use super::peer::{ANSWER_TIMEOUT, ExchangePeer};
use crate::repair::hash_request::HashRequest;
use crate::repair::{Error, Repair};

/// Most parts into which a span is split. If a span that differs has at most this many partitions,
/// they are compared one by one instead.
const PARTS: usize = 16;
/// Fewest partitions in a part.
const PART_MIN: usize = 4;

/// The hashes of some spans.
#[derive(Message)]
pub(in crate::repair) struct Spans {
    #[prost(fixed64, tag = "1")]
    leader: u64,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Message)]
pub(in crate::repair) struct Span {
    #[prost(uint32, tag = "1")]
    first: u32,
    #[prost(uint32, tag = "2")]
    last: u32,
    /// The sender's hash, big-endian; empty while its tree is being rebuilt.
    #[prost(bytes = "vec", tag = "3")]
    sum: Vec<u8>,
}

impl Spans {
    /// Compares the spans with this node's copies. O(shared partitions).
    pub(in crate::repair) fn matches(&self, repair: &Repair, view: &View) -> Vec<bool> {
        let led = led_by(repair, view, NodeId(self.leader), view.me);
        let is_same = |span: &Span| {
            let start = led.partition_point(|id| id.0 < span.first);
            let end = led.partition_point(|id| id.0 <= span.last);
            let sum = led
                .get(start..end)
                .and_then(|ids| sum_of(repair, view, ids));
            sum.is_some_and(|sum| span.sum == sum.to_be_bytes())
        };

        self.spans.iter().map(is_same).collect()
    }
}

/// Returns the partitions whose exchanges `leader` leads with `other`, ascending. One of the two is
/// this node.
pub(super) fn led_by(
    repair: &Repair,
    view: &View,
    leader: NodeId,
    other: NodeId,
) -> Vec<PartitionId> {
    let peer = if leader == view.me { other } else { leader };
    let own = repair.own_partitions.under(view);
    let shared = own.shared_with(peer).iter().copied();
    shared.filter(|id| leads(leader, other, *id)).collect()
}

/// Returns the hash of some partitions together. Returns `None` if this node does not own one of
/// them, may have lost writes to it, or has not built its tree yet.
pub(super) fn sum_of(repair: &Repair, view: &View, partitions: &[PartitionId]) -> Option<u128> {
    partitions.iter().try_fold(0, |sum, id| {
        let range = view.current.range_of(*id);
        repair.check_may_answer(view, range).ok()?;
        match repair.trees.hash_of(Prefix::covering(range)?) {
            SubtreeHash::Sum(of) => Some(sum ^ of),
            SubtreeHash::TooFine | SubtreeHash::NotReady => None,
        }
    })
}

/// Partitions, by the outcome of their spans.
#[derive(Default)]
pub(super) struct Narrowed {
    pub(super) equal: Vec<PartitionId>,
    /// The partitions that must be compared one by one.
    pub(super) open: Vec<PartitionId>,
}

impl ExchangePeer<'_> {
    /// Compares the partitions that this node leads, except those that are left out.
    pub(super) async fn narrow_partitions(
        &self,
        is_left_out: impl Fn(&PartitionId) -> bool,
    ) -> Result<Narrowed, Error> {
        let led = led_by(self.repair, self.view, self.view.me, self.id);
        // A span is sent as its first and last partition, so it must end at one that is left out.
        let mut spans = Vec::from_iter(led.split(is_left_out));
        spans.retain(|span| !span.is_empty());
        let mut narrowed = Narrowed::default();

        while !spans.is_empty() {
            let hash_request = HashRequest::ComparePartitions(Spans {
                leader: self.view.me.0,
                spans: spans.iter().map(|span| self.span_of(span)).collect(),
            });
            let matches = self
                .matches(hash_request, spans.len(), ANSWER_TIMEOUT)
                .await?;

            for (span, is_same) in std::mem::take(&mut spans).into_iter().zip(matches) {
                if is_same {
                    narrowed.equal.extend(span);
                } else if span.len() <= PARTS {
                    narrowed.open.extend(span);
                } else {
                    spans.extend(span.chunks(span.len().div_ceil(PARTS).max(PART_MIN)));
                }
            }
        }
        Ok(narrowed)
    }

    fn span_of(&self, partitions: &[PartitionId]) -> Span {
        let sum = sum_of(self.repair, self.view, partitions);
        Span {
            first: partitions.first().map_or(0, |id| id.0),
            last: partitions.last().map_or(0, |id| id.0),
            sum: sum.map_or(Vec::new(), |sum| sum.to_be_bytes().into()),
        }
    }
}
