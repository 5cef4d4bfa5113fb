//! Former names and functions, for programs that use them.
#![allow(deprecated)]

use std::sync::Arc;

use axum::extract::Request;
use axum::{Router, middleware};
use dynamokv_api::{Caller, Operation, Outcomes, Response, Store, concurrently};
pub use dynamokv_proto::KeyValue;
use dynamokv_proto::KeyValueStore;
use dynamokv_security::Access;

pub use crate::AdminTarget as Watched;
use crate::key::context_required;
use crate::{Limits, key_routes};

/// As [`key_routes`], for a store that learns the caller from its task.
#[deprecated(note = "use `key_routes`")]
pub fn routes(store: impl KeyValue, limits: Limits) -> Router {
    let routes = key_routes(Arc::new(Adapter(KeyValueStore(Arc::new(store)))), limits);
    routes.layer(middleware::map_request(|mut request: Request| async {
        request.extensions_mut().insert(Access::current());
        request
    }))
}

/// A [`KeyValue`] may rely on the routes to refuse a delete without context and condition.
struct Adapter<K>(KeyValueStore<K>);

impl<K: KeyValue> Store for Adapter<K> {
    fn call<'a>(
        &'a self,
        caller: &'a dyn Caller,
        requests: Vec<dynamokv_api::Request>,
    ) -> Outcomes<'a> {
        concurrently(requests, |request| async move {
            match &request.operation {
                Operation::Write(write)
                    if write.value.is_none()
                        && write.context.is_empty()
                        && write.if_version.is_none() =>
                {
                    Err(context_required())
                }
                _ => self.0.send::<Response>(caller, request).await,
            }
        })
    }
}
