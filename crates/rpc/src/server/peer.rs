//! Serves the gRPC services between nodes, `DynamoRPC` and `Peer`: decodes each call, passes it to
//! a [`PeerService`], and encodes the result.
//!
//! The *envelope* of a call names its sender and the node for which it is meant. Its *fence* tells
//! which ring the sender knows.
//!
//! `stop_if_cancelled` yields once, so that the server can drop a write whose cancellation has
//! arrived together with it.

use std::future::ready;
use std::sync::Arc;

use dynamokv_antientropy::ExchangeResponse;
use dynamokv_coordinator::{Fence, Forwarded, ReplicaError, WriteOptions};
use dynamokv_gossip::{Error as GossipError, Message};
use dynamokv_handoff::{Entry, Page, repair};
use dynamokv_ring::NodeId;
use dynamokv_serve::Limit;
use futures_util::stream::{BoxStream, StreamExt};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use super::call::stop_if_cancelled;
use super::late::arrival_of;
use super::progress_reports::ProgressReports;
use super::replication::Replication;
use super::stopping_of;
use crate::convert::{forwarded_outcome, forwarded_reply, required};
use crate::pb::{self, push_gossip_response};
use crate::{
    Envelope, Error, ItemStates, KeyStates, PeerRequest, PeerResponse, PeerService, status,
};

/// What the service has answered. Its error travels in the response, not as a status.
type Answer<T> = Result<T, ReplicaError>;

/// Returns the content of a response of repair.
pub(super) fn of_repair<A: TryFrom<repair::Response, Error = ReplicaError>>(
    response: PeerResponse,
) -> Answer<A> {
    repair::Response::try_from(response)?.try_into()
}

fn flags(answer: Answer<Vec<bool>>) -> (Vec<bool>, Option<pb::ReplicaFailure>) {
    match answer {
        Ok(flags) => (flags, None),
        Err(error) => (Vec::new(), Some(error.into())),
    }
}

pub(super) struct Handler<S> {
    service: Arc<S>,
    /// Counts the requests within streams.
    admission: Limit,
}

impl<S> Handler<S> {
    pub(super) fn new(service: Arc<S>, admission: Limit) -> Self {
        Self { service, admission }
    }
}

impl<S: PeerService> Handler<S> {
    /// Decodes the message of a call, after checking that the call is for this node.
    fn read<M, T: TryFrom<M, Error = Error>>(&self, request: Request<M>) -> Result<T, Status> {
        self.check_envelope(request.metadata())?;
        let message = request.into_inner().try_into();
        message.map_err(|error| status::of_message(&error))
    }

    /// Passes a background call on to the service, as the request that `variant` makes of it.
    async fn answer<M, Q>(
        &self,
        request: Request<M>,
        variant: impl FnOnce(Q) -> PeerRequest,
    ) -> Result<Answer<PeerResponse>, Status>
    where
        (Fence, Q): TryFrom<M, Error = Error>,
    {
        let (fence, content) = self.read(request)?;
        Ok(self.service.answer(fence, variant(content)).await)
    }

    /// As [`answer`](Self::answer), for a call of repair. Returns the content of the response.
    async fn repair<M, Q, A: TryFrom<repair::Response, Error = ReplicaError>>(
        &self,
        request: Request<M>,
        variant: fn(Q) -> repair::Request,
    ) -> Result<Answer<A>, Status>
    where
        (Fence, Q): TryFrom<M, Error = Error>,
    {
        let answer = self.answer(request, |content| PeerRequest::Repair(variant(content)));
        Ok(answer.await?.and_then(of_repair))
    }

    /// Checks that a call is for this node, and that its sender may take part.
    fn check_envelope(&self, metadata: &MetadataMap) -> Result<(), Status> {
        let envelope = self.check_addressee(metadata)?;
        if envelope.is_some_and(|sender| self.service.is_outdated(&sender)) {
            let reason = "the caller runs too old a release for this cluster; upgrade it";
            return Err(Status::unavailable(reason));
        }
        Ok(())
    }

