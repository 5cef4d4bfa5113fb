//! Rules out the items of a partition key that are equal on two nodes, by one hash for many of
//! them.
//!
//! The *leader*, the replica that sends the requests of anti-entropy, cuts its items into pages,
//! and compares the hash of each. It reads a page that differs again, in smaller parts. Writes that
//! were in flight have arrived by then.
//!
//! Invariant: the ranges have no gaps, so they also cover the items that only the peer has. A range
//! is ruled out only if both nodes have read all of it and found the same hash.
//!
//! A *sum* is the XOR of the hashes of the items in a range of sort keys. `items.rs` repairs the
//! ranges that remain.

use std::ops::ControlFlow;

use bytes::Bytes;
use dynamokv_coordinator::{ReplicaError, View};
use dynamokv_storage::{ItemRange, ObjectKey, ObjectStore};
use prost::Message;

use super::items::{PAGE_BYTES, PAGE_ITEMS};
use super::peer::{ANSWER_TIMEOUT, ExchangePeer};
use crate::repair::hash_request::HashRequest;
use crate::repair::{Error, Repair};

/// Most pages in one request.
const PAGES: usize = 4;
/// Items in a part of a page. So few are listed without another request for hashes.
const PART_ITEMS: usize = 64;
/// Most ranges in one request: the parts of a page that has grown to twice its size.
const RANGES_MAX: usize = 2 * PAGE_ITEMS.div_ceil(PART_ITEMS);

/// The hashes of adjacent ranges of items.
#[derive(Message)]
pub(in crate::repair) struct ItemSums {
    /// The encoded key of any item of the partition key.
    #[prost(bytes = "bytes", tag = "1")]
    item: Bytes,
    /// The sort key at which the first range begins.
    #[prost(bytes = "bytes", tag = "2")]
    from: Bytes,
    #[prost(message, repeated, tag = "3")]
    ranges: Vec<RangeSum>,
}

#[derive(Message)]
pub(in crate::repair) struct RangeSum {
    /// The sort key at which the next range begins; empty if this one has no end.
    #[prost(bytes = "bytes", tag = "1")]
    to: Bytes,
    /// The sender's hash, big-endian.
    #[prost(bytes = "vec", tag = "2")]
    sum: Vec<u8>,
}

impl ItemSums {
    /// Compares the ranges with this node's items. Reads at most a page for each.
    pub(in crate::repair) fn matches(
        self,
        repair: &Repair,
        view: &View,
    ) -> Result<Vec<bool>, ReplicaError> {
        let count = self.ranges.len();
        if count > RANGES_MAX {
            let reason = format!("`ranges` has {count} entries, but may have at most {RANGES_MAX}");
            return Err(ReplicaError::Failed(reason));
        }

        let item = ObjectKey::decode(&self.item)?;
        let partition = view.current.partition_of(item.token());
        // Only an owner whose copy counts as complete may answer.
        repair.check_may_answer(view, view.current.range_of(partition))?;

        let mut is_same = Vec::new();
        let mut from = self.from;
        for RangeSum { to, sum } in self.ranges {
            let range = between(&from, &to);
            let (own, rest) = Summed::read(&repair.store, &item, range, PAGE_ITEMS)?;
            // A range that was not read to its end counts as different.
            is_same.push(rest.is_none() && sum == own.sum.to_be_bytes());
            from = to;
        }
        Ok(is_same)
    }
}

fn between(from: &Bytes, to: &Bytes) -> ItemRange {
    ItemRange {
        from: from.clone(),
        to: to.clone(),
        reverse: false,
    }
}

/// A range, with the number and the hash of this node's items in it.
struct Summed {
    range: ItemRange,
    items: usize,
    sum: u128,
}

