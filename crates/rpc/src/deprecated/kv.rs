//! The trait with a method for each operation, and its adapter to [`Store`].

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{Caller, Failure, Outcomes, Store, concurrently};
use dynamokv_coordinator::{Error, GetReply, GetRequest, PutReply, PutRequest};
use dynamokv_objects::{Call, Reply, WriteKind, parse};
use dynamokv_proto::{KeyValue, KeyValueStore, Proxy, key_value_by_store};
use dynamokv_security::Access;
use tonic::{Request, Response, Status, Streaming};

use super::condition::version_in;
use crate::pb::kv_server::Kv;
use crate::{
    Condition, ItemPage, ItemsRequest, KeyPage, KeysRequest, KvFrontEnd, ServerBuilder,
    ServerConfig, Topology, pb,
};

/// Reads and writes for clients.
#[deprecated(note = "use `dynamokv_api::Store`")]
pub trait KvService: Send + Sync + 'static {
    /// Reads a key.
    fn get(&self, request: GetRequest) -> impl Future<Output = Result<GetReply, Error>> + Send;

    /// Writes or deletes a key.
    fn put(&self, request: PutRequest) -> impl Future<Output = Result<PutReply, Error>> + Send;

    /// Writes or deletes a key if the condition holds. By default no keyspace is linearizable.
    fn put_if(
        &self,
        request: PutRequest,
        condition: Condition,
    ) -> impl Future<Output = Result<PutReply, Error>> + Send {
        async move {
            match condition.if_version {
                Some(_) => Err(Error::NotLinearizable),
                None => self.put(request).await,
            }
        }
    }

    /// Returns a page of the keys of a keyspace, without deleted ones.
    fn list_keys(
        &self,
        request: KeysRequest,
    ) -> impl Future<Output = Result<KeyPage, Error>> + Send;

    /// Returns a page of the items of a partition key, without deleted ones.
    fn range(
        &self,
        _request: ItemsRequest,
    ) -> impl Future<Output = Result<ItemPage, Error>> + Send {
        ready(Err(Error::ItemsOff))
    }

    /// Returns the current topology; `None` while this node is not a member. Called for every
    /// request, so it must be cheap.
    fn topology(&self) -> Option<Arc<Topology>>;
}

struct ServiceStore<S> {
    service: Arc<S>,
    value_bytes_max: usize,
}

impl<S: KvService> Store for ServiceStore<S> {
    fn call<'a>(
        &'a self,
        caller: &'a dyn Caller,
        requests: Vec<dynamokv_api::Request>,
    ) -> Outcomes<'a> {
        concurrently(requests, |request| async move {
            caller.authorize(&request)?;
            let (call, responder) = parse(request, self.value_bytes_max)?;
            let reply = run(self.service.as_ref(), call).await?;

            let version = version_in(&reply);
            let mut response = responder.respond(reply);
            if let dynamokv_api::Response::Values(values) = &mut response {
                values.version = version;
            }
            Ok(response)
        })
    }

    fn takes_mutations(&self) -> bool {
        true
    }
}

async fn run(service: &impl KvService, call: Call) -> Result<Reply, Error> {
    match call {
        Call::Get(get) => service.get(get).await.map(Reply::Get),
        Call::Write(write) if write.kind == WriteKind::Plain => {
            let condition = Condition {
                if_version: write.if_version,
                repeated: write.repeated,
            };
            let written = service.put_if(write.request, condition).await;
            written.map(Reply::Put)
        }
        Call::Write(write) => Err(Error::Malformed {
            field: write.kind.field(),
            rule: "not supported here; leave it out",
        }),
        Call::Program(_) => Err(Error::Malformed {
            field: "program",
            rule: "not supported here",
        }),
        Call::Range(mut range) => {
            // The page of a service cannot say that it is degraded.
            range.options.mode = dynamokv_api::QuorumMode::Strict;
            service.range(range).await.map(Reply::Range)
        }
        Call::List(list) if !list.partition_keys && !list.with_types => {
            let page = list.page(|scan| service.list_keys(scan)).await;
            page.map(Reply::List)
        }
        Call::List(_) | Call::DeleteRange { .. } | Call::DeleteKey(_) | Call::Crdt(_) => {
            Err(Error::ItemsOff)
        }
    }
}

