//! The trait with a method for each operation, and its adapter to [`Store`].

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{Caller, Failure, Outcomes, Store, concurrently};
use dynamokv_coordinator::{Error, GetReply, GetRequest, PutReply, PutRequest};
use dynamokv_proto::{KeyValue, KeyValueStore, Proxy, key_value_by_store};
use dynamokv_security::Access;
use tonic::{Request, Response, Status, Streaming};

use crate::objects::{Call, Reply, translate};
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
        let service = self.service.as_ref();
        let run = move |call| async move {
            Ok(match call {
                Call::Get(get) => Reply::Get(service.get(get).await?),
                Call::Put(put, condition, None, _) => {
                    Reply::Put(service.put_if(put, condition).await?)
                }
                Call::Put(_, _, Some(amendment), _) => {
                    let field = amendment.field();
                    let rule = "not supported here; leave it out";
                    return Err(Error::Malformed { field, rule });
                }
                Call::Run(_) => {
                    let field = "program";
                    let rule = "not supported here";
                    return Err(Error::Malformed { field, rule });
                }
                Call::Range(mut range) => {
                    // The page of a service cannot say that it is degraded.
                    range.options.mode = dynamokv_api::QuorumMode::Strict;
                    Reply::Range(service.range(range).await?)
                }
                Call::DeleteRange(..) => return Err(Error::ItemsOff),
                Call::List(list) if list.partition_keys => return Err(Error::ItemsOff),
                Call::List(list) => Reply::List(list.page(|scan| service.list_keys(scan)).await?),
            })
        };
        concurrently(requests, |request| async move {
            caller.authorize(&request)?;
            translate(request, self.value_bytes_max, run).await
        })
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
