//! Traits that a node implements to be served. They use domain types, not gRPC messages, except for
//! operators.

use std::future::{Future, ready};
use std::pin::Pin;

use bytes::Bytes;
use dynamokv_antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv_coordinator::{
    Error, Fence, Forwarded, PutReply, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaWrite,
    Terms,
};
use dynamokv_gossip::Message;
use dynamokv_handoff::{CollectRequest, Entry, HintRequest, Page, RangeRequest};
use dynamokv_ring::NodeId;

use crate::{Envelope, ItemScan, ItemStates, KeyScan, KeyStates, WrongNode, pb};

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

    /// Merges a copy. Completes when it is as durable as `durability` demands.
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

    /// Answers an encoded question of another node, about the catalog or anything else.
    fn ask_catalog(
        &self,
        _fence: Fence,
        _request: Bytes,
    ) -> impl Future<Output = Result<Bytes, ReplicaError>> + Send {
        ready(Err(ReplicaError::Failed(
            "this node has no catalog".to_owned(),
        )))
    }

    /// Coordinates a client's write that another node forwarded.
    fn forward_put(
        &self,
        forwarded: Forwarded,
    ) -> impl Future<Output = Result<PutReply, Error>> + Send;

    /// As [`forward_put`](Self::forward_put), with the terms of the write. Only a node that gossips
    /// the feature `write-order` is sent any.
    fn forward_write(
        &self,
        forwarded: Forwarded,
        _terms: Terms,
    ) -> impl Future<Output = Result<PutReply, Error>> + Send {
        self.forward_put(forwarded)
    }

    /// Merges hints for this node. Returns for each entry whether it is synced.
    fn send_hints(
        &self,
        fence: Fence,
        entries: Vec<Entry>,
    ) -> impl Future<Output = Result<Vec<bool>, ReplicaError>> + Send;

    /// Confirms or deletes tombstones. Returns for each whether this node has it too, or has
    /// deleted it.
    fn collect_tombstones(
        &self,
        fence: Fence,
        request: CollectRequest,
    ) -> impl Future<Output = Result<Vec<bool>, ReplicaError>> + Send;

    /// Returns a page of the hints for another node.
    fn fetch_hints(
        &self,
        fence: Fence,
        request: HintRequest,
    ) -> impl Future<Output = Result<Page, ReplicaError>> + Send;

    /// Returns a page of a partition.
    fn fetch_range(
        &self,
        fence: Fence,
        request: RangeRequest,
    ) -> impl Future<Output = Result<Page, ReplicaError>> + Send;

    /// Returns the keys that this node, an owner, has of a partition.
    fn fetch_keys(
        &self,
        fence: Fence,
        scan: KeyScan,
    ) -> impl Future<Output = Result<KeyStates, ReplicaError>> + Send;

    /// Returns the items that this node, an owner, has of a partition key.
    fn fetch_items(
        &self,
        _fence: Fence,
        _scan: ItemScan,
    ) -> impl Future<Output = Result<ItemStates, ReplicaError>> + Send {
        ready(Err(ReplicaError::Failed(
            "items are not supported".to_owned(),
        )))
    }

    /// Answers one request of anti-entropy. The answer has the type that matches the request.
    fn exchange_trees(
        &self,
        fence: Fence,
        question: ExchangeRequest<Entry>,
    ) -> impl Future<Output = Result<ExchangeResponse<Entry>, ReplicaError>> + Send;

    /// Stores `ticket` for `node` durably and replaces an earlier one. With `redeem`, deletes it
    /// durably and returns whether it existed. See
    /// [`RestartTicketRequest`](pb::RestartTicketRequest).
    fn restart_ticket(
        &self,
        _node: NodeId,
        _ticket: u64,
        _redeem: bool,
    ) -> impl Future<Output = Result<bool, ReplicaError>> + Send {
        ready(Err(ReplicaError::Failed(
            "restart tickets are not supported".to_owned(),
        )))
    }

    /// Handles a gossip message and returns the next message of the exchange.
    fn push_gossip(
        &self,
        message: Message,
    ) -> impl Future<Output = Result<Option<Message>, dynamokv_gossip::Error>> + Send;
}

