//! Delays, fails or records single calls of a node, and passes the rest on to gRPC.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::Transport;
use dynamokv::antientropy::ExchangeResponse;
use dynamokv::coordinator::{
    Error, Fence, Forwarded, PutReply, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaTransport,
    ReplicaWrite, WriteOptions,
};
use dynamokv::gossip::{GossipTransport, Message, TransportError};
use dynamokv::handoff::repair::{self, Transport as _};
use dynamokv::handoff::{Entry, Page};
use dynamokv::register::{Action, Request};
use dynamokv::ring::NodeId;
use dynamokv::rpc::{ItemStates, PeerRequest, PeerResponse, Peers, pb};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::sleep;

use super::cluster::{Network, ROUND_TRIP, site_of};

pub(crate) struct FaultyPeers {
    pub(crate) peers: Peers,
    pub(crate) sender: NodeId,
    pub(crate) network: Network,
}

type Answer<T> = Result<T, ReplicaError>;

/// The part of a request to an owner that has a list of proposals, or a forwarded command.
#[derive(prost::Message)]
struct Question {
    #[prost(message, required, tag = "14")]
    accepts: Proposals,
    #[prost(message, required, tag = "17")]
    prepares: Proposals,
    #[prost(bytes = "bytes", optional, tag = "7")]
    submit: Option<Bytes>,
}

#[derive(prost::Message)]
struct Proposals {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<dynamokv_register::Proposal>,
}

/// The part of a request to an owner that has a list of reads.
#[derive(prost::Message)]
struct ListOfReads {
    #[prost(message, required, tag = "13")]
    reads: Keys,
}

#[derive(prost::Message)]
struct Keys {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    keys: Vec<Bytes>,
}

/// The tag with which a subscription begins.
const SUBSCRIBE: &[u8] = b"\x4a";

/// The tags with which the questions of anti-entropy begin.
const COMPARE: [&[u8]; 2] = [b"\xf2\x01", b"\xfa\x01"];

/// The tag with which a question for the sums of elements begins.
const SUM: &[u8] = b"\x7a";

/// The tag with which an offer begins.
const OFFER: &[u8] = b"\xa2\x01";

impl FaultyPeers {
    fn count_if_far(&self, to: NodeId, bytes: usize) {
        if site_of(self.sender) != site_of(to) {
            self.network.far_bytes.fetch_add(bytes, Relaxed);
        }
    }

    async fn pass_to_source(&self, to: NodeId, limit: Duration) -> Answer<()> {
        if self.network.mute_sources.lock().contains(&to) {
            sleep(limit).await;
            return Err(ReplicaError::Lost("mute".to_owned()));
        }
        self.pass_link(to, limit).await
    }

    async fn pass_link(&self, to: NodeId, limit: Duration) -> Answer<()> {
        if self.network.mute_links.lock().contains(&(self.sender, to)) {
            sleep(limit).await;
            return Err(ReplicaError::Lost("mute".to_owned()));
        }
        Ok(())
    }

    async fn travel(&self, to: NodeId, limit: Duration) -> Answer<()> {
        if self.network.has_sites && site_of(self.sender) != site_of(to) {
            let round_trip = self.network.round_trip.lock().unwrap_or(ROUND_TRIP);
            sleep(round_trip.min(limit)).await;
            if limit < round_trip {
                return Err(ReplicaError::Lost("too far".to_owned()));
            }
        }
        Ok(())
    }

    /// Delays and counts a request or an answer of anti-entropy between sites.
    async fn carry_repair(&self, peer: NodeId, bytes: usize) {
        if self.network.has_sites && site_of(self.sender) != site_of(peer) {
            self.network.repair_bytes.fetch_add(bytes, Relaxed);
            sleep(ROUND_TRIP / 2).await;
        }
    }

    async fn travel_one_way(&self, peer: NodeId) {
        if self.network.has_sites && site_of(self.sender) != site_of(peer) {
            sleep(ROUND_TRIP / 2).await;
        }
    }

    fn is_apart_from(&self, to: NodeId) -> bool {
        let apart = self.network.apart.lock();
        apart.contains(&self.sender) != apart.contains(&to)
    }

    fn reach(&self, to: NodeId) -> Answer<&Peers> {
        if self.is_apart_from(to) || self.network.broken.load(Relaxed) {
            return Err(ReplicaError::Unreachable("broken".to_owned()));
        }
        Ok(&self.peers)
    }
}

