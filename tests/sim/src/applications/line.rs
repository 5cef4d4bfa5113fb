//! The transport of the client library, through the simulated network.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::Parts;
use dynamokv::api::cluster_id::CLUSTER_HEADER;
use dynamokv::api::{self, Failure, Store, Trusted, Values};
use dynamokv::rpc::pb::kv_server::Kv;
use dynamokv::rpc::{KvFrontEnd, Topology, failure_in, pb, status_of};
use dynamokv_client::{AttemptError, Cause, Client, ClientConfig, Transport, attach_cluster_id};
use dynamokv_proto::topology_version;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::mpsc::Receiver;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use crate::dice::Dice;
use crate::network::Place;
use crate::world::World;
use crate::{courier, size};

/// How long the sender of a plain request waits.
const TIMEOUT: Duration = Duration::from_secs(4);

/// The connections of one client.
#[derive(Clone)]
pub(super) struct Line {
    world: Arc<World>,
    client: u32,
    /// The place that gets all requests, as behind a proxy.
    pinned: Option<usize>,
    has_proxy: bool,
}

impl Line {
    pub(super) fn new(world: &Arc<World>, client: u32) -> Self {
        Self {
            world: Arc::clone(world),
            client,
            pinned: None,
            has_proxy: false,
        }
    }

    /// Returns a line that hides the ring, and leads to the node at `place` alone.
    pub(super) fn pinned_to(&self, place: usize) -> Self {
        Self {
            pinned: Some(place),
            ..self.clone()
        }
    }

    /// Returns a line whose requests [pass a proxy](courier::Request::has_proxy).
    pub(super) fn with_proxy(self) -> Self {
        Self {
            has_proxy: true,
            ..self
        }
    }

    /// Connects a client over this line.
    pub(super) async fn connect(self) -> dynamokv_client::Result<Client<Self>> {
        let places = match self.pinned {
            Some(place) => vec![place],
            None => self.world.occupied(),
        };
        let seeds: Vec<String> = places.iter().map(|place| self.address(*place)).collect();
        let config = ClientConfig {
            // Calls that could not succeed would use up the retries of those that are judged.
            retry_burst: u32::MAX,
            ..ClientConfig::default()
        };
        Client::over(self, config, seeds).await
    }

    /// Sends one request to the node at `place`.
    pub(super) async fn send(
        &self,
        place: usize,
        request: api::Request,
    ) -> Result<Values, Failure> {
        let serve = move |parts: Arc<Parts>| {
            let request = request.clone();
            async move { parts.service().send::<Values>(&Trusted, request).await }
        };
        let carried = self.carry(self.address(place), TIMEOUT, false, serve).await;
        carried.map_err(|error| error.failure)?
    }

    fn address(&self, place: usize) -> String {
        self.world.host(place, |host| host.address().to_owned())
    }

    /// Makes a gRPC call.
    async fn call<M, R, F>(
        &self,
        address: &str,
        message: M,
        timeout: Duration,
        method: impl Fn(KvFrontEnd, tonic::Request<M>) -> F + Send + Sync + 'static,
    ) -> Result<Response<R>, AttemptError>
    where
        M: Clone + Send + Sync + 'static,
        R: prost::Message + 'static,
        F: Future<Output = Result<Response<R>, Status>> + Send,
    {
        let pinned = self.pinned;
        let address = pinned.map_or_else(|| address.to_owned(), |place| self.address(place));
        let mut headers = MetadataMap::new();
        attach_cluster_id(&mut headers);
        let cluster = headers.get(CLUSTER_HEADER).cloned();
        let names_cluster = cluster.is_some();

        let serve = move |parts: Arc<Parts>| {
            let front_end = match pinned {
                Some(_) => KvFrontEnd::standalone(parts.service()),
                None => parts.service().front_end(),
            };
            let mut call = tonic::Request::new(message.clone());
            call.set_timeout(timeout);

            let checked = front_end.check_cluster(cluster.as_ref().map(|id| id.as_bytes()));
            let served = method(front_end.local_caller(Arc::new(Trusted)), call);
            async move {
                checked.map_err(|failure| status_of(failure.into()))?;
                served.await
            }
        };

        let response = self.carry(address, timeout, names_cluster, serve).await?;
        response.map_err(|status| match failure_in(&status) {
            Some(failure) => AttemptError::said(failure, topology_version(status.metadata())),
            None => AttemptError::new(Cause::Lost, status.message()),
        })
    }

    async fn carry<R, F>(
        &self,
        address: String,
        timeout: Duration,
        names_cluster: bool,
        serve: impl Fn(Arc<Parts>) -> F + Send + Sync + 'static,
    ) -> Result<R, AttemptError>
    where
        R: size::Reply + Send + 'static,
        F: Future<Output = R> + Send,
    {
        let not_sent = || AttemptError::new(Cause::NotSent, "no connection");
        let place = self.world.machine_at(&address).ok_or_else(not_sent)?;
        let request = courier::Request {
            retryable: false,
            outlives_caller: true,
            has_proxy: self.has_proxy,
            names_cluster,
            ..courier::Request::new("request".to_owned(), 0)
        };

        let from = Place::Client(self.client);
        let carried = courier::carry(&self.world, from, (place, address), request, serve);
        match tokio::time::timeout(timeout, carried).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(courier::Failure::NotSent)) => Err(not_sent()),
            Ok(Err(failure)) => Err(AttemptError::new(Cause::Lost, failure.to_string())),
            Err(_) => Err(AttemptError::new(Cause::Lost, "no answer")),
        }
    }
}

impl Transport for Line {
    async fn exchange(
        &self,
        address: &str,
        calls: pb::Calls,
        timeout: Duration,
    ) -> Result<pb::Replies, AttemptError> {
        let serve =
            |kv: KvFrontEnd, call| async move { pb::store_server::Store::batch(&kv, call).await };
        Ok(self
            .call(address, calls, timeout, serve)
            .await?
            .into_inner())
    }

    /// Refuses: a client with one call at a time shares no stream.
    fn open_stream(
        &self,
        _: &str,
        _: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, AttemptError>> {
        let refusal = AttemptError::new(Cause::NotSent, "the simulated network has no streams");
        stream::iter([Err(refusal)]).boxed()
    }

    async fn topology(
        &self,
        address: &str,
        request: pb::TopologyRequest,
        timeout: Duration,
    ) -> Result<pb::TopologyResponse, AttemptError> {
        if self.pinned.is_some() {
            return Ok(Topology::of_proxy(0).answer(request.known));
        }
        let serve = |kv: KvFrontEnd, call| async move { kv.topology(call).await };
        let response = self.call(address, request, timeout, serve).await?;
        Ok(response.into_inner())
    }

    fn keep_only(&self, _: &[&str]) {}

    fn random_seed(&self) -> u64 {
        let stream = format!("line {} {:?}", self.client, self.pinned);
        Dice::new(self.world.plan().seed, &stream).number()
    }
}

/// The values of applications are small.
impl size::Reply for Values {
    fn bytes(&self) -> usize {
        0
    }
}
