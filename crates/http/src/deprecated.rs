//! Former names and functions, for programs that use them.
#![allow(deprecated)]

use std::sync::Arc;

use axum::extract::Request;
use axum::{Router, middleware};
pub use dynamokv_proto::KeyValue;
use dynamokv_proto::KeyValueStore;
use dynamokv_security::Access;

pub use crate::AdminTarget as Watched;
use crate::{Limits, key_routes};

/// As [`key_routes`], for a store that learns the caller from its task.
#[deprecated(note = "use `key_routes`")]
pub fn routes(store: impl KeyValue, limits: Limits) -> Router {
    let routes = key_routes(Arc::new(KeyValueStore(Arc::new(store))), limits);
    routes.layer(middleware::map_request(|mut request: Request| async {
        request.extensions_mut().insert(Access::current());
        request
    }))
}
