//! Encodes all calls between the nodes of a `Store` as bytes, so that an application can connect
//! them by implementing a single method. `OverBytes` sends the calls, and `Responder` answers them.
//!
//! A request and its response are MessagePack with the names of their fields, so that a later
//! release can add some.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{
    Coordinator, Error as PutError, Fence, Forwarded, PutReply, RemoteError, ReplicaAnswer,
    ReplicaError, ReplicaRead, ReplicaTransport, ReplicaWrite, WriteOptions,
};
use dynamokv_gossip::{GossipHandle, GossipTransport, Message, Refusal, TransportError};
use dynamokv_ring::NodeId;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Routing, Store};
use crate::repair::{self, Hints, Repair};

const GOSSIP_TIMEOUT: Duration = Duration::from_secs(5);

/// Carries bytes to another node, and its response back.
pub trait ByteTransport: Send + Sync + 'static {
    /// Passes `request` to [`Responder::answer`] of the node at `address`, and returns the result.
    ///
    /// Calls are concurrent, and none may wait for another. A message may have all siblings of a
    /// key, and several megabytes beside them. The caller sets the timeout: it drops the future.
    ///
    /// # Errors
    /// Use the kind `ConnectionRefused` only if the request was not sent. Any other means that the
    /// node may have carried it out.
    fn call(&self, address: &str, request: Bytes)
    -> impl Future<Output = io::Result<Bytes>> + Send;
}

/// The [`Transport`](super::Transport) of a store over a [`ByteTransport`].
pub struct OverBytes<B> {
    gossip: GossipHandle,
    bytes: B,
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    /// The node that is meant, since another one may have its address by now. `None` for a seed.
    to: Option<NodeId>,
    call: Call,
}

/// Each is answered by a `Result<_, ReplicaError>`.
#[derive(Serialize, Deserialize)]
enum Call {
    Write(ReplicaWrite),
    Read(ReplicaRead),
    Forward(Box<Forwarded>, WriteOptions),
    Repair(Fence, repair::Request),
    Gossip(Bytes),
}

/// The next message of a gossip exchange, or the name of a refusal.
type GossipReply = Result<Option<Bytes>, String>;

type Sent<R> = Result<R, ReplicaError>;

impl<B: ByteTransport> OverBytes<B> {
    /// Sends by `bytes` to the addresses that `gossip` knows.
    pub fn new(gossip: GossipHandle, bytes: B) -> Self {
        Self { gossip, bytes }
    }

    async fn send<R: DeserializeOwned>(
        &self,
        to: NodeId,
        call: Call,
        timeout: Duration,
    ) -> Sent<R> {
        let address = self.gossip.with(|it| it.address_of(to).map(str::to_owned));
        let unknown = || ReplicaError::Unreachable(format!("the address of node {to} is unknown"));

        let envelope = Envelope { to: Some(to), call };
        self.send_to(&address.ok_or_else(unknown)?, envelope, timeout)
            .await
    }

    async fn send_to<R: DeserializeOwned>(
        &self,
        address: &str,
        envelope: Envelope,
        timeout: Duration,
    ) -> Sent<R> {
        let request = rmp_serde::to_vec_named(&envelope);
        let request = request.map_err(|error| ReplicaError::Unreachable(error.to_string()))?;

        let response = tokio::time::timeout(timeout, self.bytes.call(address, request.into()));
        // `Unreachable` promises that the node has done nothing. After `Lost` it may have.
        let response = match response.await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                return Err(ReplicaError::Unreachable(error.to_string()));
            }
            Ok(Err(error)) => return Err(ReplicaError::Lost(error.to_string())),
            Err(_) => return Err(ReplicaError::Lost(format!("timed out after {timeout:?}"))),
        };

        let unreadable = |error| ReplicaError::Lost(format!("unreadable response: {error}"));
        rmp_serde::from_slice(&response).map_err(unreadable)?
    }
}

impl<B: ByteTransport> ReplicaTransport for OverBytes<B> {
    async fn write(&self, to: NodeId, write: ReplicaWrite, timeout: Duration) -> Sent<()> {
        self.send(to, Call::Write(write), timeout).await
    }

    async fn read(&self, to: NodeId, read: ReplicaRead, timeout: Duration) -> Sent<ReplicaAnswer> {
        self.send(to, Call::Read(read), timeout).await
    }

    async fn forward(
        &self,
        to: NodeId,
        write: Forwarded,
        timeout: Duration,
    ) -> Sent<Result<PutReply, PutError>> {
        self.forward_with(to, write, WriteOptions::default(), timeout)
            .await
    }

