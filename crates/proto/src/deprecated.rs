//! The traits with a method for each operation, and their adapters to and from [`Store`].
#![allow(deprecated)]

use std::future::ready;
use std::sync::Arc;

use dynamokv_api::{
    Caller, Failure, Items, Keys, Outcome, Outcomes, Request, Store, Values, concurrently,
};
use futures_util::future::BoxFuture;

use crate::{KvRequest, pb};

/// Serves reads and writes of keys in protobuf messages. A node does so itself; a [`Proxy`]
/// forwards to the nodes.
///
/// A failure states what is known of the effect: `Unknown` if a write may have been applied.
#[deprecated(note = "use `dynamokv_api::Store`")]
pub trait KeyValue: Send + Sync + 'static {
    /// Reads a key. A key without values is not a failure.
    fn get(&self, request: pb::GetRequest) -> BoxFuture<'_, Result<pb::GetResponse, pb::Failure>>;

    /// Writes a key.
    fn put(&self, request: pb::PutRequest) -> BoxFuture<'_, Result<pb::PutResponse, pb::Failure>>;

    /// Deletes the values of a key that the context covers.
    fn delete(
        &self,
        request: pb::DeleteRequest,
    ) -> BoxFuture<'_, Result<pb::DeleteResponse, pb::Failure>>;

    /// Returns a page of the keys of a keyspace: at most `limit` and about 1,000 keys, possibly
    /// none. More keys follow if the page has a cursor.
    fn list_keys(
        &self,
        request: pb::ListKeysRequest,
    ) -> BoxFuture<'_, Result<pb::ListKeysResponse, pb::Failure>>;

    /// Returns a page of the items of a partition key, in the order of their sort keys.
    fn range(
        &self,
        _request: pb::RangeRequest,
    ) -> BoxFuture<'_, Result<pb::RangeResponse, pb::Failure>> {
        let failure = Failure::malformed("ranges of items are not supported here");
        Box::pin(ready(Err(failure.into())))
    }
}

/// Serves a cluster without being one of its nodes. Clients send all requests to it, because the
/// nodes may be out of their reach.
#[deprecated(note = "use `dynamokv_api::Store`")]
pub trait Proxy: KeyValue {
    /// The id of the cluster behind the proxy.
    ///
    /// # Errors
    /// Fails until the proxy has reached a node.
    fn cluster_id(&self) -> Result<u64, pb::Failure>;
}

/// A [`KeyValue`] as a [`Store`]. It learns the caller from its task, not from the call.
#[doc(hidden)]
#[deprecated(note = "use `dynamokv_api::Store`")]
pub struct KeyValueStore<K>(pub Arc<K>);

impl<K: KeyValue> Store for KeyValueStore<K> {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| serve(self.0.as_ref(), request))
    }
}

async fn serve(store: &impl KeyValue, mut request: Request) -> Outcome {
    request.timeout = request.method().timeout(request.timeout)?;
    Ok(match request.try_into()? {
        KvRequest::Get(get) => Values::from(store.get(get).await?).into(),
        KvRequest::Put(put) => Values::from(store.put(put).await?).into(),
        KvRequest::Delete(delete) => Values::from(store.delete(delete).await?).into(),
        KvRequest::Range(range) => Items::from(store.range(range).await?).into(),
        KvRequest::ListKeys(list) => Keys::from(store.list_keys(list).await?).into(),
        KvRequest::DeleteRange(_) | KvRequest::ListPartitionKeys(_) => {
            return Err(Failure::malformed("operation: not supported here"));
        }
    })
}

/// Implements the methods of [`KeyValue`] by a store and a caller. The crate that uses it must
/// depend on `dynamokv-api` and `futures-util`.
#[doc(hidden)]
#[macro_export]
macro_rules! key_value_by_store {
    (|$this:ident| $store:expr, $caller:expr) => {
        $crate::key_value_by_store! { $this, $store, $caller,
            get(GetRequest) Values GetResponse
            put(PutRequest) Values PutResponse
            delete(DeleteRequest) Values DeleteResponse
            range(RangeRequest) Items RangeResponse
            list_keys(ListKeysRequest) Keys ListKeysResponse
        }
    };
    ($this:ident, $store:expr, $caller:expr, $($name:ident($request:ident) $plain:ident $response:ident)*) => {$(
        fn $name(
            &self,
            request: $crate::pb::$request,
        ) -> futures_util::future::BoxFuture<'_, Result<$crate::pb::$response, $crate::pb::Failure>> {
            let $this = self;
            Box::pin(async move {
                let request = TryInto::try_into(request).map_err(dynamokv_api::Failure::from)?;
                let store = $store;
                let caller = $caller;
                let sent = dynamokv_api::Store::send::<dynamokv_api::$plain>(store, caller, request);
                Ok(sent.await?.into())
            })
        }
    )*};
}
