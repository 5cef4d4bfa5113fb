//! [`Peers`], the gRPC client by which a node calls the other nodes.
//!
//! Reads and writes of replicas share one *replication stream* to each node. Large copies and the
//! reads of repair are calls of their own, on a second connection for *bulk* transfers.
//!
//! A *fence* tells the receiver which ring the sender knows, and an *envelope* names the sender and
//! the intended recipient. *Progress reports* tell the sender that a large request is still
//! arriving; see `slow_messages`.

mod background;
mod channel;
mod failure;
mod handles;
mod in_flight;
mod parts;
mod pool;
mod stream;

use std::future::Future;
use std::iter::{Enumerate, RepeatN};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::replication::batch;
use dynamokv_coordinator::{
    Error as PutError, Fence, Forwarded, PutReply, ReplicaAnswer, ReplicaError, ReplicaRead,
    ReplicaTransport, ReplicaWrite, WriteOptions,
};
use dynamokv_gossip::{GossipTransport, Message, Refusal, TransportError};
use dynamokv_ring::NodeId;
use dynamokv_security::keep_alive::KeepAlive;
use dynamokv_security::{ClientSecurity, Role};
use futures_util::future::{Either, OptionFuture};
use futures_util::stream::{Iter, Stream};
use prost::Message as Protobuf;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

use self::channel::PeerChannel;
use self::failure::{cause, lost, replica_error, unreachable};
use self::handles::Handles;
use self::parts::is_large;
use self::pool::{ConnectionPool, Traffic};
use self::stream::{Outcome, PendingList};
use crate::connection::{Connector, ConnectorService};
use crate::convert::{Encoded, forwarded_result, replied_result, unreadable};
use crate::pb::{self, push_gossip_response, replica_result};
use crate::{Envelope, Error, attach_request_id, deadline};

/// Size of a request from which it may take long to arrive.
const LARGE_BYTES: usize = 32 << 10;

/// Finds the addresses of nodes; membership implements it.
pub trait AddressBook: Send + Sync + 'static {
    /// The address of a node, `host:port`.
    fn address_of(&self, node: NodeId) -> Option<String>;

    /// Returns the sender and the recipient that a call to `to` states. Without it, any node that
    /// answers at the address is taken for the expected one.
    fn envelope(&self, _to: Option<NodeId>) -> Option<Envelope> {
        None
    }

    /// Returns for how long reads and writes may use an open stream to a node without asking for
    /// its address again. By default each of them asks.
    fn cache_time(&self) -> Duration {
        Duration::ZERO
    }
}

/// Settings of the connections to other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeersConfig {
    /// Longest time to connect by TCP, so more than a round trip. With TLS, connecting may take
    /// four times as long.
    pub connect_timeout: Duration,
    /// Idle time after which a connection is probed.
    pub keep_alive_interval: Duration,
    /// Longest wait for the answer to a probe, or for any other bytes; then the connection is
    /// closed.
    pub keep_alive_timeout: Duration,
    /// Longest duration of a gossip exchange.
    pub gossip_timeout: Duration,
    /// Greatest response in bytes; the same as `peer_message_bytes_max` of the peers.
    pub message_bytes_max: usize,
    /// Greatest number of addresses with open connections; the one not used for the longest time is
    /// closed first.
    pub addresses_max: usize,
}

impl Default for PeersConfig {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_millis(500),
            keep_alive_interval: Duration::from_secs(2),
            keep_alive_timeout: Duration::from_secs(2),
            gossip_timeout: Duration::from_secs(5),
            message_bytes_max: 256 << 20,
            addresses_max: 1024,
        }
    }
}

/// Client for the other nodes. Each has one connection for requests and one for bulk transfers,
/// made at their first use and again after a failure. Cheap to clone.
///
/// Reads and writes of replicas share one stream a node: those that are ready at the same time
/// share a message, and a single one is sent at once. Requests to a slow node wait in a bounded
/// queue and fail at once when it is full. Large copies and the reads of repair would delay that
/// stream, so each is a call of its own on the connection for bulk transfers.
///
/// Each timeout is sent with the request, and also limits the wait here.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
}

struct Shared {
    book: Arc<dyn AddressBook>,
    pool: ConnectionPool,
    handles: Handles,
    gossip_timeout: Duration,
    part_bytes_max: usize,
}