    async fn forward_with(
        &self,
        to: NodeId,
        mut write: Forwarded,
        write_options: WriteOptions,
        timeout: Duration,
    ) -> Sent<Result<PutReply, PutError>> {
        // The owner must give up in time for its outcome to arrive.
        write.put.options.timeout = Some(timeout - timeout / 10);

        let outcome: Result<_, RemoteError> = self
            .send(to, Call::Forward(write.into(), write_options), timeout)
            .await?;
        Ok(outcome.map_err(PutError::from))
    }
}

impl<B: ByteTransport> repair::Transport for OverBytes<B> {
    fn call(
        &self,
        to: NodeId,
        fence: Fence,
        request: repair::Request,
        timeout: Duration,
    ) -> BoxFuture<'_, Sent<repair::Response>> {
        Box::pin(self.send(to, Call::Repair(fence, request), timeout))
    }
}

impl<B: ByteTransport> GossipTransport for OverBytes<B> {
    async fn exchange(
        &self,
        address: &str,
        message: Message,
    ) -> Result<Option<Message>, TransportError> {
        self.exchange_with(None, address, message).await
    }

    async fn exchange_with(
        &self,
        to: Option<NodeId>,
        address: &str,
        message: Message,
    ) -> Result<Option<Message>, TransportError> {
        let unreachable = |error: &dyn std::error::Error| TransportError::Unreachable {
            reason: error.to_string(),
        };

        let call = Call::Gossip(message.encode().into());
        let reply: Sent<GossipReply> = self
            .send_to(address, Envelope { to, call }, GOSSIP_TIMEOUT)
            .await;
        match reply.map_err(|error| unreachable(&error))? {
            Ok(next) => {
                let next = next.map(|bytes| Message::decode(&bytes));
                next.transpose().map_err(|error| unreachable(&error))
            }
            Err(name) => Err(TransportError::Refused(
                Refusal::from_name(&name).unwrap_or(Refusal::BadMessage),
            )),
        }
    }
}

/// Answers the requests that a [`ByteTransport`] brings. Cheap to clone.
pub struct Responder<B> {
    coordinator: Coordinator<Routing, OverBytes<B>, Hints>,
    repair: Arc<Repair>,
}

impl<B> Clone for Responder<B> {
    fn clone(&self) -> Self {
        Self {
            coordinator: self.coordinator.clone(),
            repair: Arc::clone(&self.repair),
        }
    }
}

impl<B: ByteTransport> Store<OverBytes<B>> {
    /// Returns what your server passes the requests of other nodes to.
    pub fn responder(&self) -> Responder<B> {
        Responder {
            coordinator: self.coordinator.clone(),
            repair: Arc::clone(self.repair()),
        }
    }
}

impl<B: ByteTransport> Responder<B> {
    /// Returns the response to a request. Any failure is in it, also that of a malformed request.
    /// Answer requests concurrently, since one may wait for another.
    pub async fn answer(&self, request: &[u8]) -> Bytes {
        let Envelope { to, call } = match rmp_serde::from_slice(request) {
            Ok(envelope) => envelope,
            Err(error) => {
                return failure(ReplicaError::Failed(format!("unreadable request: {error}")));
            }
        };

        let replica = self.coordinator.replica();
        let me = replica.view().me;
        if to.is_some_and(|to| to != me) {
            return failure(ReplicaError::Unreachable(format!(
                "node {me} has this address now"
            )));
        }

        match call {
            Call::Write(write) => encoded(replica.write(write).await),
            Call::Read(read) => encoded(replica.read(&read)),
            Call::Forward(write, write_options) => {
                let outcome = self
                    .coordinator
                    .write_forwarded(*write, write_options)
                    .await;
                encoded(Ok(outcome.map_err(|error| RemoteError::new(me, error))))
            }
            Call::Repair(fence, request) => encoded(self.repair.answer(fence, request).await),
            Call::Gossip(message) => encoded(Ok(self.gossip(&message))),
        }
    }

    fn gossip(&self, message: &[u8]) -> GossipReply {
        let gossip = &self.coordinator.transport().gossip;
        match Message::decode(message).and_then(|message| gossip.receive(message)) {
            Ok(next) => Ok(next.map(|next| next.encode().into())),
            Err(error) => Err(error.refusal().as_str().to_owned()),
        }
    }
}

fn failure(error: ReplicaError) -> Bytes {
    encoded::<()>(Err(error))
}

/// A response that cannot be encoded is empty, which its receiver takes for a lost one.
fn encoded<R: Serialize>(response: Sent<R>) -> Bytes {
    rmp_serde::to_vec_named(&response)
        .unwrap_or_default()
        .into()
}
