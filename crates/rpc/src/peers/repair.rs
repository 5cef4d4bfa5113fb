//! [`Peers`] as the transport of repair.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv_coordinator::repair::RepairTransport;
use dynamokv_coordinator::{Fence, ReplicaError};
use dynamokv_handoff::{Entry, HintRequest, Page, RangeRequest};
use dynamokv_ring::NodeId;

use crate::{ItemScan, ItemStates, Peers};

macro_rules! by_own_methods {
    ($($call:ident($request:ty) -> $answer:ty = $method:ident;)*) => {
        $(async fn $call(
            &self,
            to: NodeId,
            fence: Fence,
            request: $request,
            timeout: Duration,
        ) -> Result<$answer, ReplicaError> {
            Self::$method(self, to, fence, request, timeout).await
        })*
    };
}

impl RepairTransport for Peers {
    by_own_methods! {
        send_hints(&[Entry]) -> Vec<bool> = send_hints;
        fetch_hints(&HintRequest) -> Page = fetch_hints;
        fetch_range(&RangeRequest) -> Page = fetch_range;
        exchange_trees(&ExchangeRequest<Entry>) -> ExchangeResponse<Entry> = exchange_trees;
        fetch_items(&ItemScan) -> ItemStates = fetch_items;
        ask(Bytes) -> Bytes = ask_catalog;
    }
}