/// The caller that the current task serves.
struct CurrentCaller;

impl Caller for CurrentCaller {
    fn authorize(&self, request: &dynamokv_api::Request) -> Result<(), Failure> {
        Access::current().authorize(request)
    }
}

/// Implements the gRPC service `Kv` for a [`KvService`]. It can be called without a network.
#[deprecated(note = "use `KvFrontEnd`")]
pub struct KvHandler<S> {
    service: Arc<S>,
    timeout_max: Duration,
    value_bytes_max: usize,
}

impl<S> Clone for KvHandler<S> {
    fn clone(&self) -> Self {
        let service = Arc::clone(&self.service);
        Self { service, ..*self }
    }
}

impl<S> KvHandler<S> {
    /// Calls `service` within the limits of `config`.
    #[deprecated(note = "use `KvFrontEnd::new`")]
    pub fn new(service: Arc<S>, config: &ServerConfig) -> Self {
        Self {
            service,
            value_bytes_max: config.value_bytes_max,
            timeout_max: config.timeout_max,
        }
    }
}

impl<S: KvService> KvHandler<S> {
    fn store(&self) -> ServiceStore<S> {
        ServiceStore {
            service: Arc::clone(&self.service),
            value_bytes_max: self.value_bytes_max,
        }
    }

    fn front_end(&self) -> KvFrontEnd {
        let service = Arc::clone(&self.service);
        let topology = move || service.topology().ok_or_else(|| Error::NotMember.into());
        let mut front_end = KvFrontEnd::new(Arc::new(self.store()), topology);
        front_end.timeout_max = self.timeout_max;
        front_end.local_caller(Arc::new(CurrentCaller))
    }
}

impl<S: KvService> KeyValue for KvHandler<S> {
    key_value_by_store!(|handler| &handler.store(), &CurrentCaller);
}

macro_rules! delegate {
    ($($name:ident($request:ty) -> $response:ty;)*) => {
        #[tonic::async_trait]
        impl<S: KvService> Kv for KvHandler<S> {
            type PipelineStream = <KvFrontEnd as Kv>::PipelineStream;
            type ListKeysStream = <KvFrontEnd as Kv>::ListKeysStream;

            $(async fn $name(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                self.front_end().$name(request).await
            })*
        }
    };
}

delegate! {
    topology(pb::TopologyRequest) -> pb::TopologyResponse;
    get(pb::GetRequest) -> pb::GetResponse;
    put(pb::PutRequest) -> pb::PutResponse;
    delete(pb::DeleteRequest) -> pb::DeleteResponse;
    range(pb::RangeRequest) -> pb::RangeResponse;
    batch(pb::BatchRequest) -> pb::BatchResponse;
    pipeline(Streaming<pb::PipelineRequest>) -> Self::PipelineStream;
    list_keys(pb::ListKeysRequest) -> Self::ListKeysStream;
}

impl ServerBuilder {
    /// Serves `Kv`.
    #[must_use]
    #[deprecated(note = "use `store`")]
    pub fn kv(self, service: Arc<impl KvService>) -> Self {
        let front_end = KvHandler::new(service, &self.config).front_end();
        self.store(front_end)
    }

    /// Serves `Kv` from a proxy.
    #[must_use]
    #[deprecated(note = "use `store`")]
    pub fn relay(self, store: Arc<impl Proxy>) -> Self {
        let proxy = Arc::clone(&store);
        let topology = move || Ok(Arc::new(Topology::of_proxy(proxy.cluster_id()?)));
        self.store(KvFrontEnd::new(Arc::new(KeyValueStore(store)), topology))
    }
}
