//! Calls to other nodes, and the network that carries them.
//!
//! [`Peers`] implements all of them over gRPC, and the simulator over its own network.

mod erased;

use std::future::{Future, ready};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv_coordinator::{Fence, ReplicaError, ReplicaTransport};
use dynamokv_gossip::GossipTransport;
use dynamokv_handoff::{CollectRequest, Entry, HintRequest, Page, RangeRequest};
use dynamokv_ring::NodeId;
use dynamokv_rpc::{Connector, ItemScan, ItemStates, KeyScan, KeyStates, Listener, Peers};

pub(crate) use erased::DynTransport;

/// Transfers data between nodes: hints, tombstones, partitions and the catalog.
pub trait HandoverTransport: Send + Sync + 'static {
    /// Sends hints and other data that this node does not own to `to`. Returns for each whether it
    /// has the entry, synced.
    fn send_hints(
        &self,
        to: NodeId,
        fence: Fence,
        entries: &[Entry],
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<bool>, ReplicaError>> + Send;

    /// Fetches a page of the hints that `from` keeps, which releases none of them. Without this
    /// call, a node that starts waits until they are sent.
    fn fetch_hints(
        &self,
        _from: NodeId,
        _fence: Fence,
        _request: &HintRequest,
        _timeout: Duration,
    ) -> impl Future<Output = Result<Page, ReplicaError>> + Send {
        ready(Err(ReplicaError::Failed(
            "fetching hints is not supported".to_owned(),
        )))
    }

    /// Asks `to` to confirm or delete tombstones. Returns for each whether it agrees.
    fn collect_tombstones(
        &self,
        to: NodeId,
        fence: Fence,
        request: &CollectRequest,
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<bool>, ReplicaError>> + Send;

    /// Fetches a page of a partition from `from`.
    fn fetch_range(
        &self,
        from: NodeId,
        fence: Fence,
        request: &RangeRequest,
        timeout: Duration,
    ) -> impl Future<Output = Result<Page, ReplicaError>> + Send;

    /// Stores the restart ticket of a node with `to`, or redeems it there. Returns whether that was
    /// done, durably; a missing ticket was redeemed before. Without support for tickets, each start
    /// uses fresh epochs.
    fn restart_ticket(
        &self,
        _to: NodeId,
        _ticket: (NodeId, u64),
        _redeem: bool,
        _timeout: Duration,
    ) -> impl Future<Output = Result<bool, ReplicaError>> + Send {
        ready(Err(ReplicaError::Failed(
            "restart tickets are not supported".to_owned(),
        )))
    }

    /// Sends an encoded question, about the catalog or anything else. Returns the encoded answer.
    fn ask_catalog(
        &self,
        to: NodeId,
        fence: Fence,
        request: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, ReplicaError>> + Send;
}

/// Compares replicas with another owner.
pub trait ExchangeTransport: Send + Sync + 'static {
    /// Sends a request of an exchange to `to`. The response has the same type.
    fn exchange_trees(
        &self,
        to: NodeId,
        fence: Fence,
        question: &ExchangeRequest<Entry>,
        timeout: Duration,
    ) -> impl Future<Output = Result<ExchangeResponse<Entry>, ReplicaError>> + Send;
}

/// Lists the keys of a partition, and the items of a partition key.
pub trait ListingTransport: Send + Sync + 'static {
    /// Asks `to`, an owner, which keys it has.
    fn fetch_keys(
        &self,
        to: NodeId,
        fence: Fence,
        scan: &KeyScan,
        timeout: Duration,
    ) -> impl Future<Output = Result<KeyStates, ReplicaError>> + Send;

    /// Asks `to`, an owner, which items it has of a partition key.
    fn fetch_items(
        &self,
        _to: NodeId,
        _fence: Fence,
        _scan: &ItemScan,
        _timeout: Duration,
    ) -> impl Future<Output = Result<ItemStates, ReplicaError>> + Send {
        ready(Err(ReplicaError::Failed(
            "items are not supported".to_owned(),
        )))
    }
}

/// All calls to other nodes.
pub trait Transport:
    ReplicaTransport + GossipTransport + HandoverTransport + ExchangeTransport + ListingTransport
{
}

impl<T> Transport for T where
    T: ReplicaTransport
        + GossipTransport
        + HandoverTransport
        + ExchangeTransport
        + ListingTransport
{
}

macro_rules! over_grpc {
    ($($call:ident($request:ty) -> $answer:ty;)*) => {
        $(async fn $call(
            &self,
            to: NodeId,
            fence: Fence,
            request: $request,
            timeout: Duration,
        ) -> Result<$answer, ReplicaError> {
            Self::$call(self, to, fence, request, timeout).await
        })*
    };
}

impl ListingTransport for Peers {
    over_grpc! {
        fetch_keys(&KeyScan) -> KeyStates;
        fetch_items(&ItemScan) -> ItemStates;
    }
}

impl ExchangeTransport for Peers {
    over_grpc! { exchange_trees(&ExchangeRequest<Entry>) -> ExchangeResponse<Entry>; }
}

impl HandoverTransport for Peers {
    over_grpc! {
        send_hints(&[Entry]) -> Vec<bool>;
        fetch_hints(&HintRequest) -> Page;
        collect_tombstones(&CollectRequest) -> Vec<bool>;
        fetch_range(&RangeRequest) -> Page;
        ask_catalog(Bytes) -> Bytes;
    }

    async fn restart_ticket(
        &self,
        to: NodeId,
        ticket: (NodeId, u64),
        redeem: bool,
        timeout: Duration,
    ) -> Result<bool, ReplicaError> {
        Self::restart_ticket(self, to, ticket, redeem, timeout).await
    }
}

/// The network of a node: how it listens, and how it connects to others. TCP by default; a
/// simulator has its own.
pub trait Network: Connector {
    /// Accepts connections.
    type Listener: Listener;

    /// Listens at `address`, `host:port`.
    fn listen(&self, address: &str) -> impl Future<Output = io::Result<Self::Listener>> + Send;

    /// Returns whether the network is secure by itself, and its listeners tell who calls. Each caller
    /// then needs the role for what it does.
    fn identifies_callers(&self) -> bool {
        false
    }
}