async fn delay(delays: &Mutex<BTreeMap<NodeId, Duration>>, of: NodeId) {
    let delay = delays.lock().get(&of).copied();
    if let Some(delay) = delay {
        sleep(delay).await;
    }
}

fn fail_if(is_faulty: bool, reason: &str) -> Answer<()> {
    if is_faulty {
        return Err(ReplicaError::Failed(reason.to_owned()));
    }
    Ok(())
}

impl ReplicaTransport for FaultyPeers {
    async fn write(&self, to: NodeId, request: ReplicaWrite, limit: Duration) -> Answer<()> {
        self.pass_link(to, limit).await?;
        self.travel(to, limit).await?;
        self.reach(to)?.write(to, request, limit).await
    }

    async fn read(
        &self,
        to: NodeId,
        request: ReplicaRead,
        limit: Duration,
    ) -> Answer<ReplicaAnswer> {
        self.pass_link(to, limit).await?;
        self.travel(to, limit).await?;
        self.network.reads.fetch_add(1, Relaxed);
        delay(&self.network.read_delays, to).await;
        self.reach(to)?.read(to, request, limit).await
    }

    async fn forward(
        &self,
        to: NodeId,
        request: Forwarded,
        limit: Duration,
    ) -> Answer<Result<PutReply, Error>> {
        self.forward_with(to, request, WriteOptions::default(), limit)
            .await
    }

    async fn forward_with(
        &self,
        to: NodeId,
        request: Forwarded,
        write_options: WriteOptions,
        limit: Duration,
    ) -> Answer<Result<PutReply, Error>> {
        *self.network.forwarded_write_options.lock() = write_options;
        self.pass_link(to, limit).await?;
        self.travel(to, limit).await?;
        self.reach(to)?
            .forward_with(to, request, write_options, limit)
            .await
    }

    async fn ask_acceptor(
        &self,
        to: NodeId,
        fence: Fence,
        request: Bytes,
        limit: Duration,
    ) -> Answer<Bytes> {
        self.pass_link(to, limit).await?;
        let action = Request::decode(request.clone()).unwrap().action;
        let is_scan = matches!(action, Some(Action::Scan(_)));
        let scans_fail = self.network.failing_scans.lock().contains(&self.sender);
        fail_if(is_scan && scans_fail, "not now")?;

        let reads = ListOfReads::decode(request.clone()).unwrap().reads;
        self.network
            .listed_reads
            .fetch_add(reads.keys.len(), Relaxed);

        let question = Question::decode(request.clone()).unwrap();
        if question.submit.is_some() && self.network.has_long_queues.load(Relaxed) {
            sleep(limit).await;
            return Err(ReplicaError::Lost("timed out".to_owned()));
        }

        let has_prepares =
            matches!(action, Some(Action::Prepare(_))) || !question.prepares.entries.is_empty();
        let accepts = question.accepts.entries.into_iter().map(Action::Accept);
        let prepares = question.prepares.entries.into_iter().map(Action::Prepare);
        let asked = action.into_iter().chain(accepts).chain(prepares);
        self.network
            .prepare_calls
            .fetch_add(has_prepares.into(), Relaxed);
        self.network.actions.lock().extend(asked);

        self.travel_one_way(to).await;
        let answer = self
            .reach(to)?
            .ask_acceptor(to, fence, request, limit)
            .await;
        self.travel_one_way(to).await;
        if has_prepares {
            delay(&self.network.delays, to).await;
        }
        answer
    }
}

impl GossipTransport for FaultyPeers {
    async fn exchange(
        &self,
        to_address: &str,
        message: Message,
    ) -> Result<Option<Message>, TransportError> {
        let to = NodeId(to_address.trim_start_matches("node:").parse().unwrap());
        let passed = self.pass_link(to, Duration::from_secs(2)).await;
        if passed.is_err() || self.is_apart_from(to) {
            let reason = "not reached".to_owned();
            return Err(TransportError::Unreachable { reason });
        }
        self.peers.exchange(to_address, message).await
    }
}

