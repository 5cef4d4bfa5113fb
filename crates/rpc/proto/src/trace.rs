//! Request ids in the metadata of calls, under the header name that HTTP uses too.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use dynamokv_quorum::RequestId;
use tonic::codegen::http::HeaderMap;
use tonic::metadata::MetadataMap;

/// HTTP header and gRPC metadata key of the request id. The first node makes one for a request
/// without it.
pub const REQUEST_ID_HEADER: &str = "x-request-id";

/// Adds the id of the current request to an outgoing call, if there is one.
pub fn attach_request_id(metadata: &mut MetadataMap) {
    let id = RequestId::current().and_then(|id| id.as_str().parse().ok());
    if let Some(id) = id {
        metadata.insert(REQUEST_ID_HEADER, id);
    }
}

/// Returns the id of a request; `None` if it is missing or invalid.
pub fn request_id(headers: &HeaderMap) -> Option<RequestId> {
    let text = headers.get(REQUEST_ID_HEADER)?.to_str().ok()?;
    RequestId::parse(text)
}

/// Makes ids for requests without one, from a counter and a random seed. Cheap to clone; clones
/// never repeat an id.
#[derive(Debug, Clone, Default)]
pub struct RequestIds {
    seed: RandomState,
    count: Arc<AtomicU64>,
}

impl RequestIds {
    /// Returns an id that was not used before.
    pub fn draw(&self) -> RequestId {
        let count = self.count.fetch_add(1, Relaxed);
        RequestId::from_random(self.seed.hash_one(count))
    }
}
