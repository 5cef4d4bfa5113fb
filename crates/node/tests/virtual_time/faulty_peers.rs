//! Delays, fails or records single calls of a node, and passes the rest on to gRPC.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv::coordinator::{
    Error, Fence, Forwarded, PutReply, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaTransport,
    ReplicaWrite, Terms,
};
use dynamokv::gossip::{GossipTransport, Message, TransportError};
use dynamokv::handoff::{CollectRequest, Entry, Page, RangeRequest};
use dynamokv::register::{Action, Request};
use dynamokv::ring::NodeId;
use dynamokv::rpc::{ItemScan, ItemStates, KeyScan, KeyStates, Peers, pb};
use dynamokv::{ExchangeTransport, HandoverTransport, ListingTransport};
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

/// The part of a request to an owner that has a list of accepts, or a forwarded command.
#[derive(prost::Message)]
struct Question {
    #[prost(message, required, tag = "14")]
    accepts: Accepts,
    #[prost(bytes = "bytes", optional, tag = "7")]
    submit: Option<Bytes>,
}

#[derive(prost::Message)]
struct Accepts {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<dynamokv_register::Proposal>,
}

/// The tag with which a subscription begins.
const SUBSCRIBE: &[u8] = b"\x4a";

/// The tags with which the questions of anti-entropy begin.
const COMPARE: [&[u8]; 2] = [b"\xf2\x01", b"\xfa\x01"];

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
        self.forward_with(to, request, Terms::default(), limit)
            .await
    }

    async fn forward_with(
        &self,
        to: NodeId,
        request: Forwarded,
        terms: Terms,
        limit: Duration,
    ) -> Answer<Result<PutReply, Error>> {
        *self.network.forwarded_terms.lock() = terms;
        self.pass_link(to, limit).await?;
        self.travel(to, limit).await?;
        self.reach(to)?
            .forward_with(to, request, terms, limit)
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
        let is_survey = matches!(action, Some(Action::Survey(_)));
        let surveys_fail = self.network.failing_surveys.lock().contains(&self.sender);
        fail_if(is_survey && surveys_fail, "not now")?;

        let question = Question::decode(request.clone()).unwrap();
        if question.submit.is_some() && self.network.has_long_queues.load(Relaxed) {
            sleep(limit).await;
            return Err(ReplicaError::Lost("timed out".to_owned()));
        }

        let listed = question.accepts.entries;
        let accepts = listed.into_iter().map(Action::Accept);
        let asked = action.clone().into_iter().chain(accepts);
        self.network.actions.lock().extend(asked);

        self.travel_one_way(to).await;
        let answer = self
            .reach(to)?
            .ask_acceptor(to, fence, request, limit)
            .await;
        self.travel_one_way(to).await;
        if let Some(Action::Prepare(_)) = action {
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

impl HandoverTransport for FaultyPeers {
    async fn send_hints(
        &self,
        to: NodeId,
        fence: Fence,
        entries: &[Entry],
        limit: Duration,
    ) -> Answer<Vec<bool>> {
        self.pass_link(to, limit).await?;
        let peers = self.reach(to)?;
        fail_if(self.network.keeps_hints.load(Relaxed), "not now")?;
        self.count_if_far(to, entries.iter().map(Entry::bytes).sum());
        peers.send_hints(to, fence, entries, limit).await
    }

    async fn ask_catalog(
        &self,
        to: NodeId,
        fence: Fence,
        request: Bytes,
        limit: Duration,
    ) -> Answer<Bytes> {
        self.pass_link(to, limit).await?;
        if COMPARE.iter().any(|tag| request.starts_with(tag)) {
            self.carry_repair(to, request.len()).await;
            let answer = self
                .reach(to)?
                .ask_catalog(to, fence, request, limit)
                .await?;
            self.carry_repair(to, answer.len()).await;
            return Ok(answer);
        }

        let is_earlier = self.network.lacks_subscriptions.load(Relaxed);
        fail_if(
            is_earlier && request.starts_with(SUBSCRIBE),
            "unknown request",
        )?;
        if request.starts_with(OFFER) {
            fail_if(self.network.lacks_offers.load(Relaxed), "unknown request")?;
            self.count_if_far(to, request.len());
        }

        let answer = self.reach(to)?.ask_catalog(to, fence, request, limit).await;
        delay(&self.network.delays, to).await;
        answer
    }

    async fn fetch_range(
        &self,
        to: NodeId,
        fence: Fence,
        request: &RangeRequest,
        limit: Duration,
    ) -> Answer<Page> {
        self.pass_to_source(to, limit).await?;
        fail_if(self.network.stalls_transfers.load(Relaxed), "not now")?;
        let page = self
            .reach(to)?
            .fetch_range(to, fence, request, limit)
            .await?;
        self.count_if_far(to, page.bytes());
        Ok(page)
    }

    async fn collect_tombstones(
        &self,
        to: NodeId,
        fence: Fence,
        request: &CollectRequest,
        limit: Duration,
    ) -> Answer<Vec<bool>> {
        self.pass_link(to, limit).await?;
        self.travel(to, limit).await?;
        self.reach(to)?
            .collect_tombstones(to, fence, request, limit)
            .await
    }
}

impl ListingTransport for FaultyPeers {
    async fn fetch_keys(
        &self,
        to: NodeId,
        fence: Fence,
        scan: &KeyScan,
        limit: Duration,
    ) -> Answer<KeyStates> {
        self.pass_link(to, limit).await?;
        self.travel(to, limit).await?;
        delay(&self.network.delays, to).await;
        self.reach(to)?.fetch_keys(to, fence, scan, limit).await
    }

    async fn fetch_items(
        &self,
        to: NodeId,
        fence: Fence,
        scan: &ItemScan,
        limit: Duration,
    ) -> Answer<ItemStates> {
        self.pass_link(to, limit).await?;
        delay(&self.network.delays, to).await;
        let call = self.reach(to)?.fetch_items(to, fence, scan, limit);
        if !scan.repair {
            self.travel(to, limit).await?;
            return call.await;
        }

        let sent = pb::FetchItemsRequest::from((fence, scan));
        self.carry_repair(to, sent.encoded_len()).await;
        let answer = call.await;
        let received = pb::FetchItemsResponse::from(answer.clone());
        self.carry_repair(to, received.encoded_len()).await;
        answer
    }
}

impl ExchangeTransport for FaultyPeers {
    async fn exchange_trees(
        &self,
        to: NodeId,
        fence: Fence,
        request: &ExchangeRequest<Entry>,
        limit: Duration,
    ) -> Answer<ExchangeResponse<Entry>> {
        self.pass_to_source(to, limit).await?;
        let call = self.reach(to)?.exchange_trees(to, fence, request, limit);

        let sent = pb::ExchangeTreesRequest::from((fence, request));
        self.carry_repair(to, sent.encoded_len()).await;
        let answer = call.await;
        if let Ok(ExchangeResponse::Difference(difference)) = &answer {
            self.count_if_far(to, difference.entries.iter().map(Entry::bytes).sum());
        }
        let received = pb::ExchangeTreesResponse::from(answer.clone());
        self.carry_repair(to, received.encoded_len()).await;
        answer
    }
}