    fn check_addressee(&self, metadata: &MetadataMap) -> Result<Option<Envelope>, Status> {
        let envelope = Envelope::read(metadata)?;
        self.service.check_envelope(envelope.as_ref())?;
        Ok(envelope)
    }
}

#[tonic::async_trait]
impl<S: PeerService> pb::peer_server::Peer for Handler<S> {
    async fn run(&self, request: Request<pb::PeerCall>) -> Result<Response<pb::PeerReply>, Status> {
        stop_if_cancelled().await;
        self.check_envelope(request.metadata())?;

        let call = request.into_inner();
        let Some(pb::peer_call::Operation::Forward(write)) = call.operation else {
            return Err(Status::unimplemented("operation: unknown to this node"));
        };
        let write = <(Forwarded, WriteOptions)>::try_from(write);
        let (forwarded, mut write_options) = write.map_err(|error| status::of_message(&error))?;
        write_options.deadline_ms = call.deadline_ms;
        write_options.each_zone = call.each_zone;

        let result = self.service.forward_write(forwarded, write_options).await;
        Ok(Response::new(forwarded_reply(result)))
    }
}

#[tonic::async_trait]
impl<S: PeerService> pb::dynamo_rpc_server::DynamoRpc for Handler<S> {
    async fn internal_put(
        &self,
        request: Request<pb::InternalPutRequest>,
    ) -> Result<Response<pb::InternalPutResponse>, Status> {
        let write = self.read(request)?;
        let failure = self.service.internal_put(write).await.err().map(Into::into);
        Ok(Response::new(pb::InternalPutResponse { failure }))
    }

    async fn internal_get(
        &self,
        request: Request<pb::InternalGetRequest>,
    ) -> Result<Response<pb::InternalGetResponse>, Status> {
        let read = self.read(request)?;
        Ok(Response::new(self.service.internal_get(read).await.into()))
    }

    type ReplicateStream = BoxStream<'static, Result<pb::ReplicateResponse, Status>>;

    async fn replicate(
        &self,
        mut request: Request<Streaming<pb::ReplicateRequest>>,
    ) -> Result<Response<Self::ReplicateStream>, Status> {
        self.check_envelope(request.metadata())?;
        let stopping = stopping_of(&mut request);
        // By this, the stream refuses writes that may have waited while the process was paused.
        let arrival = arrival_of(&mut request);
        // These tell the sender that a large message of it is still arriving.
        let progress_reports = ProgressReports::of(&request);

        // The stream may have opened before gossip told the release of its sender.
        let sender = Envelope::read(request.metadata())?;
        let service = Arc::clone(&self.service);
        let is_heard = move |_: &_| ready(!sender.is_some_and(|it| service.is_outdated(&it)));
        let requests = request
            .into_inner()
            .take_while(is_heard)
            .take_until(stopping);

        let service = Arc::clone(&self.service);
        let admission = self.admission.clone();
        let replication = Replication::new(service, requests, progress_reports, admission, arrival);
        Ok(Response::new(replication.boxed()))
    }

    async fn forward_put(
        &self,
        request: Request<pb::ForwardPutRequest>,
    ) -> Result<Response<pb::ForwardPutResponse>, Status> {
        stop_if_cancelled().await;
        let (forwarded, write_options) = self.read(request)?;
        let outcome = forwarded_outcome(self.service.forward_write(forwarded, write_options).await);
        Ok(Response::new(pb::ForwardPutResponse {
            outcome: Some(outcome),
        }))
    }

    async fn send_hints(
        &self,
        request: Request<pb::SendHintsRequest>,
    ) -> Result<Response<pb::SendHintsResponse>, Status> {
        let answer = self.repair(request, repair::Request::SendHints).await?;
        let (accepted, failure) = flags(answer);
        Ok(Response::new(pb::SendHintsResponse { accepted, failure }))
    }