impl Transport for FaultyPeers {
    async fn call_peer(
        &self,
        to: NodeId,
        fence: Fence,
        request: PeerRequest,
        limit: Duration,
    ) -> Answer<PeerResponse> {
        match request {
            PeerRequest::Repair(request) => {
                let response = self.call_repair(to, fence, request, limit);
                return response.await.map(PeerResponse::Repair);
            }
            PeerRequest::RestartTicket { .. } => fail_if(true, "no tickets")?,
            _ => {}
        }

        self.pass_link(to, limit).await?;
        self.travel(to, limit).await?;
        if matches!(request, PeerRequest::FetchKeys(_)) {
            delay(&self.network.delays, to).await;
        }
        self.reach(to)?.call_peer(to, fence, request, limit).await
    }
}

impl FaultyPeers {
    async fn call_repair(
        &self,
        to: NodeId,
        fence: Fence,
        request: repair::Request,
        limit: Duration,
    ) -> Answer<repair::Response> {
        use repair::Request::{Ask, ExchangeTrees, FetchHints, FetchItems, FetchRange, SendHints};

        let network = &self.network;
        let send = async || {
            self.reach(to)?
                .call(to, fence, request.clone(), limit)
                .await
        };
        match &request {
            FetchHints(_) => fail_if(true, "hints are only sent")?,
            FetchRange(_) | ExchangeTrees(_) => self.pass_to_source(to, limit).await?,
            _ => self.pass_link(to, limit).await?,
        }

        match &request {
            SendHints(entries) => {
                self.reach(to)?;
                fail_if(network.keeps_hints.load(Relaxed), "not now")?;
                self.count_if_far(to, entries.iter().map(Entry::bytes).sum());
                send().await
            }
            Ask(question) if COMPARE.iter().any(|tag| question.starts_with(tag)) => {
                self.carry_repair(to, question.len()).await;
                let answer = send().await?;
                self.carry_repair(to, Bytes::try_from(answer.clone())?.len())
                    .await;
                Ok(answer)
            }
            Ask(question) if question.starts_with(SUM) => {
                fail_if(network.lacks_sums.load(Relaxed), "unknown request")?;
                delay(&network.delays, to).await;
                self.travel(to, limit).await?;

                let sums = Bytes::try_from(send().await?)?;
                network.range_bytes.fetch_add(sums.len(), Relaxed);
                Ok(repair::Response::Answer(sums))
            }
            Ask(question) => {
                let is_earlier = network.lacks_subscriptions.load(Relaxed);
                fail_if(
                    is_earlier && question.starts_with(SUBSCRIBE),
                    "unknown request",
                )?;
                if question.starts_with(OFFER) {
                    fail_if(network.lacks_offers.load(Relaxed), "unknown request")?;
                    self.count_if_far(to, question.len());
                }

                self.reach(to)?;
                let answer = send().await;
                delay(&network.delays, to).await;
                answer
            }
            FetchRange(_) | FetchHints(_) => {
                fail_if(network.stalls_transfers.load(Relaxed), "not now")?;
                let page = Page::try_from(send().await?)?;
                self.count_if_far(to, page.bytes());
                Ok(repair::Response::Page(page))
            }
            FetchItems(scan) => {
                delay(&network.delays, to).await;
                self.reach(to)?;
                if !scan.repair {
                    self.travel(to, limit).await?;
                    let answer = send().await.and_then(ItemStates::try_from);
                    let received = pb::FetchItemsResponse::from(answer.clone());
                    network
                        .range_bytes
                        .fetch_add(received.encoded_len(), Relaxed);
                    return answer.map(repair::Response::Items);
                }

                let sent = pb::FetchItemsRequest::from((fence, scan));
                self.carry_repair(to, sent.encoded_len()).await;
                let answer = send().await.and_then(ItemStates::try_from);
                let received = pb::FetchItemsResponse::from(answer.clone());
                self.carry_repair(to, received.encoded_len()).await;
                answer.map(repair::Response::Items)
            }
            ExchangeTrees(question) => {
                self.reach(to)?;
                let sent = pb::ExchangeTreesRequest::from((fence, question));
                self.carry_repair(to, sent.encoded_len()).await;
                let answer = send().await.and_then(ExchangeResponse::try_from);
                if let Ok(ExchangeResponse::Difference(difference)) = &answer {
                    self.count_if_far(to, difference.entries.iter().map(Entry::bytes).sum());
                }
                let received = pb::ExchangeTreesResponse::from(answer.clone());
                self.carry_repair(to, received.encoded_len()).await;
                answer.map(repair::Response::Exchange)
            }
        }
    }
}
