//! Sends the background calls of a node, such as those of repair, each by its gRPC method.
//!
//! `call!` sends one message on the connection that it names: `Bulk` for transfers, or `Requests`,
//! which the reads and writes of clients use. A *fence* tells which ring the sender knows.

use std::time::Duration;

use dynamokv_coordinator::{Fence, ReplicaError};
use dynamokv_handoff::repair::{Request, Response, Transport};
use dynamokv_ring::NodeId;
use futures_util::future::BoxFuture;

use super::pool::Traffic;
use super::{Peers, call};
use crate::convert::{Encoded, unreadable};
use crate::{Error, PeerRequest, PeerResponse, pb};

impl Peers {
    /// Returns what [`PeerService::answer`](crate::PeerService::answer) returns on the node `to`.
    ///
    /// # Errors
    /// As for [`ReplicaTransport`](dynamokv_coordinator::ReplicaTransport).
    pub async fn call_peer(
        &self,
        to: NodeId,
        fence: Fence,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<PeerResponse, ReplicaError> {
        Ok(match request {
            PeerRequest::Repair(request) => {
                PeerResponse::Repair(self.call(to, fence, request, timeout).await?)
            }
            PeerRequest::CollectTombstones(request) => {
                let message = pb::CollectTombstonesRequest::from((fence, &request));
                let response = call!(self.collect_tombstones(to, Bulk, message, timeout));
                let sent = request.tombstones.len();
                PeerResponse::Agreed(flags(response.failure, "agreed", response.agreed, sent)?)
            }
            PeerRequest::FetchKeys(scan) => {
                let message = pb::FetchKeysRequest::from((fence, &scan));
                PeerResponse::Keys(call!(self.fetch_keys(to, Bulk, message, timeout)).try_into()?)
            }
            PeerRequest::RestartTicket {
                node,
                ticket,
                redeem,
            } => {
                let node = node.0;
                let message = pb::RestartTicketRequest {
                    node,
                    ticket,
                    redeem,
                };
                PeerResponse::Done(call!(self.restart_ticket(to, Requests, message, timeout)).done)
            }
        })
    }

    async fn call_repair(
        &self,
        to: NodeId,
        fence: Fence,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, ReplicaError> {
        Ok(match request {
            Request::SendHints(entries) => {
                let message = pb::SendHintsRequest::from((fence, entries.as_slice()));
                let response = call!(self.send_hints(to, Bulk, message, timeout));
                let sent = entries.len();
                Response::Accepted(flags(
                    response.failure,
                    "accepted",
                    response.accepted,
                    sent,
                )?)
            }
            Request::FetchHints(request) => {
                let message = pb::FetchHintsRequest::from((fence, &request));
                Response::Page(call!(self.fetch_hints(to, Bulk, message, timeout)).try_into()?)
            }
            Request::FetchRange(request) => {
                let message = pb::FetchRangeRequest::from((fence, &request));
                Response::Page(call!(self.fetch_range(to, Bulk, message, timeout)).try_into()?)
            }
            Request::ExchangeTrees(request) => {
                let message = pb::ExchangeTreesRequest::from((fence, &request));
                let response = call!(self.exchange_trees(to, Bulk, message, timeout));
                Response::Exchange(response.try_into()?)
            }
            Request::FetchItems(scan) => {
                let message = pb::FetchItemsRequest::from((fence, &scan));
                Response::Items(call!(self.fetch_items(to, Bulk, message, timeout)).try_into()?)
            }
            Request::Ask(bytes) => {
                // It has no gRPC method, and travels as bytes on the replication stream.
                let outcome =
                    self.replicate(to, fence, Encoded::PeerRequest(bytes).into(), timeout);
                Response::Answer(Encoded::answer_in(outcome.await?)?)
            }
        })
    }
}

impl Transport for Peers {
    fn call(
        &self,
        to: NodeId,
        fence: Fence,
        request: Request,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Response, ReplicaError>> {
        Box::pin(self.call_repair(to, fence, request, timeout))
    }
}

/// Checks that a response has one flag for each item sent.
fn flags(
    failure: Option<pb::ReplicaFailure>,
    field: &'static str,
    flags: Vec<bool>,
    sent: usize,
) -> Result<Vec<bool>, ReplicaError> {
    match failure {
        Some(failure) => Err(failure.into()),
        None if flags.len() == sent => Ok(flags),
        None => Err(unreadable(Error::field(
            field,
            "the number of flags differs from that of the entries",
        ))),
    }
}