    async fn collect_tombstones(
        &self,
        request: Request<pb::CollectTombstonesRequest>,
    ) -> Result<Response<pb::CollectTombstonesResponse>, Status> {
        let answer = self.answer(request, PeerRequest::CollectTombstones).await?;
        let (agreed, failure) = flags(answer.and_then(TryInto::try_into));
        Ok(Response::new(pb::CollectTombstonesResponse {
            agreed,
            failure,
        }))
    }

    async fn fetch_hints(
        &self,
        request: Request<pb::FetchHintsRequest>,
    ) -> Result<Response<pb::ObjectPageResponse>, Status> {
        let page: Answer<Page> = self.repair(request, repair::Request::FetchHints).await?;
        Ok(Response::new(page.into()))
    }

    async fn fetch_range(
        &self,
        request: Request<pb::FetchRangeRequest>,
    ) -> Result<Response<pb::ObjectPageResponse>, Status> {
        let page: Answer<Page> = self.repair(request, repair::Request::FetchRange).await?;
        Ok(Response::new(page.into()))
    }

    async fn fetch_keys(
        &self,
        request: Request<pb::FetchKeysRequest>,
    ) -> Result<Response<pb::FetchKeysResponse>, Status> {
        let answer = self.answer(request, PeerRequest::FetchKeys).await?;
        Ok(Response::new(answer.and_then(KeyStates::try_from).into()))
    }

    async fn fetch_items(
        &self,
        request: Request<pb::FetchItemsRequest>,
    ) -> Result<Response<pb::FetchItemsResponse>, Status> {
        let items: Answer<ItemStates> = self.repair(request, repair::Request::FetchItems).await?;
        Ok(Response::new(items.into()))
    }

    async fn exchange_trees(
        &self,
        request: Request<pb::ExchangeTreesRequest>,
    ) -> Result<Response<pb::ExchangeTreesResponse>, Status> {
        let answer: Answer<ExchangeResponse<Entry>> =
            self.repair(request, repair::Request::ExchangeTrees).await?;
        Ok(Response::new(answer.into()))
    }

    async fn restart_ticket(
        &self,
        request: Request<pb::RestartTicketRequest>,
    ) -> Result<Response<pb::RestartTicketResponse>, Status> {
        self.check_envelope(request.metadata())?;
        let message = request.into_inner();
        let request = PeerRequest::RestartTicket {
            node: NodeId(message.node),
            ticket: message.ticket,
            redeem: message.redeem,
        };

        // This request travels without a fence.
        let answer = self.service.answer(Fence::default(), request).await;
        let done = answer.and_then(bool::try_from);
        let done = done.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(pb::RestartTicketResponse { done }))
    }

    async fn push_gossip(
        &self,
        request: Request<pb::PushGossipRequest>,
    ) -> Result<Response<pb::PushGossipResponse>, Status> {
        // Only the addressee is checked, since gossip itself refuses a release that is too old.
        let accepted_envelope = self.check_addressee(request.metadata());
        let message = request.into_inner().message;
        if let Err(refusal) = accepted_envelope {
            // Gossip for another node is refused, but may reveal a second cluster of the same name.
            let overheard = message.and_then(|message| Message::decode(&message.message).ok());
            if let Some(overheard) = overheard {
                self.service.overhear_gossip(&overheard);
            }
            return Err(refusal);
        }
        let message = required("message", message).map_err(|error| status::of_message(&error))?;
        let answer = match Message::decode(&message.message) {
            Ok(message) => self.service.push_gossip(message).await,
            // The peer understands a refusal of the gossip protocol.
            Err(error @ (GossipError::NewerFormat { .. } | GossipError::OlderFormat { .. })) => {
                Err(error)
            }
            Err(error) => {
                let malformed = Error::Malformed {
                    message: "GossipMessage",
                    reason: error.to_string(),
                };
                return Err(status::of_message(&malformed));
            }
        };
        let outcome = match answer {
            Ok(reply) => reply.map(|reply| push_gossip_response::Outcome::Reply(reply.into())),
            Err(error) => Some(push_gossip_response::Outcome::Refusal(
                error.refusal().as_str().to_owned(),
            )),
        };
        Ok(Response::new(pb::PushGossipResponse { outcome }))
    }
}
