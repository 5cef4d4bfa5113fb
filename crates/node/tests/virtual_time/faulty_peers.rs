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
use dynamokv::rpc::{ItemScan, ItemStates, KeyScan, KeyStates, Peers};
use dynamokv::{ExchangeTransport, HandoverTransport, ListingTransport};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::sleep;

use crate::cluster::{Network, ROUND_TRIP, site_of};

pub(crate) struct FaultyPeers {
    pub(crate) peers: Peers,
    pub(crate) sender: NodeId,
    pub(crate) network: Network,
}

type Answer<T> = Result<T, ReplicaError>;

/// The part of a request to an owner that has a list of accepts.
#[derive(prost::Message)]
struct Question {
    #[prost(message, required, tag = "14")]
    accepts: Accepts,
}

#[derive(prost::Message)]
struct Accepts {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<dynamokv_register::Proposal>,
}

/// The tag with which a subscription begins.
const SUBSCRIBE: &[u8] = b"\x4a";

impl FaultyPeers {
    async fn pass_link(&self, to: NodeId, limit: Duration) -> Answer<()> {
        if self.network.mute_links.lock().contains(&(self.sender, to)) {
            sleep(limit).await;
            return Err(ReplicaError::Lost("mute".to_owned()));
        }
        Ok(())
    }

    async fn travel(&self, to: NodeId) {
        if self.network.has_sites && site_of(self.sender) != site_of(to) {
            sleep(ROUND_TRIP).await;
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
        self.travel(to).await;
        self.reach(to)?.write(to, request, limit).await
    }

    async fn read(
        &self,
        to: NodeId,
        request: ReplicaRead,
        limit: Duration,
    ) -> Answer<ReplicaAnswer> {
        self.pass_link(to, limit).await?;
        self.travel(to).await;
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
        self.pass_link(to, limit).await?;
        self.travel(to).await;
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

        let listed = Question::decode(request.clone()).unwrap().accepts.entries;
        let accepts = listed.into_iter().map(Action::Accept);
        let asked = action.clone().into_iter().chain(accepts);
        self.network.actions.lock().extend(asked);

        let answer = self
            .reach(to)?
            .ask_acceptor(to, fence, request, limit)
            .await;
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
        let is_earlier = self.network.lacks_subscriptions.load(Relaxed);
        fail_if(
            is_earlier && request.starts_with(SUBSCRIBE),
            "unknown request",
        )?;

        let answer = self.reach(to)?.ask_catalog(to, fence, request, limit).await;
        delay(&self.network.delays, to).await;
        answer
    }

    fn carries_catalog(&self) -> bool {
        true
    }

    async fn fetch_range(
        &self,
        to: NodeId,
        fence: Fence,
        request: &RangeRequest,
        limit: Duration,
    ) -> Answer<Page> {
        self.pass_link(to, limit).await?;
        fail_if(self.network.stalls_transfers.load(Relaxed), "not now")?;
        self.reach(to)?.fetch_range(to, fence, request, limit).await
    }

    async fn collect_tombstones(
        &self,
        to: NodeId,
        fence: Fence,
        request: &CollectRequest,
        limit: Duration,
    ) -> Answer<Vec<bool>> {
        self.pass_link(to, limit).await?;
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
        delay(&self.network.delays, to).await;
        self.reach(to)?.fetch_items(to, fence, scan, limit).await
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
        self.pass_link(to, limit).await?;
        self.reach(to)?
            .exchange_trees(to, fence, request, limit)
            .await
    }
}
