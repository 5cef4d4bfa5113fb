//! The way of a node to the others through the simulated network.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv::coordinator::{
    Error as PutError, Fence, Forwarded, PutReply, ReplicaAnswer, ReplicaError, ReplicaRead,
    ReplicaTransport, ReplicaWrite, WriteOptions,
};
use dynamokv::gossip::{GossipTransport, Message, TransportError};
use dynamokv::handoff::{CollectStep, Entry, repair};
use dynamokv::ring::NodeId;
use dynamokv::rpc::{AddressBook, PeerRequest, PeerResponse, PeerService, WrongNode, pb};
use dynamokv::storage::crdt::is_element;
use dynamokv::{Addresses, Service, Transport};
use prost::Message as _;
use tokio::time::Instant;

use crate::courier::{self, Failure, Request};
use crate::down::Down;
use crate::history::Key;
use crate::network::Place;
use crate::size::Reply;
use crate::standstill::Standstill;
use crate::world::World;
use crate::{applications, last_writer};

/// The transport of one life of a node.
pub struct Wires {
    world: Arc<World>,
    place: usize,
    book: Addresses,
    down: Down,
    standstill: Standstill,
}

impl Wires {
    /// The way from the node at `place`, until it goes down, and while it does not stand still.
    pub fn new(
        world: Arc<World>,
        place: usize,
        book: Addresses,
        (down, standstill): (Down, Standstill),
    ) -> Self {
        Self {
            world,
            place,
            book,
            down,
            standstill,
        }
    }

    fn see(&self, entries: &[Entry]) {
        for entry in entries {
            self.world.see(&entry.key, &entry.state);
        }
    }

    async fn ask<R, F>(
        &self,
        to: NodeId,
        request: Request,
        timeout: Duration,
        serve: impl Fn(Arc<Service>) -> F + Send + Sync + 'static,
    ) -> Result<R, ReplicaError>
    where
        R: Reply + Send + 'static,
        F: Future<Output = R> + Send,
    {
        let address = self.book.address_of(to).ok_or_else(|| {
            ReplicaError::Unreachable(format!("the address of {to} is not known"))
        })?;
        let asked = self.ask_at(Some(to), &address, request, serve);
        let asked = tokio::time::timeout(timeout, asked);
        match self.standstill.hold(asked).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(failure @ (Failure::NotSent | Failure::WrongNode))) => {
                Err(ReplicaError::Unreachable(failure.to_string()))
            }
            Ok(Err(Failure::Cut)) => Err(ReplicaError::Lost("connection reset".into())),
            Ok(Err(Failure::RequestTooLarge(size) | Failure::AnswerTooLarge(size))) => {
                let status = size.status();
                let words = format!("{}: {}", status.code(), status.message());
                Err(ReplicaError::Failed(words))
            }
            Err(_) => Err(ReplicaError::Lost(format!(
                "nothing came within {timeout:?}"
            ))),
        }
    }

    async fn ask_at<R, F>(
        &self,
        to_node: Option<NodeId>,
        address: &str,
        request: Request,
        serve: impl Fn(Arc<Service>) -> F + Send + Sync + 'static,
    ) -> Result<R, Failure>
    where
        R: Reply + Send + 'static,
        F: Future<Output = R> + Send,
    {
        // What a dead process has left under way says nothing any more.
        if self.down.is_set() {
            std::future::pending::<()>().await;
        }
        let place = self.world.machine_at(address).ok_or(Failure::NotSent)?;
        let to = (place, address.to_owned());
        let from = Place::Node(self.place);
        let envelope = self.book.envelope(to_node);
        let request = Request {
            names_cluster: envelope.is_some_and(|envelope| envelope.cluster != 0),
            ..request
        };
        let reply = courier::carry(&self.world, from, to, request, move |parts| {
            let service = parts.service();
            let served = serve(Arc::clone(&service));
            async move {
                service.check_envelope(envelope.as_ref())?;
                Ok(served.await)
            }
        })
        .await;
        if self.down.is_set() {
            std::future::pending::<()>().await;
        }
        reply?.map_err(|_: WrongNode| Failure::WrongNode)
    }
}