impl Summed {
    /// Reads the beginning of a range. Returns the rest too, if that has items.
    fn read(
        store: &ObjectStore,
        item: &ObjectKey,
        mut range: ItemRange,
        items_max: usize,
    ) -> Result<(Self, Option<ItemRange>), dynamokv_storage::Error> {
        let mut items = 0;
        let mut bytes = 0;
        let mut sum = 0;
        let mut rest = None;
        store.snapshot().walk_items(item, &range, |record| {
            if items >= items_max || bytes >= PAGE_BYTES {
                rest = record.key.sort().map(|sort| between(sort, &range.to));
                return ControlFlow::Break(());
            }
            items += 1;
            bytes += record.bytes;
            sum ^= record.hash.0;
            ControlFlow::Continue(())
        })?;

        if let Some(rest) = &rest {
            range.to = rest.from.clone();
        }
        Ok((Self { range, items, sum }, rest))
    }
}

/// Finds the ranges in which the items of a partition key must be listed, ascending.
pub(super) struct ItemDiff<'a> {
    peer: &'a ExchangePeer<'a>,
    item: &'a ObjectKey,
    /// The range that is not read yet.
    rest: Option<ItemRange>,
    /// The pages that may differ, and are not returned yet.
    open: std::vec::IntoIter<Summed>,
    /// The number of this node's items in the pages so far.
    pub(super) items: usize,
}

impl<'a> ItemDiff<'a> {
    pub(super) fn new(peer: &'a ExchangePeer<'a>, item: &'a ObjectKey) -> Self {
        Self {
            peer,
            item,
            rest: Some(ItemRange::default()),
            open: Default::default(),
            items: 0,
        }
    }

    /// Returns the next range that may differ, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<ItemRange>, Error> {
        loop {
            while let Some(page) = self.open.next() {
                if let Some(range) = self.narrow(page).await? {
                    return Ok(Some(range));
                }
            }
            let Some(range) = self.rest.take() else {
                return Ok(None);
            };

            let (mut pages, rest) = self.cut(range, PAGE_ITEMS, PAGES)?;
            self.rest = rest;
            self.items += pages.iter().map(|page| page.items).sum::<usize>();
            // A single page is not compared by its hash: the next step takes one request either
            // way.
            if pages.len() > 1 {
                pages = self.differing(pages).await?;
            }
            self.open = pages.into_iter();
        }
    }

    /// Returns the range from the first to the last part of a page that differs now. One range
    /// needs one list, however many parts differ.
    async fn narrow(&self, page: Summed) -> Result<Option<ItemRange>, Error> {
        if page.items <= PART_ITEMS {
            return Ok(Some(page.range));
        }

        let (parts, unread) = self.cut(page.range, PART_ITEMS, RANGES_MAX)?;
        let differing = self.differing(parts).await?;
        let open = differing.into_iter().map(|part| part.range).chain(unread);
        Ok(open.reduce(|first, last| between(&first.from, &last.to)))
    }

    /// Cuts up to `count` pieces off a range. Returns the rest too.
    fn cut(
        &self,
        range: ItemRange,
        items_each: usize,
        count: usize,
    ) -> Result<(Vec<Summed>, Option<ItemRange>), Error> {
        let mut pieces = Vec::new();
        let mut rest = Some(range);
        while let Some(range) = rest.take_if(|_| pieces.len() < count) {
            let (piece, behind) =
                Summed::read(&self.peer.repair.store, self.item, range, items_each)?;
            pieces.push(piece);
            rest = behind;
        }
        Ok((pieces, rest))
    }

    /// Returns those of some adjacent pieces in which the peer has other items.
    async fn differing(&self, pieces: Vec<Summed>) -> Result<Vec<Summed>, Error> {
        let from = pieces.first().map(|first| first.range.from.clone());
        let ranges = pieces.iter().map(|piece| RangeSum {
            to: piece.range.to.clone(),
            sum: piece.sum.to_be_bytes().into(),
        });
        let hash_request = HashRequest::CompareItems(ItemSums {
            item: self.item.encode(),
            from: from.unwrap_or_default(),
            ranges: ranges.collect(),
        });

        // The peer reads up to `PAGES` pages for this request, and gets the usual time for each.
        let timeout = ANSWER_TIMEOUT * PAGES as u32;
        let matches = self
            .peer
            .matches(hash_request, pieces.len(), timeout)
            .await?;

        let compared = pieces.into_iter().zip(matches);
        let differing = compared.filter(|(_, is_same)| !is_same);
        Ok(differing.map(|(piece, _)| piece).collect())
    }
}
