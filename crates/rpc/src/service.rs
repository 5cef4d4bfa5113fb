//! The trait by which a node answers other nodes, in domain types and not in gRPC messages.
//!
//! A *fence* tells which ring the sender of a request knows. An *envelope* names the sender and the
//! node for which the call is meant.

use std::future::{Future, ready};
use std::pin::Pin;

use bytes::Bytes;
use dynamokv_coordinator::{
    Error, Fence, Forwarded, PutReply, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaWrite,
    WriteOptions,
};
use dynamokv_gossip::Message;
use futures_util::future::BoxFuture;

use crate::{Envelope, PeerRequest, PeerResponse, WrongNode};

/// Requests of other nodes. The node that asks gets a returned error unchanged.
pub trait PeerService: Send + Sync + 'static {
    /// Checks that a call is meant for this node; called before each call, and once for a stream.
    ///
    /// # Errors
    /// [`WrongNode`]: the sender then looks up the address again.
    fn check_envelope(&self, _envelope: Option<&Envelope>) -> Result<(), WrongNode> {
        Ok(())
    }

    /// Returns whether the sender of a call runs too old a release, so that the call is refused.
    /// Gossip is not asked about, since it has a refusal of its own.
    fn is_outdated(&self, _sender: &Envelope) -> bool {
        false
    }

    /// Receives gossip that was meant for another node at this address and is refused.
    fn overhear_gossip(&self, _message: &Message) {}

    /// Merges a copy. Completes when it is as durable as the setting `durability` demands.
    fn internal_put(
        &self,
        write: ReplicaWrite,
    ) -> impl Future<Output = Result<(), ReplicaError>> + Send;

    /// Merges copies that arrived together. Returns one result for each, in order, when all are as
    /// durable as `durability` demands.
    fn internal_put_all(
        &self,
        writes: Vec<ReplicaWrite>,
    ) -> impl Future<Output = Vec<Result<(), ReplicaError>>> + Send;

    /// Returns this node's copy.
    fn internal_get(
        &self,
        read: ReplicaRead,
    ) -> impl Future<Output = Result<ReplicaAnswer, ReplicaError>> + Send;

    /// As [`internal_get`](Self::internal_get), if that need not wait; otherwise returns `None`.
    /// The reads of a message are then answered in one loop, without a future for each.
    fn internal_get_now(&self, _read: &ReplicaRead) -> Option<Result<ReplicaAnswer, ReplicaError>> {
        None
    }

    /// Begins to load the keys that one message reads. The reads wait for the returned future, so
    /// that they can still be answered together. By default they do not wait.
    fn prefetch(
        &self,
        _reads: &mut dyn Iterator<Item = &ReplicaRead>,
    ) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        None
    }

    /// Answers an encoded request of `dynamokv-register`.
    fn ask_acceptor(
        &self,
        _fence: Fence,
        _request: Bytes,
    ) -> impl Future<Output = Result<Bytes, ReplicaError>> + Send {
        let reason = "linearizable keyspaces are not supported";
        ready(Err(ReplicaError::Failed(reason.to_owned())))
    }

    /// Coordinates a client's write that another node forwarded.
    fn forward_write(
        &self,
        forwarded: Forwarded,
        write_options: WriteOptions,
    ) -> impl Future<Output = Result<PutReply, Error>> + Send;

    /// Answers a background call, with the response that its variant names.
    fn answer(
        &self,
        fence: Fence,
        request: PeerRequest,
    ) -> BoxFuture<'_, Result<PeerResponse, ReplicaError>>;

    /// Handles a gossip message and returns the next message of the exchange.
    fn push_gossip(
        &self,
        message: Message,
    ) -> impl Future<Output = Result<Option<Message>, dynamokv_gossip::Error>> + Send;
}
