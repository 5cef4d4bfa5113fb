//! Answers the peers of a node that consists of a coordinator, its replica, and gossip.

use std::sync::Arc;

use bytes::Bytes;
use dynamokv_antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv_coordinator::repair::Repair;
use dynamokv_coordinator::{
    Coordinator, Error, Fence, Forwarded, HintSink, Membership, PutReply, Refusal, ReplicaAnswer,
    ReplicaError, ReplicaRead, ReplicaTransport, ReplicaWrite, Terms, View,
};
use dynamokv_gossip::{GossipHandle, Message};
use dynamokv_handoff::{CollectRequest, Entry, HintRequest, Page, RangeRequest};
use dynamokv_ring::WriteRings;

use crate::{Envelope, ItemScan, ItemStates, KeyScan, KeyStates, PeerService, WrongNode};

/// Limits of one page, whatever the request asks for.
const PAGE_ITEMS_MAX: usize = 4_096;
const PAGE_BYTES_MAX: usize = 4 << 20;

/// A [`PeerService`] for a store of your own. It serves copies, forwarded writes, delivered hints,
/// pages of partitions, and gossip; [with repair](Self::with_repair), also anti-entropy. All other
/// calls fail.
///
/// Membership changes must wait for every member, as they do unless a change is
/// [chosen](dynamokv_gossip::Gossip::set_chosen).
pub struct ReplicaService<M, T, H> {
    coordinator: Coordinator<M, T, H>,
    gossip: GossipHandle,
    repair: Option<Arc<Repair>>,
}

impl<M: Membership, T: ReplicaTransport, H: HintSink> ReplicaService<M, T, H> {
    /// Creates the service, for [`ServerBuilder::peer`](crate::ServerBuilder::peer).
    pub fn new(coordinator: Coordinator<M, T, H>, gossip: GossipHandle) -> Self {
        Self {
            coordinator,
            gossip,
            repair: None,
        }
    }

    /// Lets `repair` answer the repair of other nodes: their hints, transfers and anti-entropy.
    #[must_use]
    pub fn with_repair(self, repair: Arc<Repair>) -> Self {
        let repair = Some(repair);
        Self { repair, ..self }
    }

    fn repair(&self) -> Result<&Repair, ReplicaError> {
        let repair = self.repair.as_deref();
        repair.ok_or_else(|| unsupported("anti-entropy"))
    }

    /// Returns this node's view, if that of the sender is recent enough.
    fn admit(&self, fence: &Fence) -> Result<Arc<View>, Refusal> {
        let view = self.coordinator.replica().view();
        view.fence.admit(fence, view.required)?;
        Ok(view)
    }
}

impl<M: Membership, T: ReplicaTransport, H: HintSink> PeerService for ReplicaService<M, T, H> {
    fn check_envelope(&self, envelope: Option<&Envelope>) -> Result<(), WrongNode> {
        let addressee = envelope.and_then(|envelope| envelope.to);
        self.gossip.with(|gossip| match addressee {
            Some(addressee) if addressee != gossip.id() => Err(WrongNode {
                node: gossip.id(),
                generation: gossip.local().generation,
            }),
            _ => Ok(()),
        })
    }

    fn overhear_gossip(&self, message: &Message) {
        self.gossip.with(|gossip| gossip.overhear(message));
    }

    async fn push_gossip(&self, message: Message) -> dynamokv_gossip::Result<Option<Message>> {
        self.gossip.receive(message)
    }

    async fn internal_put(&self, write: ReplicaWrite) -> Result<(), ReplicaError> {
        self.coordinator.replica().write(write).await
    }

    async fn internal_put_all(&self, writes: Vec<ReplicaWrite>) -> Vec<Result<(), ReplicaError>> {
        self.coordinator.replica().write_all(writes).await
    }

    async fn internal_get(&self, read: ReplicaRead) -> Result<ReplicaAnswer, ReplicaError> {
        self.coordinator.replica().read(&read)
    }

    async fn forward_put(&self, forwarded: Forwarded) -> Result<PutReply, Error> {
        self.coordinator.put_forwarded(forwarded).await
    }

    async fn forward_write(&self, forwarded: Forwarded, terms: Terms) -> Result<PutReply, Error> {
        self.coordinator.write_forwarded(forwarded, terms).await
    }

    /// Accepts the entries that this node owns in the current or the next ring.
    async fn send_hints(
        &self,
        fence: Fence,
        entries: Vec<Entry>,
    ) -> Result<Vec<bool>, ReplicaError> {
        if let Some(repair) = &self.repair {
            return repair.send_hints(fence, &entries).await;
        }

        let view = self.admit(&fence)?;
        let is_owned = |entry: &Entry| view.stores(view.me, entry.key.token());

        let store = self.coordinator.replica().store();
        let owned = entries.iter().filter(|entry| is_owned(entry));
        let newest = store.join_all(owned.map(|entry| (&entry.key, &entry.state)))?;
        if let Some(newest) = newest {
            store.wait_fsync(newest).await?;
        }
        Ok(entries.iter().map(is_owned).collect())
    }

    /// Only a current owner sends a partition, and only while writes go to both rings: the new
    /// owner gets later writes directly. Without repair, a page has one partition, with its large
    /// objects too.
    async fn fetch_range(&self, fence: Fence, request: RangeRequest) -> Result<Page, ReplicaError> {
        if let Some(repair) = &self.repair {
            return repair.fetch_range(fence, &request).await;
        }

        let view = self.admit(&fence)?;
        if view.writes != WriteRings::Both || !view.current.owns(view.me, request.partition) {
            return Err(Refusal::NotOwner.into());
        }

        let replica = self.coordinator.replica();
        replica.check_complete(&view, request.partition)?;

        let tokens = view.current.range_of(request.partition);
        let after = request.after.as_ref();
        let bytes = request.bytes_max.min(PAGE_BYTES_MAX);
        let page = replica.store().scan(tokens, after, PAGE_ITEMS_MAX, bytes)?;
        Ok(page.into())
    }

    async fn fetch_hints(&self, fence: Fence, request: HintRequest) -> Result<Page, ReplicaError> {
        let repair = self.repair.as_deref();
        let repair = repair.ok_or_else(|| unsupported("fetching hints"))?;
        repair.fetch_hints(fence, &request).await
    }

    async fn fetch_keys(&self, _: Fence, _: KeyScan) -> Result<KeyStates, ReplicaError> {
        Err(unsupported("listing keys"))
    }

    async fn collect_tombstones(
        &self,
        _: Fence,
        _: CollectRequest,
    ) -> Result<Vec<bool>, ReplicaError> {
        Err(unsupported("collecting tombstones"))
    }

    async fn exchange_trees(
        &self,
        fence: Fence,
        request: ExchangeRequest<Entry>,
    ) -> Result<ExchangeResponse<Entry>, ReplicaError> {
        self.repair()?.exchange_trees(fence, request).await
    }

    async fn fetch_items(&self, fence: Fence, scan: ItemScan) -> Result<ItemStates, ReplicaError> {
        self.repair()?.fetch_items(fence, &scan).await
    }

    async fn ask_catalog(&self, fence: Fence, question: Bytes) -> Result<Bytes, ReplicaError> {
        self.repair()?.ask(fence, question).await
    }
}

fn unsupported(call: &str) -> ReplicaError {
    ReplicaError::Failed(format!("{call} is not supported by this node"))
}
