//! The step of anti-entropy that compares the items of a partition key with those of a peer, and
//! repairs both sides.
//!
//! All of them have one token (the hash of the partition key), which is the finest that Merkle
//! trees and lists of hashes distinguish. There may be too many for one message, so they are
//! compared page by page, in the order of their sort keys.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use dynamokv_antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv_coordinator::{ReplicaAnswer, ReplicaRead};
use dynamokv_storage::{ItemRange, ObjectKey, ScannedRecord, State, StateHash, WriteSeq};

use super::comparison_stats::TransferCounts;
use super::join;
use super::partitions::messages;
use super::peer::{ANSWER_TIMEOUT, ExchangePeer, unexpected_response};
use crate::Entry;
use crate::repair::{Error, ItemScan, ItemState, ItemStates, Request};

/// Limits of a page.
pub(super) const PAGE_ITEMS: usize = 1_000;
pub(super) const PAGE_BYTES: usize = 1 << 20;

impl ExchangePeer<'_> {
    /// Compares a page of the items of the partition key of `item`, and sends both sides what they
    /// lack. Returns what was sent, the last local write, and the rest of the range.
    pub(super) async fn repair_items(
        &self,
        item: &ObjectKey,
        range: ItemRange,
    ) -> Result<(TransferCounts, Option<WriteSeq>, Option<ItemRange>), Error> {
        let repair = self.repair;
        let (own, rest) = self.own_items(item, &range)?;
        let scan = ItemScan {
            key: item.clone(),
            range: ItemRange {
                to: rest
                    .as_ref()
                    .map_or(range.to.clone(), |rest| rest.from.clone()),
                ..range.clone()
            },
            limit: PAGE_ITEMS,
            known: own.values().map(|record| record.hash).collect(),
            repair: true,
        };

        // The fence names the membership changes that this node knows. The comparison ends if it
        // has changed.
        self.check_fence()?;
        let fence = self.view.fence;
        let call = |timeout| repair.send(self.id, fence, Request::FetchItems(scan), timeout);
        let theirs: ItemStates = repair.call_reported(self.id, ANSWER_TIMEOUT, call).await?;

        // The peer's page may end before this node's. Only what both pages cover is compared.
        let rest = match theirs.items.last() {
            Some(last) if theirs.more => Some(range.behind(&last.sort)),
            _ => rest,
        };
        let mut missing_there = own;
        missing_there.retain(|sort, _| rest.as_ref().is_none_or(|rest| !rest.contains(sort)));

        // Pull the items that differ.
        let mut moved = TransferCounts::default();
        let mut pulled = Vec::new();
        for ItemState { sort, hash, state } in theirs.items {
            let ours = missing_there.remove(&sort);
            if ours.as_ref().is_some_and(|ours| ours.hash == hash) {
                continue;
            }
            let key = item.with_sort(sort.clone())?;
            // The peer leaves out the state of an item that is too large for a page.
            let state = match state {
                Some(state) => state,
                None => self.read_large(&key).await?,
            };
            // After concurrent writes each side lacks something, so the item is pushed too.
            if let Some(ours) = ours
                && adds_to(&key, &ours.state, &state, hash)
            {
                missing_there.insert(sort, ours);
            }
            pulled.push(Entry { key, state });
        }
        pulled.iter().for_each(|entry| moved.pulled(entry.bytes()));
        let newest = join(repair, &pulled).await?;

        // Push the items that the peer lacks, unless it is giving up the partition.
        if repair.cluster.view().takes_writes(self.id, item.token()) {
            let entries = missing_there.into_values().map(|record| Entry {
                key: record.key,
                state: record.state,
            });
            let entries: Vec<Entry> = entries.collect();
            entries.iter().for_each(|entry| moved.pushed(entry.bytes()));
            for message in messages(entries) {
                match self.ask(ExchangeRequest::Push(message)).await? {
                    ExchangeResponse::Taken => {}
                    _ => return Err(unexpected_response()),
                }
            }
        }
        Ok((moved, newest, rest))
    }

    /// Reads the beginning of a range from the store. Returns the rest of the range too.
    fn own_items(
        &self,
        item: &ObjectKey,
        range: &ItemRange,
    ) -> Result<(BTreeMap<Bytes, ScannedRecord>, Option<ItemRange>), Error> {
        let mut found = BTreeMap::new();
        let mut bytes = 0;
        let mut rest = None;
        let snapshot = self.repair.store.snapshot();
        snapshot.walk_items(item, range, |record| {
            let Some(sort) = record.key.sort().cloned() else {
                return ControlFlow::Continue(());
            };
            bytes += record.bytes;
            let is_full = found.len() + 1 >= PAGE_ITEMS || bytes >= PAGE_BYTES;
            if is_full {
                rest = Some(range.behind(&sort));
            }
            found.insert(sort, record);
            if is_full {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        Ok((found, rest))
    }

    /// Reads an item that is too large for a page.
    async fn read_large(&self, key: &ObjectKey) -> Result<State, Error> {
        let request = ReplicaRead {
            fence: self.view.fence,
            key: key.clone(),
            // An owner whose own copy is incomplete must answer too.
            as_fallback: true,
            known: None,
        };
        let read = |timeout| self.repair.cluster.read(self.id, request, timeout);
        match self.repair.call(self.id, ANSWER_TIMEOUT, read).await? {
            ReplicaAnswer::Copy(copy) => Ok(copy.state),
            ReplicaAnswer::Same { .. } => Err(unexpected_response()),
        }
    }
}

/// Returns whether `ours` has anything that `theirs`, which has this hash, lacks.
fn adds_to(key: &ObjectKey, ours: &State, theirs: &State, hash: StateHash) -> bool {
    let mut whole = theirs.clone();
    dynamokv_storage::join_states(&mut whole, ours);
    StateHash::of(key, &whole) != hash
}