/// Requests of operators, in protobuf messages; [`values`](crate::values) and
/// [`local_copy`](crate::local_copy) build some of them.
pub trait AdminService: Send + Sync + 'static {
    /// Returns the state of this node.
    fn status(
        &self,
        request: pb::StatusRequest,
    ) -> impl Future<Output = Result<pb::StatusResponse, AdminError>> + Send;

    /// Returns the nodes that this one knows.
    fn members(
        &self,
        request: pb::MembersRequest,
    ) -> impl Future<Output = Result<pb::MembersResponse, AdminError>> + Send;

    /// Returns the ring, the open change, and the owners of a key.
    fn ring(
        &self,
        request: pb::RingRequest,
    ) -> impl Future<Output = Result<pb::RingResponse, AdminError>> + Send;

    /// Returns the number of hints for each node.
    fn hints(
        &self,
        request: pb::HintsRequest,
    ) -> impl Future<Output = Result<pb::HintsResponse, AdminError>> + Send;

    /// Returns how this node's copies compare with those of other owners.
    fn exchanges(
        &self,
        request: pb::ExchangesRequest,
    ) -> impl Future<Output = Result<pb::ExchangesResponse, AdminError>> + Send;

    /// Returns this node's copy of a key.
    fn read_local(
        &self,
        request: pb::ReadLocalRequest,
    ) -> impl Future<Output = Result<pb::ReadLocalResponse, AdminError>> + Send;

    /// Starts to remove this node from the cluster.
    fn leave(
        &self,
        request: pb::LeaveRequest,
    ) -> impl Future<Output = Result<pb::LeaveResponse, AdminError>> + Send;

    /// Writes a snapshot of the data. Completes when it is on disk.
    fn snapshot(
        &self,
        request: pb::SnapshotRequest,
    ) -> impl Future<Output = Result<pb::SnapshotResponse, AdminError>> + Send;

    /// Starts to remove another node.
    fn remove(
        &self,
        request: pb::RemoveRequest,
    ) -> impl Future<Output = Result<pb::RemoveResponse, AdminError>> + Send;

    /// Changes the weight or the zone of this node.
    fn set_place(
        &self,
        request: pb::SetPlaceRequest,
    ) -> impl Future<Output = Result<pb::SetPlaceResponse, AdminError>> + Send;

    /// Returns how much data a membership change would move.
    fn preview_change(
        &self,
        request: pb::PreviewChangeRequest,
    ) -> impl Future<Output = Result<pb::PreviewChangeResponse, AdminError>> + Send;

    /// Returns the transfers of this node.
    fn transfers(
        &self,
        request: pb::TransfersRequest,
    ) -> impl Future<Output = Result<pb::TransfersResponse, AdminError>> + Send;

    /// Returns the cluster settings that this node uses.
    fn settings(
        &self,
        _request: pb::SettingsRequest,
    ) -> impl Future<Output = Result<pb::SettingsResponse, AdminError>> + Send {
        std::future::ready(Err(AdminError::no_settings()))
    }

    /// Changes cluster settings.
    fn change_settings(
        &self,
        _request: pb::ChangeSettingsRequest,
    ) -> impl Future<Output = Result<pb::SettingsResponse, AdminError>> + Send {
        std::future::ready(Err(AdminError::no_settings()))
    }

    /// Returns how much data a keyspace has.
    fn keyspace_size(
        &self,
        _request: pb::KeyspaceSizeRequest,
    ) -> impl Future<Output = Result<pb::KeyspaceSizeResponse, AdminError>> + Send {
        let reason = "this node does not count keyspaces".to_owned();
        std::future::ready(Err(AdminError::Precondition(reason)))
    }

    /// Counts the keys of all keyspaces in a part of the ring.
    fn count_keyspaces(
        &self,
        _request: pb::CountKeyspacesRequest,
    ) -> impl Future<Output = Result<pb::CountKeyspacesResponse, AdminError>> + Send {
        let reason = "this node does not count keyspaces".to_owned();
        std::future::ready(Err(AdminError::Precondition(reason)))
    }

    /// Runs an admin command of the service `Control`.
    fn control(
        &self,
        _call: pb::ControlCall,
    ) -> impl Future<Output = Result<pb::ControlReply, AdminError>> + Send {
        let reason = "this node does not have this admin command".to_owned();
        std::future::ready(Err(AdminError::Precondition(reason)))
    }

    /// Creates a token.
    fn create_token(
        &self,
        _request: pb::CreateTokenRequest,
    ) -> impl Future<Output = Result<pb::CreateTokenResponse, AdminError>> + Send {
        std::future::ready(Err(AdminError::no_tokens()))
    }

    /// Returns the tokens of the cluster.
    fn tokens(
        &self,
        _request: pb::TokensRequest,
    ) -> impl Future<Output = Result<pb::TokensResponse, AdminError>> + Send {
        std::future::ready(Err(AdminError::no_tokens()))
    }

    /// Revokes a token.
    fn revoke_token(
        &self,
        _request: pb::RevokeTokenRequest,
    ) -> impl Future<Output = Result<pb::RevokeTokenResponse, AdminError>> + Send {
        std::future::ready(Err(AdminError::no_tokens()))
    }
}

/// Why an operator's request failed. It had no effect, unless the outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// A field is invalid; the message names it.
    #[error("{0}")]
    InvalidArgument(String),
    /// The state of the node or the cluster does not allow it.
    #[error("{0}")]
    Precondition(String),
    /// Temporarily impossible: try again later.
    #[error("{0}")]
    Unavailable(String),
    /// The node failed.
    #[error("{0}")]
    Failed(String),
    /// Too few members have confirmed the order in time. It may take effect; look before you repeat
    /// it.
    #[error("{0}")]
    Unknown(String),
}

impl AdminError {
    fn no_settings() -> Self {
        Self::Precondition("this node has no cluster settings".to_owned())
    }

    fn no_tokens() -> Self {
        Self::Precondition("this node has no tokens".to_owned())
    }
}