/// Calls a method of `DynamoRPC` on one of the connections to a node. Returns from the enclosing
/// function if the call fails.
macro_rules! call {
    ($peers:ident.$call:ident($to:ident, $traffic:ident, $message:ident, $timeout:ident)) => {{
        let pool = &$peers.shared.pool;
        let call = |channel, message| async move { pool.client(channel).$call(message).await };
        $peers
            .request($to, Traffic::$traffic, $message, $timeout, call)
            .await?
    }};
}
use call;

impl Peers {
    /// Connects by TCP to the addresses in `book`.
    pub fn new(book: Arc<dyn AddressBook>, config: PeersConfig) -> Self {
        Self::secured(book, config, ClientSecurity::default())
    }

    /// Like [`new`](Self::new), with the certificate of this node.
    pub fn secured(
        book: Arc<dyn AddressBook>,
        config: PeersConfig,
        security: ClientSecurity,
    ) -> Self {
        // Only a server whose certificate has this role is taken for a peer.
        let security = security.requiring(Role::Node);
        Self::linked(book, config, move |endpoint, keep_alive| {
            security.watched_channel(endpoint, keep_alive)
        })
    }

    /// Like [`new`](Self::new), over connections that `connector` makes.
    pub fn over(
        book: Arc<dyn AddressBook>,
        config: PeersConfig,
        connector: impl Connector,
    ) -> Self {
        Self::linked(book, config, move |endpoint, keep_alive| {
            let connector = ConnectorService(connector.clone());
            let (endpoint, connector) = keep_alive.apply(endpoint, connector);
            endpoint.connect_with_connector_lazy(connector)
        })
    }

    fn linked(
        book: Arc<dyn AddressBook>,
        config: PeersConfig,
        connect: impl Fn(&Endpoint, KeepAlive) -> Channel + Send + Sync + 'static,
    ) -> Self {
        Self {
            shared: Arc::new(Shared {
                handles: Handles::new(book.cache_time()),
                book,
                gossip_timeout: config.gossip_timeout,
                part_bytes_max: config.part_bytes_max(),
                pool: ConnectionPool::new(config, connect),
            }),
        }
    }

    /// Sends a copy that fits into a message. A large one is a call of its own, unless many of them
    /// wait for this node already: the queue of the stream then limits what a slow node costs.
    async fn write_one(
        &self,
        to: NodeId,
        write: &ReplicaWrite,
        timeout: Duration,
    ) -> Result<(), ReplicaError> {
        let pool = &self.shared.pool;
        let room = match is_large(write) {
            true => pool.reserve(&self.address_of(to)?, write.delta.bytes().len())?,
            false => None,
        };
        let Some(_room) = room else {
            return stored(
                self.replicate(to, write.fence, write.into(), timeout)
                    .await?,
            );
        };

        let request = pb::InternalPutRequest::from(write);
        let response = call!(self.internal_put(to, Bulk, request, timeout));
        response
            .failure
            .map_or(Ok(()), |failure| Err(failure.into()))
    }

    /// Sends a call of the service `Peer`. Returns `None` if the node is of a release that does not
    /// know the operation.
    async fn run(
        &self,
        to: NodeId,
        call: pb::PeerCall,
        timeout: Duration,
    ) -> Result<Option<pb::PeerReply>, ReplicaError> {
        let send = |channel, call| async move {
            match self.shared.pool.peer_client(channel).run(call).await {
                Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
                reply => reply.map(|reply| reply.map(Some)),
            }
        };
        self.request(to, Traffic::Requests, call, timeout, send)
            .await
    }

