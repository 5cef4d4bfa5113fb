//! Any [`Transport`] as one type.
//!
//! Code that is generic over its transport is compiled into each program that uses it. With this
//! type the node is compiled once, at the cost of an allocation for each call or list of calls.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv_coordinator::repair::RepairTransport;
use dynamokv_coordinator::{
    Error, Fence, Forwarded, PutReply, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaTransport,
    ReplicaWrite, Terms,
};
use dynamokv_gossip::{GossipTransport, Message, TransportError};
use dynamokv_handoff::{CollectRequest, Entry, HintRequest, Page, RangeRequest};
use dynamokv_ring::NodeId;
use dynamokv_rpc::{ItemScan, ItemStates, KeyScan, KeyStates};
use futures_util::Stream;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use tokio::time::Instant;

use super::Transport;

type Answer<T> = Result<T, ReplicaError>;
type GossipAnswer = Result<Option<Message>, TransportError>;

/// The transport of a node. Its calls are those of [`Calls`].
pub(crate) struct DynTransport(Box<dyn Calls>);

impl DynTransport {
    pub(crate) fn new(transport: impl Transport) -> Self {
        Self(Box::new(Boxing(transport)))
    }
}

impl std::ops::Deref for DynTransport {
    type Target = dyn Calls;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

/// Implements [`Calls`] by boxing the futures and streams of a transport.
struct Boxing<T>(T);

macro_rules! calls {
    ($(fn $call:ident($($argument:ident: $type:ty),*) -> $answer:ty;)*) => {
        /// The methods of [`Transport`], in a form that a trait object can have.
        pub(crate) trait Calls: Send + Sync {
            $(fn $call<'a>(&'a self, $($argument: $type),*) -> $answer;)*

            fn last_progress(&self, with: NodeId) -> Option<Instant>;
        }

        impl<T: Transport> Calls for Boxing<T> {
            $(fn $call<'a>(&'a self, $($argument: $type),*) -> $answer {
                Box::pin(self.0.$call($($argument),*))
            })*

            fn last_progress(&self, with: NodeId) -> Option<Instant> {
                self.0.last_progress(with)
            }
        }
    };
}

type BoxedAnswer<'a, T> = BoxFuture<'a, Answer<T>>;
type List<R> = std::vec::IntoIter<(R, Duration)>;