/// The size of messages that cannot be too large: [`Peers`](dynamokv::rpc::Peers) sends copies in
/// parts, and gossip has its own limit.
const IN_PARTS: usize = 0;

/// Hands a copy to the service, each time that the request arrives.
macro_rules! serve {
    ($message:ident => $call:ident($($argument:ident),*)) => {
        move |service: Arc<Service>| {
            let $message = $message.clone();
            async move { service.$call($($argument),*).await }
        }
    };
}

impl ReplicaTransport for Wires {
    fn last_progress(&self, with: NodeId) -> Option<Instant> {
        let place = self.world.machine_at(&self.book.address_of(with)?)?;
        let call = (Place::Node(self.place), Place::Node(place));
        self.world.progress.lock().get(&call).copied()
    }

    async fn write(
        &self,
        to: NodeId,
        request: ReplicaWrite,
        timeout: Duration,
    ) -> Result<(), ReplicaError> {
        self.world.see(&request.key, &request.delta);
        let what = match request.hint_for {
            Some(target) => format!("write {} for {target}", request.key),
            None => format!("write {}", request.key),
        };
        let asked = Request::new(what, IN_PARTS).on_shared_stream(request.delta.bytes().len());
        let serve = serve!(request => internal_put(request));
        self.ask(to, asked, timeout, serve).await?
    }

    async fn read(
        &self,
        to: NodeId,
        request: ReplicaRead,
        timeout: Duration,
    ) -> Result<ReplicaAnswer, ReplicaError> {
        let asked = Request::new(format!("read {}", request.key), IN_PARTS).on_shared_stream(0);
        let key = request.key.clone();
        let serve = serve!(request => internal_get(request));
        let answer = self.ask(to, asked, timeout, serve).await??;
        if let ReplicaAnswer::Copy(copy) = &answer {
            self.world.see(&key, &copy.state);
        }
        Ok(answer)
    }

    async fn read_for_repair(
        &self,
        to: NodeId,
        request: ReplicaRead,
        timeout: Duration,
    ) -> Result<ReplicaAnswer, ReplicaError> {
        self.world.count("reads for the repair of damage", 1);
        self.read(to, request, timeout).await
    }

    async fn ask_acceptor(
        &self,
        to: NodeId,
        fence: Fence,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, ReplicaError> {
        let of_round = dynamokv::register::Request::decode(request.clone());
        let asked = Request {
            // A duplicate of a forwarded write would be an attempt that its sender does not know
            // of.
            retryable: of_round.is_ok_and(|request| request.action.is_some()),
            ..Request::new("register".to_owned(), request.len()).on_shared_stream(request.len())
        };
        let serve = serve!(request => ask_acceptor(fence, request));
        self.ask(to, asked, timeout, serve).await?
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
        last_writer::note_forward(&self.world, &request.put.key);

        request.put.options.timeout = Some(timeout);
        let bytes = pb::ForwardPutRequest::from(request.clone()).encoded_len();
        let asked = Request {
            // It would be another write.
            retryable: false,
            // The checkers of other keys take the end of a call for the end of its effects.
            outlives_caller: Key::of(&request.put.key).is_some()
                || is_element(&request.put.key)
                || applications::uses(&request.put.key),
            ..Request::new(format!("forward {}", request.put.key), bytes)
        };
        let serve = serve!(request => forward_write(request, write_options));
        self.ask(to, asked, timeout, serve).await
    }
}

impl GossipTransport for Wires {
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
        let asked = Request::new(format!("gossip {}", message.kind()), IN_PARTS);
        let serve = serve!(message => push_gossip(message));
        let asked = self.ask_at(to, to_address, asked, serve);
        match self.standstill.hold(asked).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(error)) => Err(TransportError::Refused(error.refusal())),
            Err(failure) => Err(TransportError::Unreachable {
                reason: failure.to_string(),
            }),
        }
    }
}

