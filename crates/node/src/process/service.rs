//! The services of a node, for a program that carries the calls itself.

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv_antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv_api::{Caller, Failure, Outcomes, Request, Store};
use dynamokv_coordinator::{
    Error, Fence, Forwarded, PutReply, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaWrite,
    Terms,
};
use dynamokv_gossip::Message;
use dynamokv_handoff::{CollectRequest, Entry, HintRequest, Page, RangeRequest};
use dynamokv_ring::NodeId;
use dynamokv_rpc::{
    AdminError, AdminService, Envelope, ItemScan, ItemStates, KeyScan, KeyStates, KvFrontEnd,
    MonitorService, PeerService, RecordService, WrongNode, pb,
};
use futures_util::future::BoxFuture;

use crate::base::transport::Transport;
use crate::services::grpc::Services;

/// The services of one node, whose transport is a `T`.
pub struct Service<T> {
    pub(crate) services: Arc<Services>,
    transport: PhantomData<fn() -> T>,
}

impl<T: Transport> Service<T> {
    pub(super) fn new(services: Arc<Services>) -> Self {
        Self {
            services,
            transport: PhantomData,
        }
    }

    /// Returns the gRPC service `Kv` of this node, for a server or a network of the caller.
    pub fn front_end(self: &Arc<Self>) -> KvFrontEnd {
        self.services.front_end()
    }
}

impl<T: Transport> Store for Service<T> {
    fn call<'a>(&'a self, caller: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        self.services.gate.call(caller, requests)
    }

    fn cluster_id(&self) -> Option<u64> {
        self.services.gate.cluster_id()
    }

    fn predecessor(&self) -> Option<u64> {
        self.services.gate.predecessor()
    }
}

/// Passes asynchronous methods on to [`Services`]. The inner function is not generic, so the body
/// of the method is compiled in this crate, and not again in each program.
macro_rules! delegate {
    ($(fn $method:ident($(&$caller:ident,)? $($argument:ident: $type:ty),*) -> $output:ty;)*) => {
        $(async fn $method(&self, $($caller: &dyn Caller,)? $($argument: $type),*) -> $output {
            fn boxed<'a>(
                services: &'a Services,
                $($caller: &'a dyn Caller,)?
                $($argument: $type),*
            ) -> BoxFuture<'a, $output> {
                Box::pin(services.$method($($caller,)? $($argument),*))
            }

            boxed(&self.services, $($caller,)? $($argument),*).await
        })*
    };
}

impl<T: Transport> PeerService for Service<T> {
    delegate! {
        fn internal_put(write: ReplicaWrite) -> Result<(), ReplicaError>;
        fn internal_put_all(writes: Vec<ReplicaWrite>) -> Vec<Result<(), ReplicaError>>;
        fn internal_get(read: ReplicaRead) -> Result<ReplicaAnswer, ReplicaError>;
        fn ask_acceptor(fence: Fence, request: Bytes) -> Result<Bytes, ReplicaError>;
        fn ask_catalog(fence: Fence, request: Bytes) -> Result<Bytes, ReplicaError>;
        fn forward_put(forwarded: Forwarded) -> Result<PutReply, Error>;
        fn forward_write(forwarded: Forwarded, terms: Terms) -> Result<PutReply, Error>;
        fn send_hints(fence: Fence, entries: Vec<Entry>) -> Result<Vec<bool>, ReplicaError>;
        fn collect_tombstones(fence: Fence, request: CollectRequest)
            -> Result<Vec<bool>, ReplicaError>;
        fn fetch_hints(fence: Fence, request: HintRequest) -> Result<Page, ReplicaError>;
        fn fetch_range(fence: Fence, request: RangeRequest) -> Result<Page, ReplicaError>;
        fn fetch_keys(fence: Fence, scan: KeyScan) -> Result<KeyStates, ReplicaError>;
        fn fetch_items(fence: Fence, scan: ItemScan) -> Result<ItemStates, ReplicaError>;
        fn exchange_trees(fence: Fence, question: ExchangeRequest<Entry>)
            -> Result<ExchangeResponse<Entry>, ReplicaError>;
        fn restart_ticket(node: NodeId, ticket: u64, redeem: bool) -> Result<bool, ReplicaError>;
        fn push_gossip(message: Message) -> Result<Option<Message>, dynamokv_gossip::Error>;
    }

    fn check_envelope(&self, envelope: Option<&Envelope>) -> Result<(), WrongNode> {
        self.services.check_envelope(envelope)
    }