    async fn request<M: Protobuf, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        to: NodeId,
        traffic: Traffic,
        message: M,
        timeout: Duration,
        call: impl FnOnce(PeerChannel, Request<M>) -> F,
    ) -> Result<T, ReplicaError> {
        let address = self.address_of(to)?;
        self.request_from((Some(to), &address), traffic, message, timeout, call)
            .await
    }

    fn address_of(&self, node: NodeId) -> Result<String, ReplicaError> {
        let address = self.shared.book.address_of(node);
        address.ok_or_else(|| unreachable(format!("the address of node {node} is unknown")))
    }

    /// Sends a request over the stream to `to` when called, not when first polled, so that the
    /// future stays small.
    fn replicate(
        &self,
        to: NodeId,
        fence: Fence,
        request: pb::ReplicaRequest,
        timeout: Duration,
    ) -> impl Future<Output = Outcome> + Send + use<> {
        batch::only(self.replicate_all(to, [(fence, request, timeout)].into_iter()))
    }

    /// As [`replicate`](Self::replicate), for a list. Each outcome has the index of its request.
    fn replicate_all(
        &self,
        to: NodeId,
        list: impl ExactSizeIterator<Item = (Fence, pb::ReplicaRequest, Duration)>,
    ) -> Either<PendingList, Iter<Enumerate<RepeatN<Outcome>>>> {
        let now = Instant::now();
        let queue = self.shared.handles.get(to, now, || {
            let envelope = || self.shared.book.envelope(Some(to));
            self.shared.pool.stream(&self.address_of(to)?, to, envelope)
        });
        match queue {
            Ok(queue) => Either::Left(queue.send(now, list)),
            Err(error) => {
                let failures = std::iter::repeat_n(Err(error), list.len());
                Either::Right(futures_util::stream::iter(failures.enumerate()))
            }
        }
    }

    /// Sends one message to an address, as a gRPC call of its own. `to` is `None` for a seed, whose
    /// id is not known.
    async fn request_from<M: Protobuf, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        (to, address): (Option<NodeId>, &str),
        traffic: Traffic,
        message: M,
        timeout: Duration,
        call: impl FnOnce(PeerChannel, Request<M>) -> F,
    ) -> Result<T, ReplicaError> {
        if timeout.is_zero() {
            return Err(unreachable(
                "the timeout had passed before the request was sent".to_owned(),
            ));
        }
        let channel = self.shared.pool.channel(address, traffic)?;
        let needs_progress_reports =
            traffic == Traffic::Bulk && message.encoded_len() >= LARGE_BYTES;
        let envelope = self.shared.book.envelope(to);
        let mut request = Request::new(message);
        request.set_timeout(timeout);
        attach_request_id(request.metadata_mut());
        if let Some(envelope) = envelope {
            envelope.write(request.metadata_mut());
        }

        // Progress reports arrive on a replication stream of the same connection. That for requests
        // has one already, and the one for bulk transfers opens an empty one for this call.
        let progress_reports = needs_progress_reports.then(|| {
            let client = self.shared.pool.client(channel.clone());
            Box::pin(stream::listen(client, channel.progress.clone(), envelope))
        });
        let answered = async {
            // The stream of the progress reports must be opened first, or it would wait behind the
            // message.
            tokio::select! {
                biased;
                Some(never) = OptionFuture::from(progress_reports) => never,
                answer = call(channel, request) => answer,
            }
        };

        match tokio::time::timeout(timeout, answered).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(replica_error(&status)),
            Err(_) => Err(lost(format!("timed out after {timeout:?}"))),
        }
    }
}

impl ReplicaTransport for Peers {
    fn last_progress(&self, with: NodeId) -> Option<Instant> {
        let address = self.shared.book.address_of(with)?;
        self.shared.pool.last_progress(&address)
    }

    fn write(
        &self,
        to: NodeId,
        request: ReplicaWrite,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), ReplicaError>> + Send {
        batch::only(self.write_list(to, vec![(request, timeout)]))
    }

    fn read(
        &self,
        to: NodeId,
        request: ReplicaRead,
        timeout: Duration,
    ) -> impl Future<Output = Result<ReplicaAnswer, ReplicaError>> + Send {
        batch::only(self.read_list(to, vec![(request, timeout)]))
    }

    async fn read_for_repair(
        &self,
        to: NodeId,
        request: ReplicaRead,
        timeout: Duration,
    ) -> Result<ReplicaAnswer, ReplicaError> {
        let begun = Instant::now();
        let get = |channel, message| async move {
            match self.shared.pool.client(channel).internal_get(message).await {
                Err(status) if status.code() == Code::OutOfRange => Ok(Response::new(None)),
                reply => reply.map(|reply| reply.map(Some)),
            }
        };

        let message = pb::InternalGetRequest::from(&request);
        match self
            .request(to, Traffic::Bulk, message, timeout, get)
            .await?
        {
            Some(response) => response.try_into(),
            // The copy exceeds a message, and only the stream carries parts.
            None => {
                let left = timeout.saturating_sub(begun.elapsed());
                self.read(to, request, left).await
            }
        }
    }

