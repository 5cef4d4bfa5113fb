//! Converts the messages by which a node reads a range of items from a replica to protobuf and
//! back. A request has a *fence*, which tells which ring the sender knows.
//!
//! It also lists the hashes of the states that the sender has (`known`). The replica need not send
//! those, so an item of the response may have a hash and no state.

use dynamokv_coordinator::{Fence, ReplicaError};
use dynamokv_storage::{ItemRange, StateHash};

use super::fence::fence_from;
use super::object::{key_from, state_bytes, state_from};
use super::{all, from_halves, halves, saturating_usize};
use crate::convert::{required, unreadable};
use crate::pb::fetch_items_response::Outcome;
use crate::{Error, ItemScan, ItemState, ItemStates, Result, pb};

impl From<(Fence, &ItemScan)> for pb::FetchItemsRequest {
    fn from((fence, scan): (Fence, &ItemScan)) -> Self {
        let known = scan.known.iter().map(|StateHash(hash)| halves(*hash));
        let (known_high, known_low) = known.unzip();
        Self {
            fence: Some(fence.into()),
            key: Some((&scan.key).into()),
            from: scan.range.from.clone(),
            to: scan.range.to.clone(),
            reverse: scan.range.reverse,
            limit: scan.limit as u64,
            known_high,
            known_low,
            repair: scan.repair,
        }
    }
}

impl TryFrom<pb::FetchItemsRequest> for (Fence, ItemScan) {
    type Error = Error;

    fn try_from(message: pb::FetchItemsRequest) -> Result<Self> {
        let highs = message.known_high;
        let lows = message.known_low;
        if highs.len() != lows.len() {
            return Err(Error::field("known", "its lists differ in length"));
        }
        let known = highs.into_iter().zip(lows);
        let scan = ItemScan {
            key: key_from(message.key)?,
            range: ItemRange {
                from: message.from,
                to: message.to,
                reverse: message.reverse,
            },
            limit: saturating_usize(message.limit),
            known: known
                .map(|(high, low)| StateHash(from_halves(high, low)))
                .collect(),
            repair: message.repair,
        };
        Ok((fence_from(message.fence)?, scan))
    }
}

impl From<Result<ItemStates, ReplicaError>> for pb::FetchItemsResponse {
    fn from(answer: Result<ItemStates, ReplicaError>) -> Self {
        let outcome = match answer {
            Ok(ItemStates { items, more }) => Outcome::Page(pb::ItemStates {
                items: items.into_iter().map(Into::into).collect(),
                more,
            }),
            Err(error) => Outcome::Failure(error.into()),
        };
        Self {
            outcome: Some(outcome),
        }
    }
}

impl TryFrom<pb::FetchItemsResponse> for ItemStates {
    type Error = ReplicaError;

    fn try_from(message: pb::FetchItemsResponse) -> Result<Self, ReplicaError> {
        match required("outcome", message.outcome).map_err(unreadable)? {
            Outcome::Page(page) => Ok(Self {
                items: all(page.items).map_err(unreadable)?,
                more: page.more,
            }),
            Outcome::Failure(failure) => Err(failure.into()),
        }
    }
}

impl From<ItemState> for pb::ItemState {
    fn from(item: ItemState) -> Self {
        let (hash_high, hash_low) = halves(item.hash.0);
        Self {
            sort: item.sort,
            hash_high,
            hash_low,
            state: item.state.as_ref().map(state_bytes).unwrap_or_default(),
        }
    }
}

impl TryFrom<pb::ItemState> for ItemState {
    type Error = Error;

    fn try_from(message: pb::ItemState) -> Result<Self> {
        let state = &message.state;
        Ok(Self {
            hash: StateHash(from_halves(message.hash_high, message.hash_low)),
            state: (!state.is_empty())
                .then(|| state_from("state", state))
                .transpose()?,
            sort: message.sort,
        })
    }
}
