//! Serves the gRPC services for clients, `Store`, `Kv` and `Items`, from a [`Store`]. It only
//! translates: the store checks each request.
//!
//! The server passes what it knows of a call in the extensions: the caller (`Access`), its place in
//! the limit of requests (`Permit`), its memory in the budget (`Account`, `Charges`), and its
//! *arrival*, which refuses writes that may have waited while the process was paused.
//!
//! The *topology* tells clients which nodes store which keys. `carried` is the timeout of the gRPC
//! call, and `within` limits that of a request to it. `stop_if_cancelled` yields once, so that the
//! server can drop a write whose cancellation has arrived together with it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::cluster_id::{self, CLUSTER_HEADER};
use dynamokv_api::{
    Caller, Deleted, ErrorKind, Failure, Items, Keys, Method, Operation, Reason, Store, Values,
};
use dynamokv_security::Access;
use dynamokv_serve::Account;
use futures_util::stream::{BoxStream, Stream, StreamExt, TryStreamExt};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response, Status, Streaming};

use super::admission::Permit;
use super::budgeted::Charges;
use super::call::{stop_if_cancelled, within};
use super::late::arrival_of;
use super::pipeline::{Charged, Input, Pipeline};
use super::read_only::ReadOnly;
use super::watches::{self, concerns_watch, interruption_of, interruption_of_stream};
use super::{batch, keys, stopping_of};
use crate::{Topology, deadline, pb, status_of};

/// Metadata key that marks the response to a degraded read.
const DEGRADED_HEADER: &str = "dynamokv-degraded";

type Messages<M> = BoxStream<'static, Result<M, Status>>;

/// Implements the gRPC services `Store`, `Kv` and `Items` for a [`Store`].
/// [`ServerBuilder::store`](crate::ServerBuilder::store) serves it.
#[derive(Clone)]
pub struct KvFrontEnd {
    store: Arc<dyn Store>,
    topology: Arc<dyn Fn() -> Result<Arc<Topology>, Failure> + Send + Sync>,
    /// The caller of requests that did not pass a server.
    local: Option<Arc<dyn Caller>>,
    pub(super) timeout_max: Duration,
}

impl KvFrontEnd {
    /// Serves `store`. `topology` tells clients where to send their requests; it is called for each
    /// response, so it must be cheap.
    pub fn new(
        store: Arc<dyn Store>,
        topology: impl Fn() -> Result<Arc<Topology>, Failure> + Send + Sync + 'static,
    ) -> Self {
        Self {
            store,
            topology: Arc::new(topology),
            local: None,
            timeout_max: Method::TIMEOUT_MAX,
        }
    }

    /// Serves a store that is no cluster. Clients send all their requests to this server.
    pub fn standalone(store: impl Store) -> Self {
        let topology = Arc::new(Topology::of_proxy(0));
        Self::new(Arc::new(store), move || Ok(Arc::clone(&topology)))
    }

    /// Serves the values that `read` returns, as a [standalone](Self::standalone) store. `None`
    /// means that the key does not exist. Writes, items and listings are refused.
    ///
    /// `read` gets only requests whose caller has the role, and its future is dropped at their
    /// timeout. Its error reaches the client: the [kind](Failure::kind) as the status, with the
    /// message.
    ///
    /// To use your own state, pass a closure that clones an `Arc` for each call:
    /// `read_only(move |request| lookup(Arc::clone(&table), request))`, where `lookup` is an
    /// `async fn`.
    pub fn read_only<R, V, E>(
        read: impl Fn(dynamokv_api::Request) -> R + Send + Sync + 'static,
    ) -> Self
    where
        R: Future<Output = Result<Option<V>, E>> + Send,
        V: Into<Bytes>,
        E: Into<Failure>,
    {
        Self::standalone(ReadOnly(read))
    }

    /// Names the caller of requests that are passed in directly, without a server that identifies
    /// it. By default they are refused.
    #[must_use]
    pub fn local_caller(self, caller: Arc<dyn Caller>) -> Self {
        let local = Some(caller);
        Self { local, ..self }
    }

    /// Refuses a call whose header names another cluster.
    #[doc(hidden)]
    pub fn check_cluster(&self, header: Option<&[u8]>) -> Result<(), Failure> {
        // A program may publish a topology with an id of its own, which its clients then name.
        cluster_id::check(header, || self.store.cluster_id()).or_else(|refusal| {
            let published = (self.topology)()
                .ok()
                .and_then(|it| it.answer(None).topology);
            let id = published.ok_or(refusal)?.cluster_id;
            cluster_id::check(header, || Some(id))
        })
    }

    fn caller<M>(&self, request: &mut Request<M>) -> Result<Arc<dyn Caller>, Failure> {
        if let Some(access) = request.extensions_mut().remove::<Access>() {
            return Ok(Arc::new(access));
        }
        let unknown = "no server has identified the caller";
        let unknown = || Failure::new(ErrorKind::Denied, Reason::Denied, unknown);
        self.local.clone().ok_or_else(unknown)
    }