    fn write_all(
        &self,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (ReplicaWrite, Duration)>,
    ) -> impl Stream<Item = (usize, Result<(), ReplicaError>)> + Send {
        self.write_list(to, requests.collect())
    }

    fn read_all(
        &self,
        to: NodeId,
        requests: impl ExactSizeIterator<Item = (ReplicaRead, Duration)>,
    ) -> impl Stream<Item = (usize, Result<ReplicaAnswer, ReplicaError>)> + Send {
        self.read_list(to, requests.collect())
    }

    async fn ask_acceptor(
        &self,
        to: NodeId,
        fence: Fence,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, ReplicaError> {
        let request = Encoded::ForAcceptor(request).into();
        Encoded::answer_in(self.replicate(to, fence, request, timeout).await?)
    }

    async fn forward(
        &self,
        to: NodeId,
        request: Forwarded,
        timeout: Duration,
    ) -> Result<Result<PutReply, PutError>, ReplicaError> {
        self.forward_with(to, request, WriteOptions::default(), timeout)
            .await
    }

    async fn forward_with(
        &self,
        to: NodeId,
        mut request: Forwarded,
        write_options: WriteOptions,
        timeout: Duration,
    ) -> Result<Result<PutReply, PutError>, ReplicaError> {
        // The peer's timeout is this one's, less the time that its response needs.
        request.put.options.timeout = Some(deadline::less_response_time(timeout));
        let request = pb::ForwardPutRequest::from((request, write_options));

        // `ForwardPut` has no fields for these options, so they need a `PeerCall`. A node of an
        // earlier release does not know that, and gets the write without them.
        let needs_call = write_options.deadline_ms.is_some() || write_options.each_zone;
        let call = needs_call.then(|| pb::PeerCall {
            operation: Some(pb::peer_call::Operation::Forward(request.clone())),
            deadline_ms: write_options.deadline_ms,
            each_zone: write_options.each_zone,
        });
        let result = if let Some(call) = call
            && let Some(reply) = Box::pin(self.run(to, call, timeout)).await?
        {
            replied_result(to, reply)
        } else {
            let response = call!(self.forward_put(to, Requests, request, timeout));
            forwarded_result(to, response.outcome)
        };
        // The peer has decided on the write, so an unreadable response leaves the outcome unknown.
        result.map_err(|error| lost(error.to_string()))
    }
}

impl GossipTransport for Peers {
    async fn exchange(
        &self,
        to_address: &str,
        message: Message,
    ) -> Result<Option<Message>, TransportError> {
        self.exchange_with(None, to_address, message).await
    }

    async fn exchange_with(
        &self,
        to: Option<NodeId>,
        to_address: &str,
        message: Message,
    ) -> Result<Option<Message>, TransportError> {
        let request = pb::PushGossipRequest {
            message: Some(message.into()),
        };
        let pool = &self.shared.pool;
        let call =
            |channel, request| async move { pool.client(channel).push_gossip(request).await };
        let response = self
            .request_from(
                (to, to_address),
                Traffic::Requests,
                request,
                self.shared.gossip_timeout,
                call,
            )
            .await
            .map_err(|error| TransportError::Unreachable {
                reason: cause(error),
            })?;
        match response.outcome {
            None => Ok(None),
            Some(push_gossip_response::Outcome::Reply(reply)) => match Message::try_from(reply) {
                Ok(reply) => Ok(Some(reply)),
                Err(error) => Err(TransportError::Unreachable {
                    reason: format!("unreadable response: {error}"),
                }),
            },
            Some(push_gossip_response::Outcome::Refusal(name)) => Err(TransportError::Refused(
                Refusal::from_name(&name).unwrap_or(Refusal::BadMessage),
            )),
        }
    }
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Peers").finish_non_exhaustive()
    }
}

/// Reads the answer to a write.
fn stored(outcome: Option<replica_result::Outcome>) -> Result<(), ReplicaError> {
    match outcome {
        None => Ok(()),
        Some(replica_result::Outcome::Failure(failure)) => Err(failure.into()),
        Some(_) => Err(unreadable(Error::field(
            "outcome",
            "a copy in the answer to a write",
        ))),
    }
}