impl Transport for Wires {
    async fn call_peer(
        &self,
        to: NodeId,
        fence: Fence,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<PeerResponse, ReplicaError> {
        if let PeerRequest::Repair(
            repair::Request::SendHints(entries)
            | repair::Request::ExchangeTrees(ExchangeRequest::Push(entries)),
        ) = &request
        {
            self.see(entries);
        }

        let asked = describe(fence, &request);
        let sent = request.clone();
        let serve = serve!(sent => answer(fence, sent));
        let response = self.ask(to, asked, timeout, serve).await??;

        match (&request, &response) {
            (PeerRequest::Repair(request), PeerResponse::Repair(repair::Response::Page(page))) => {
                self.see(&page.entries);
                if matches!(request, repair::Request::FetchHints(_)) {
                    self.world.count("hints fetched", page.entries.len() as u64);
                }
            }
            (
                _,
                PeerResponse::Repair(repair::Response::Exchange(ExchangeResponse::Difference(
                    found,
                ))),
            ) => self.see(&found.entries),
            (PeerRequest::CollectTombstones(request), PeerResponse::Agreed(agreed))
                if request.step == CollectStep::Drop =>
            {
                let gone = agreed.iter().filter(|agreed| **agreed).count();
                self.world.count("tombstones dropped", gone as u64);
            }
            _ => {}
        }
        Ok(response)
    }
}

/// Returns the name of a background call in the trace, its size, and how it travels.
fn describe(fence: Fence, request: &PeerRequest) -> Request {
    match request {
        PeerRequest::Repair(request) => describe_repair(fence, request),
        PeerRequest::CollectTombstones(request) => Request::new(
            format!("{:?} {} tombstones", request.step, request.tombstones.len()),
            pb::CollectTombstonesRequest::from((fence, request)).encoded_len(),
        ),
        PeerRequest::FetchKeys(scan) => Request::new(
            format!("list keys of partition {}", scan.partition),
            pb::FetchKeysRequest::from((fence, scan)).encoded_len(),
        ),
        PeerRequest::RestartTicket { redeem, .. } => {
            let verb = if *redeem { "redeem" } else { "leave" };
            Request {
                // Struck out once, it is not there for a second copy of the request.
                retryable: false,
                ..Request::new(format!("{verb} a ticket"), 0)
            }
        }
    }
}

fn describe_repair(fence: Fence, request: &repair::Request) -> Request {
    match request {
        repair::Request::SendHints(entries) => Request::new(
            format!("hand over {} objects", entries.len()),
            pb::SendHintsRequest::from((fence, entries.as_slice())).encoded_len(),
        ),
        repair::Request::FetchHints(request) => Request::new(
            "fetch hints".to_owned(),
            pb::FetchHintsRequest::from((fence, request)).encoded_len(),
        ),
        repair::Request::FetchRange(request) => Request::new(
            format!("fetch partition {}", request.partition),
            pb::FetchRangeRequest::from((fence, request)).encoded_len(),
        ),
        repair::Request::ExchangeTrees(question) => {
            let what = match question {
                ExchangeRequest::Overview { .. } => "compare all".to_owned(),
                ExchangeRequest::Sums(places) => format!("compare {} places", places.len()),
                ExchangeRequest::List(listing) => format!("list {} hashes", listing.items().len()),
                ExchangeRequest::Push(entries) => format!("push {} objects", entries.len()),
            };
            let bytes = pb::ExchangeTreesRequest::from((fence, question)).encoded_len();
            Request::new(what, bytes)
        }
        repair::Request::FetchItems(scan) => Request::new(
            format!("fetch items of {}", scan.key),
            pb::FetchItemsRequest::from((fence, scan)).encoded_len(),
        ),
        repair::Request::Ask(question) => {
            Request::new("catalog".to_owned(), question.len()).on_shared_stream(question.len())
        }
    }
}