// Methods with a default must be listed too, or a transport's own version would never run.
calls! {
    fn write(to: NodeId, request: ReplicaWrite, timeout: Duration) -> BoxedAnswer<'a, ()>;
    fn read(to: NodeId, request: ReplicaRead, timeout: Duration) -> BoxedAnswer<'a, ReplicaAnswer>;
    fn read_for_repair(to: NodeId, request: ReplicaRead, timeout: Duration)
        -> BoxedAnswer<'a, ReplicaAnswer>;
    fn write_all(to: NodeId, requests: List<ReplicaWrite>) -> BoxStream<'a, (usize, Answer<()>)>;
    fn read_all(to: NodeId, requests: List<ReplicaRead>)
        -> BoxStream<'a, (usize, Answer<ReplicaAnswer>)>;
    fn forward(to: NodeId, request: Forwarded, timeout: Duration)
        -> BoxedAnswer<'a, Result<PutReply, Error>>;
    fn forward_with(to: NodeId, request: Forwarded, terms: Terms, timeout: Duration)
        -> BoxedAnswer<'a, Result<PutReply, Error>>;
    fn ask_acceptor(to: NodeId, fence: Fence, request: Bytes, timeout: Duration) -> BoxedAnswer<'a, Bytes>;

    fn exchange(address: &'a str, message: Message) -> BoxFuture<'a, GossipAnswer>;
    fn exchange_with(to: Option<NodeId>, address: &'a str, message: Message)
        -> BoxFuture<'a, GossipAnswer>;

    fn send_hints(to: NodeId, fence: Fence, entries: &'a [Entry], timeout: Duration)
        -> BoxedAnswer<'a, Vec<bool>>;
    fn fetch_hints(from: NodeId, fence: Fence, request: &'a HintRequest, timeout: Duration)
        -> BoxedAnswer<'a, Page>;
    fn collect_tombstones(to: NodeId, fence: Fence, request: &'a CollectRequest, timeout: Duration)
        -> BoxedAnswer<'a, Vec<bool>>;
    fn fetch_range(from: NodeId, fence: Fence, request: &'a RangeRequest, timeout: Duration)
        -> BoxedAnswer<'a, Page>;
    fn restart_ticket(to: NodeId, ticket: (NodeId, u64), redeem: bool, timeout: Duration)
        -> BoxedAnswer<'a, bool>;
    fn ask_catalog(to: NodeId, fence: Fence, request: Bytes, timeout: Duration) -> BoxedAnswer<'a, Bytes>;

    fn exchange_trees(
        to: NodeId,
        fence: Fence,
        question: &'a ExchangeRequest<Entry>,
        timeout: Duration
    ) -> BoxedAnswer<'a, ExchangeResponse<Entry>>;

    fn fetch_keys(to: NodeId, fence: Fence, scan: &'a KeyScan, timeout: Duration)
        -> BoxedAnswer<'a, KeyStates>;
    fn fetch_items(to: NodeId, fence: Fence, scan: &'a ItemScan, timeout: Duration)
        -> BoxedAnswer<'a, ItemStates>;
}

// The coordinator, repair and the driver of gossip take a transport by its own trait.

impl ReplicaTransport for DynTransport {
    fn last_progress(&self, with: NodeId) -> Option<Instant> {
        self.0.last_progress(with)
    }

    fn write(
        &self,
        to: NodeId,
        request: ReplicaWrite,
        timeout: Duration,
    ) -> impl Future<Output = Answer<()>> + Send {
        self.0.write(to, request, timeout)
    }

    fn read(
        &self,
        to: NodeId,
        request: ReplicaRead,
        timeout: Duration,
    ) -> impl Future<Output = Answer<ReplicaAnswer>> + Send {
        self.0.read(to, request, timeout)
    }

    fn read_for_repair(
        &self,
        to: NodeId,
        request: ReplicaRead,
        timeout: Duration,
    ) -> impl Future<Output = Answer<ReplicaAnswer>> + Send {
        self.0.read_for_repair(to, request, timeout)
    }

    fn forward(
        &self,
        to: NodeId,
        request: Forwarded,
        timeout: Duration,
    ) -> impl Future<Output = Answer<Result<PutReply, Error>>> + Send {
        self.0.forward(to, request, timeout)
    }

    fn forward_with(
        &self,
        to: NodeId,
        request: Forwarded,
        terms: Terms,
        timeout: Duration,
    ) -> impl Future<Output = Answer<Result<PutReply, Error>>> + Send {
        self.0.forward_with(to, request, terms, timeout)
    }

    fn ask_acceptor(
        &self,
        to: NodeId,
        fence: Fence,
        request: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Answer<Bytes>> + Send {
        self.0.ask_acceptor(to, fence, request, timeout)
    }

    fn write_all(
        &self,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (ReplicaWrite, Duration)>,
    ) -> impl Stream<Item = (usize, Answer<()>)> + Send {
        self.0.write_all(to, Vec::from_iter(requests).into_iter())
    }

    fn read_all(
        &self,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (ReplicaRead, Duration)>,
    ) -> impl Stream<Item = (usize, Answer<ReplicaAnswer>)> + Send {
        self.0.read_all(to, Vec::from_iter(requests).into_iter())
    }
}

macro_rules! for_repair {
    ($($call:ident($request:ty) -> $answer:ty = $own:ident;)*) => {
        $(async fn $call(
            &self,
            to: NodeId,
            fence: Fence,
            request: $request,
            timeout: Duration,
        ) -> Answer<$answer> {
            self.0.$own(to, fence, request, timeout).await
        })*
    };
}

impl RepairTransport for DynTransport {
    for_repair! {
        send_hints(&[Entry]) -> Vec<bool> = send_hints;
        fetch_hints(&HintRequest) -> Page = fetch_hints;
        fetch_range(&RangeRequest) -> Page = fetch_range;
        exchange_trees(&ExchangeRequest<Entry>) -> ExchangeResponse<Entry> = exchange_trees;
        fetch_items(&ItemScan) -> ItemStates = fetch_items;
        ask(Bytes) -> Bytes = ask_catalog;
    }
}

impl GossipTransport for DynTransport {
    async fn exchange(&self, address: &str, message: Message) -> GossipAnswer {
        self.0.exchange(address, message).await
    }

    async fn exchange_with(
        &self,
        to: Option<NodeId>,
        address: &str,
        message: Message,
    ) -> GossipAnswer {
        self.0.exchange_with(to, address, message).await
    }
}
