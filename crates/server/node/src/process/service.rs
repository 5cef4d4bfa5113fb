//! `Service` exposes what a node answers to clients, other nodes and operators, for a program that
//! carries the calls itself, such as a simulator. It only delegates to `Services`.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv_api::{Caller, Outcomes, Request, Store};
use dynamokv_coordinator::{
    Error, Fence, Forwarded, PutReply, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaWrite,
    WriteOptions,
};
use dynamokv_gossip::Message;
use dynamokv_rpc::{Envelope, KvFrontEnd, PeerRequest, PeerResponse, PeerService, WrongNode};
use futures_util::future::BoxFuture;

use crate::services::grpc::Services;

/// The services of one node. It dereferences to the admin commands, without a check of roles.
pub struct Service {
    pub(super) services: Arc<Services>,
}

impl Deref for Service {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.services
    }
}

impl Service {
    /// Returns the gRPC service `Kv` of this node, for a server or a network of the caller.
    pub fn front_end(self: &Arc<Self>) -> KvFrontEnd {
        self.services.front_end()
    }
}

impl Store for Service {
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
    ($(fn $method:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {
        $(async fn $method(&self, $($argument: $type),*) -> $output {
            fn boxed(services: &Services, $($argument: $type),*) -> BoxFuture<'_, $output> {
                Box::pin(services.$method($($argument),*))
            }

            boxed(&self.services, $($argument),*).await
        })*
    };
}

impl PeerService for Service {
    delegate! {
        fn internal_put(write: ReplicaWrite) -> Result<(), ReplicaError>;
        fn internal_put_all(writes: Vec<ReplicaWrite>) -> Vec<Result<(), ReplicaError>>;
        fn internal_get(read: ReplicaRead) -> Result<ReplicaAnswer, ReplicaError>;
        fn ask_acceptor(fence: Fence, request: Bytes) -> Result<Bytes, ReplicaError>;
        fn forward_write(forwarded: Forwarded, write_options: WriteOptions) -> Result<PutReply, Error>;
        fn push_gossip(message: Message) -> Result<Option<Message>, dynamokv_gossip::Error>;
    }

    fn answer(
        &self,
        fence: Fence,
        request: PeerRequest,
    ) -> BoxFuture<'_, Result<PeerResponse, ReplicaError>> {
        self.services.answer(fence, request)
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