    /// Returns the store, within the memory budget if the call has an account there.
    fn store<M>(&self, call: &Request<M>) -> Arc<dyn Store> {
        let store = Arc::clone(&self.store);
        match call.extensions().get::<Account>() {
            Some(account) => account.meter(store),
            None => store,
        }
    }

    pub(super) fn open_pipeline<M: Input>(
        &self,
        mut request: Request<
            impl Stream<Item = Result<Charged<M>, Status>> + Send + Unpin + 'static,
        >,
    ) -> Result<Response<Messages<M::Output>>, Status> {
        let permit = request.extensions().get::<Permit>().cloned();
        let topology = Arc::clone(&self.topology);
        let version = move || topology().ok().map(|topology| topology.version());

        self.answer(self.caller(&mut request).map(|caller| {
            let store = self.store(&request);
            let stopping = stopping_of(&mut request);
            let interruption = interruption_of_stream(&request, stopping.clone());
            let arrival = arrival_of(&mut request);

            // A node may enter a cluster, and a gateway may change it, while the stream is open.
            let header = request.metadata().get(CLUSTER_HEADER).cloned();
            let front_end = self.clone();
            let input = request.into_inner().map(move |message| {
                let checked = front_end.check_cluster(header.as_ref().map(|id| id.as_bytes()));
                checked.map_err(|failure| status_of(failure.into()))?;
                message
            });
            Pipeline::new((store, caller), version, input, stopping, permit)
                .arrived(arrival)
                .interrupted_by(interruption)
                .boxed()
        }))
    }

    /// Returns the timeout of a call. It may exceed the limit of timeouts, and is shortened then.
    fn carried<M>(&self, call: &Request<M>) -> Option<Duration> {
        deadline::of_request(call).map(|carried| carried.min(self.timeout_max))
    }

    /// Runs a call that is one request, and whose plain response has the type `P`.
    async fn single<M, P, R>(&self, mut call: Request<M>) -> Result<Response<R>, Status>
    where
        M: TryInto<dynamokv_api::Request, Error: Into<Failure>>,
        P: TryFrom<dynamokv_api::Response, Error = Failure> + Into<R>,
    {
        let carried = self.carried(&call);
        let sent = async move {
            let caller = self.caller(&mut call)?;
            let store = self.store(&call);
            let arrival = arrival_of(&mut call);

            let mut request = call.into_inner().try_into().map_err(Into::into)?;
            // A write whose flags say what it does becomes a `Mutation`, which names its action.
            request.operation = request.operation.into_typed();
            within(&mut request, carried);
            arrival.admit(&request)?;

            let response = store.send(caller.as_ref(), request).await?;
            Ok((is_degraded(&response), P::try_from(response)?))
        };

        let outcome = sent.await;
        let is_degraded = matches!(outcome, Ok((true, _)));
        let mut response = self.answer(outcome.map(|(_, plain)| plain.into()))?;
        if is_degraded {
            let mark = MetadataValue::from_static("true");
            response.metadata_mut().insert(DEGRADED_HEADER, mark);
        }
        Ok(response)
    }

    /// Runs a call that is a batch.
    async fn several(
        &self,
        mut call: Request<Vec<impl Into<pb::Call>>>,
    ) -> Result<Response<Vec<pb::Reply>>, Status> {
        let replies = async {
            let caller = self.caller(&mut call)?;
            let carried = self.carried(&call);
            let store = self.store(&call);
            let arrival = arrival_of(&mut call);
            let calls = call.into_inner();
            batch::run_all(store.as_ref(), caller.as_ref(), calls, carried, &arrival).await
        };
        self.answer(replies.await)
    }

    /// Runs a batch that has a watch.
    async fn watch(&self, mut call: Request<Vec<pb::Call>>) -> Result<Vec<pb::Reply>, Failure> {
        let caller = self.caller(&mut call)?;
        let carried = self.carried(&call);
        let store = self.store(&call);
        let interruption = interruption_of(&call);
        // A watch may wait for long, so it keeps no memory of the budget.
        if let Some(charges) = call.extensions().get::<Charges>() {
            charges.release();
        }

        let Ok([watch]) = <[pb::Call; 1]>::try_from(call.into_inner()) else {
            return Err(Failure::malformed(
                "calls: a watch would hold back the others; send it alone, or use `Pipeline`",
            ));
        };
        let reply = watches::run(&*store, &*caller, watch, carried, interruption).await;
        Ok(vec![reply])
    }

    /// Returns the response or the status, with the version of the topology in its metadata.
    fn answer<T>(&self, result: Result<T, Failure>) -> Result<Response<T>, Status> {
        let mark = |metadata: &mut MetadataMap| {
            if let Ok(topology) = (self.topology)() {
                topology.attach_version(metadata);
            }
        };
        match result {
            Ok(message) => {
                let mut response = Response::new(message);
                mark(response.metadata_mut());
                Ok(response)
            }
            Err(failure) => {
                let mut status = status_of(failure.into());
                mark(status.metadata_mut());
                Err(status)
            }
        }
    }
}

