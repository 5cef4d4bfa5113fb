//! A client's connection to the nodes: it calls their gRPC services through the simulated network.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::Parts;
use dynamokv::api::Trusted;
use dynamokv::rpc::pb::items_server::Items as _;
use dynamokv::rpc::pb::kv_server::Kv as _;
use dynamokv::rpc::pb::{
    self, DeleteRequest, DeleteResponse, GetRequest, GetResponse, ItemKey, ListKeysRequest,
    ListKeysResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
};
use dynamokv::rpc::{KvFrontEnd, status_of};
use prost::Message;
use tonic::{Request, Response, Status};

use crate::courier::{self, Failure};
use crate::kv::{Kv, Store, Unanswered};
use crate::network::Place;
use crate::world::World;

/// One client's way.
pub(crate) struct Phone {
    world: Arc<World>,
    client: u32,
}

impl Phone {
    /// The way of a client.
    pub(crate) fn new(world: Arc<World>, client: u32) -> Self {
        Self { world, client }
    }

    /// Returns a page of items, and whether it is degraded.
    pub(crate) async fn range(
        &self,
        place: usize,
        request: RangeRequest,
    ) -> Result<(RangeResponse, bool), Unanswered> {
        let operation = pb::call::Operation::Range(request);
        let reply = self
            .send(place, "range".to_owned(), operation.into())
            .await?;
        match reply.outcome {
            Some(pb::reply::Outcome::Range(page)) => Ok((page, reply.degraded)),
            Some(pb::reply::Outcome::Failure(failure)) => {
                Err(Unanswered::Status(status_of(failure)))
            }
            other => unreachable!("a range is answered by {other:?}"),
        }
    }

    pub(crate) async fn list_partition_keys(
        &self,
        place: usize,
        request: ListKeysRequest,
    ) -> Result<Response<ListKeysResponse>, Unanswered> {
        let what = courier::Request::new("list_partition_keys".to_owned(), request.encoded_len());
        self.call(place, what, move |kv| {
            let request = request.clone();
            async move { kv.list_partition_keys(Request::new(request)).await }
        })
        .await
    }

    async fn call<R, F>(
        &self,
        place: usize,
        request: courier::Request,
        call: impl Fn(KvFrontEnd) -> F + Send + Sync + 'static,
    ) -> Result<Response<R>, Unanswered>
    where
        R: Message + 'static,
        F: Future<Output = Result<Response<R>, Status>> + Send,
    {
        let address = self.world.host(place, |host| host.address().to_owned());
        let from = Place::Client(self.client);
        let serve = move |parts: Arc<Parts>| {
            call(parts.service().front_end().local_caller(Arc::new(Trusted)))
        };
        let request = courier::Request {
            // Over one connection it arrives once.
            retryable: false,
            ..request
        };
        let carried = courier::carry(&self.world, from, (place, address), request, serve);
        match tokio::time::timeout(TIMEOUT, carried).await {
            Ok(Ok(Ok(reply))) => Ok(reply),
            Ok(Ok(Err(status))) => Err(Unanswered::Status(status)),
            Ok(Err(Failure::NotSent | Failure::WrongNode)) => Err(Unanswered::NotSent),
            Ok(Err(Failure::RequestTooLarge(size))) => Err(Unanswered::Status(size.status())),
            Ok(Err(Failure::AnswerTooLarge(_) | Failure::Cut)) | Err(_) => Err(Unanswered::Silence),
        }
    }
}

impl Store for Phone {
    async fn send(
        &self,
        place: usize,
        what: String,
        call: pb::Call,
    ) -> Result<pb::Reply, Unanswered> {
        let request = courier::Request {
            has_proxy: call.deadline_ms.is_some(),
            ..courier::Request::new(what, call.encoded_len())
        };
        let calls = pb::Calls::from(vec![call]);
        let replies = self.call(place, request, move |kv| {
            let calls = Request::new(calls.clone());
            async move { pb::store_server::Store::batch(&kv, calls).await }
        });
        Ok(replies.await?.into_inner().replies.remove(0))
    }
}

impl Kv for Phone {
    async fn get(&self, place: usize, request: GetRequest) -> Result<GetResponse, Unanswered> {
        let what = format!("get {}", shown(&request.key, request.item.as_ref()));
        let what = courier::Request::new(what, request.encoded_len());
        self.call(place, what, move |kv| {
            let request = request.clone();
            async move { kv.get(Request::new(request)).await }
        })
        .await
        .map(Response::into_inner)
    }

    async fn put(&self, place: usize, request: PutRequest) -> Result<PutResponse, Unanswered> {
        let what = format!("put {}", shown(&request.key, request.item.as_ref()));
        let what = courier::Request::new(what, request.encoded_len());
        self.call(place, what, move |kv| {
            let request = request.clone();
            async move { kv.put(Request::new(request)).await }
        })
        .await
        .map(Response::into_inner)
    }

    async fn delete(
        &self,
        place: usize,
        request: DeleteRequest,
    ) -> Result<DeleteResponse, Unanswered> {
        let what = format!("delete {}", shown(&request.key, request.item.as_ref()));
        let what = courier::Request::new(what, request.encoded_len());
        self.call(place, what, move |kv| {
            let request = request.clone();
            async move { kv.delete(Request::new(request)).await }
        })
        .await
        .map(Response::into_inner)
    }
}

/// The key of a request, or the sort key of an item.
fn shown<'a>(key: &'a [u8], item: Option<&'a ItemKey>) -> Cow<'a, str> {
    String::from_utf8_lossy(item.map_or(key, |item| &item.sort))
}

/// How long a client waits for a reply.
const TIMEOUT: Duration = Duration::from_secs(4);