    fn is_outdated(&self, sender: &Envelope) -> bool {
        self.services.is_outdated(sender)
    }

    fn overhear_gossip(&self, message: &Message) {
        self.services.overhear_gossip(message)
    }

    fn internal_get_now(&self, read: &ReplicaRead) -> Option<Result<ReplicaAnswer, ReplicaError>> {
        self.services.internal_get_now(read)
    }
}

impl<T: Transport> AdminService for Service<T> {
    delegate! {
        fn status(request: pb::StatusRequest) -> Result<pb::StatusResponse, AdminError>;
        fn members(request: pb::MembersRequest) -> Result<pb::MembersResponse, AdminError>;
        fn ring(request: pb::RingRequest) -> Result<pb::RingResponse, AdminError>;
        fn hints(request: pb::HintsRequest) -> Result<pb::HintsResponse, AdminError>;
        fn exchanges(request: pb::ExchangesRequest) -> Result<pb::ExchangesResponse, AdminError>;
        fn read_local(request: pb::ReadLocalRequest) -> Result<pb::ReadLocalResponse, AdminError>;
        fn leave(request: pb::LeaveRequest) -> Result<pb::LeaveResponse, AdminError>;
        fn snapshot(request: pb::SnapshotRequest) -> Result<pb::SnapshotResponse, AdminError>;
        fn remove(request: pb::RemoveRequest) -> Result<pb::RemoveResponse, AdminError>;
        fn set_place(request: pb::SetPlaceRequest) -> Result<pb::SetPlaceResponse, AdminError>;
        fn preview_change(request: pb::PreviewChangeRequest)
            -> Result<pb::PreviewChangeResponse, AdminError>;
        fn transfers(request: pb::TransfersRequest) -> Result<pb::TransfersResponse, AdminError>;
        fn settings(request: pb::SettingsRequest) -> Result<pb::SettingsResponse, AdminError>;
        fn change_settings(request: pb::ChangeSettingsRequest)
            -> Result<pb::SettingsResponse, AdminError>;
        fn keyspace_size(request: pb::KeyspaceSizeRequest)
            -> Result<pb::KeyspaceSizeResponse, AdminError>;
        fn count_keyspaces(request: pb::CountKeyspacesRequest)
            -> Result<pb::CountKeyspacesResponse, AdminError>;
        fn control(call: pb::ControlCall) -> Result<pb::ControlReply, AdminError>;
        fn create_token(request: pb::CreateTokenRequest)
            -> Result<pb::CreateTokenResponse, AdminError>;
        fn tokens(request: pb::TokensRequest) -> Result<pb::TokensResponse, AdminError>;
        fn revoke_token(request: pb::RevokeTokenRequest)
            -> Result<pb::RevokeTokenResponse, AdminError>;
    }
}

impl<T: Transport> RecordService for Service<T> {
    delegate! {
        fn read_records(&caller, request: pb::ReadRecordsRequest)
            -> Result<pb::ReadRecordsResponse, Failure>;
        fn write_records(&caller, request: pb::WriteRecordsRequest)
            -> Result<pb::WriteRecordsResponse, Failure>;
        fn finish_backup(&caller, request: pb::FinishBackupRequest)
            -> Result<pb::FinishBackupResponse, Failure>;
        fn read_tokens(request: pb::ReadTokensRequest)
            -> Result<pb::ReadTokensResponse, AdminError>;
        fn restore_tokens(request: pb::RestoreTokensRequest)
            -> Result<pb::RestoreTokensResponse, AdminError>;
        fn raise_versions(request: pb::RaiseVersionsRequest)
            -> Result<pb::RaiseVersionsResponse, AdminError>;
        fn checkpoint(request: pb::CheckpointRequest) -> Result<pb::CheckpointResponse, AdminError>;
        fn restore_batch(&caller, request: pb::RestoreBatchRequest)
            -> Result<pb::RestoreBatchResponse, Failure>;
        fn read_cluster_state() -> pb::ClusterState;
    }
}

impl<T: Transport> MonitorService for Service<T> {
    delegate! {
        fn read_copy(request: pb::ReadCopyRequest) -> Result<pb::ReadCopyResponse, AdminError>;
    }

    fn read_activity(&self, request: pb::ReadActivityRequest) -> pb::ReadActivityResponse {
        self.services.read_activity(request)
    }

    fn read_usage(&self) -> pb::ReadUsageResponse {
        self.services.read_usage()
    }

    fn order_ended(&self, by: &str, text: String) {
        self.services.order_ended(by, text)
    }
}