fn is_degraded(response: &dynamokv_api::Response) -> bool {
    match response {
        dynamokv_api::Response::Items(items) => items.degraded,
        dynamokv_api::Response::Values(values) => values.degraded,
        _ => false,
    }
}

#[tonic::async_trait]
impl pb::store_server::Store for KvFrontEnd {
    async fn batch(&self, request: Request<pb::Calls>) -> Result<Response<pb::Replies>, Status> {
        let is_get = |call: &pb::Call| matches!(call.operation, Some(pb::call::Operation::Get(_)));
        // A cancelled read does no harm, so reads are spared the yield.
        if !request.get_ref().calls.iter().all(is_get) {
            stop_if_cancelled().await;
        }

        let mut request = request.map(|message| message.calls);
        let permit = request.extensions_mut().remove::<Permit>();
        let response = if request.get_ref().iter().any(concerns_watch) {
            // A waiting watch is no request in progress: the store limits the number of watches.
            drop(permit);
            self.answer(Box::pin(self.watch(request)).await)?
        } else {
            self.several(request).await?
        };

        let topology = (self.topology)().ok().map(|topology| topology.version());
        Ok(response.map(|replies| pb::Replies::new(replies, topology)))
    }

    type PipelineStream = Messages<pb::Replies>;

    async fn pipeline(
        &self,
        request: Request<Streaming<pb::Calls>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        self.open_pipeline(request.map(|messages| messages.map_ok(Charged::free)))
    }
}

#[tonic::async_trait]
impl pb::kv_server::Kv for KvFrontEnd {
    async fn topology(
        &self,
        request: Request<pb::TopologyRequest>,
    ) -> Result<Response<pb::TopologyResponse>, Status> {
        // A gateway answers this by itself, and so must ask a node whether it accepts the caller.
        if let Some(caller) = request.extensions().get::<Access>()
            && let Err(failure) = caller.confirmed_by(self.store.as_ref()).await
        {
            return self.answer(Err(failure));
        }
        let known = request.into_inner().known;
        self.answer((self.topology)().map(|topology| topology.answer(known)))
    }

    async fn get(
        &self,
        request: Request<pb::GetRequest>,
    ) -> Result<Response<pb::GetResponse>, Status> {
        self.single::<_, Values, _>(request).await
    }

    async fn put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutResponse>, Status> {
        stop_if_cancelled().await;
        // The context of a linearizable key names a version, which becomes the write's condition.
        let request = request.map(pb::PutRequest::on_its_context);
        self.single::<_, Values, _>(request).await
    }

    async fn delete(
        &self,
        request: Request<pb::DeleteRequest>,
    ) -> Result<Response<pb::DeleteResponse>, Status> {
        stop_if_cancelled().await;
        // As for a put.
        let request = request.map(pb::DeleteRequest::on_its_context);
        self.single::<_, Values, _>(request).await
    }

    async fn range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        self.single::<_, Items, _>(request).await
    }

    async fn batch(
        &self,
        request: Request<pb::BatchRequest>,
    ) -> Result<Response<pb::BatchResponse>, Status> {
        stop_if_cancelled().await;
        let response = self
            .several(request.map(|message| message.operations))
            .await?;
        Ok(response.map(|replies| pb::BatchResponse {
            results: replies.into_iter().map(Into::into).collect(),
        }))
    }

    type PipelineStream = BoxStream<'static, Result<pb::PipelineResponse, Status>>;

    async fn pipeline(
        &self,
        request: Request<Streaming<pb::PipelineRequest>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        self.open_pipeline(request.map(|messages| messages.map_ok(Charged::free)))
    }

    type ListKeysStream = BoxStream<'static, Result<pb::ListKeysResponse, Status>>;

    async fn list_keys(
        &self,
        mut request: Request<pb::ListKeysRequest>,
    ) -> Result<Response<Self::ListKeysStream>, Status> {
        let permit = request.extensions().get::<Permit>().cloned();
        let pages = async {
            let store = self.store(&request);
            let caller = self.caller(&mut request)?;
            let carried = self.carried(&request);
            keys::list(store, caller, (request.into_inner(), carried), permit).await
        };
        self.answer(pages.await)
    }
}

#[tonic::async_trait]
impl pb::items_server::Items for KvFrontEnd {
    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        stop_if_cancelled().await;
        self.single::<_, Deleted, _>(request).await
    }

    async fn list_partition_keys(
        &self,
        request: Request<pb::ListKeysRequest>,
    ) -> Result<Response<pb::ListKeysResponse>, Status> {
        let mut request = request.map(dynamokv_api::Request::from);
        if let Operation::ListKeys(list) = &mut request.get_mut().operation {
            list.partition_keys = true;
        }
        self.single::<_, Keys, _>(request).await
    }
}
