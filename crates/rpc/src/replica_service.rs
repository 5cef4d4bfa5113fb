//! Serves the calls of other nodes, for programs that build their own store from these crates.
//!
//! The *envelope* of a call names the node for which it is meant. A node's *generation* counts its
//! starts. A *fence* tells which ring the sender knows.

use std::sync::Arc;

use dynamokv_coordinator::{
    Coordinator, Error, Fence, Forwarded, HintSink, Membership, PutReply, ReplicaAnswer,
    ReplicaError, ReplicaRead, ReplicaTransport, ReplicaWrite, WriteOptions,
};
use dynamokv_gossip::{GossipHandle, Message};
use dynamokv_handoff::repair::Repair;
use futures_util::future::BoxFuture;

use crate::{Envelope, PeerRequest, PeerResponse, PeerService, WrongNode};

/// A [`PeerService`] for a store of your own. It serves copies and forwarded writes, and also
/// [repair](Self::with_repair) and [gossip](Self::with_gossip) if it has them. Other calls fail.
pub struct ReplicaService<M, T, H> {
    coordinator: Coordinator<M, T, H>,
    gossip: Option<GossipHandle>,
    repair: Option<Arc<Repair>>,
}

impl<M: Membership, T: ReplicaTransport, H: HintSink> ReplicaService<M, T, H> {
    /// Creates the service, for [`ServerBuilder::peer`](crate::ServerBuilder::peer).
    pub fn new(coordinator: Coordinator<M, T, H>) -> Self {
        Self {
            coordinator,
            gossip: None,
            repair: None,
        }
    }

    /// Lets `gossip` answer the gossip of other nodes. Fixed members need none.
    #[must_use]
    pub fn with_gossip(self, gossip: GossipHandle) -> Self {
        let gossip = Some(gossip);
        Self { gossip, ..self }
    }

    /// Lets `repair` answer the repair of other nodes: their hints, transfers and anti-entropy.
    #[must_use]
    pub fn with_repair(self, repair: Arc<Repair>) -> Self {
        let repair = Some(repair);
        Self { repair, ..self }
    }
}

impl<M: Membership, T: ReplicaTransport, H: HintSink> PeerService for ReplicaService<M, T, H> {
    fn check_envelope(&self, envelope: Option<&Envelope>) -> Result<(), WrongNode> {
        let node = self.coordinator.replica().view().me;
        if envelope.and_then(|it| it.to).is_none_or(|to| to == node) {
            return Ok(());
        }

        let gossip = self.gossip.as_ref();
        let generation = gossip.map_or(0, |it| it.with(|gossip| gossip.local().generation));
        Err(WrongNode { node, generation })
    }

    fn overhear_gossip(&self, message: &Message) {
        if let Some(gossip) = &self.gossip {
            // The message was meant for another node, but may reveal a second cluster of this name.
            gossip.with(|gossip| gossip.overhear(message));
        }
    }

    async fn push_gossip(&self, message: Message) -> dynamokv_gossip::Result<Option<Message>> {
        let gossip = self.gossip.as_ref();
        gossip.map_or(Ok(None), |gossip| gossip.receive(message))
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

    async fn forward_write(
        &self,
        forwarded: Forwarded,
        write_options: WriteOptions,
    ) -> Result<PutReply, Error> {
        self.coordinator
            .write_forwarded(forwarded, write_options)
            .await
    }

    fn answer(
        &self,
        fence: Fence,
        request: PeerRequest,
    ) -> BoxFuture<'_, Result<PeerResponse, ReplicaError>> {
        Box::pin(async move {
            let (Some(repair), PeerRequest::Repair(request)) = (&self.repair, request) else {
                let reason = "this node does not serve the call; see `ReplicaService`";
                return Err(ReplicaError::Failed(reason.to_owned()));
            };
            Ok(PeerResponse::Repair(repair.answer(fence, request).await?))
        })
    }
}
