//! Erases the type of a [`Transport`], the trait by which a node calls the others.
//!
//! Code that is generic over its transport is compiled into each program that uses it. With this
//! type the node is compiled once, at the cost of an allocation for each call or list of calls.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{
    Error, Fence, Forwarded, PutReply, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaTransport,
    ReplicaWrite, WriteOptions,
};
use dynamokv_gossip::{GossipTransport, Message, TransportError};
use dynamokv_handoff::repair;
use dynamokv_ring::NodeId;
use dynamokv_rpc::{PeerRequest, PeerResponse};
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

    /// Makes a background call, and returns the content of its response.
    pub(crate) async fn send<R: TryFrom<PeerResponse, Error = ReplicaError>>(
        &self,
        to: NodeId,
        fence: Fence,
        request: PeerRequest,
        timeout: Duration,
    ) -> Answer<R> {
        let response = self.0.call_peer(to, fence, request, timeout);
        response.await?.try_into()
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
    fn forward_with(to: NodeId, request: Forwarded, write_options: WriteOptions, timeout: Duration)
        -> BoxedAnswer<'a, Result<PutReply, Error>>;
    fn ask_acceptor(to: NodeId, fence: Fence, request: Bytes, timeout: Duration) -> BoxedAnswer<'a, Bytes>;

    fn exchange(address: &'a str, message: Message) -> BoxFuture<'a, GossipAnswer>;
    fn exchange_with(to: Option<NodeId>, address: &'a str, message: Message)
        -> BoxFuture<'a, GossipAnswer>;

    fn call_peer(to: NodeId, fence: Fence, request: PeerRequest, timeout: Duration)
        -> BoxedAnswer<'a, PeerResponse>;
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
        write_options: WriteOptions,
        timeout: Duration,
    ) -> impl Future<Output = Answer<Result<PutReply, Error>>> + Send {
        self.0.forward_with(to, request, write_options, timeout)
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

impl repair::Transport for DynTransport {
    fn call(
        &self,
        to: NodeId,
        fence: Fence,
        request: repair::Request,
        timeout: Duration,
    ) -> BoxedAnswer<'_, repair::Response> {
        Box::pin(self.send(to, fence, PeerRequest::Repair(request), timeout))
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
