//! Decides which calls share a [stream](crate::lanes). A shared stream costs the nodes half of what
//! separate calls cost.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use dynamokv_proto::pb;
use dynamokv_quorum::RequestId;

use crate::lanes::Lanes;
use crate::security::is_forwarded;
use crate::wire::Reply;
use crate::wire::{bytes_of, is_get};

/// The streams that calls share, and what decides on their use.
#[derive(Default)]
pub(crate) struct Sharing {
    pub(crate) lanes: Lanes,
    calls: AtomicUsize,
    /// Whether the last read returned much data.
    reads_are_large: AtomicBool,
}

/// A call in progress.
pub(crate) struct Call<'a>(&'a AtomicUsize);

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Sharing {
    /// Counts a call until the result is dropped.
    pub(crate) fn begin(&self) -> Call<'_> {
        self.calls.fetch_add(1, Relaxed);
        Call(&self.calls)
    }

    /// Returns whether a request should share a stream.
    ///
    /// A call by itself is faster on a stream that it [has alone](crate::lone). A large response
    /// would delay the other operations, and its progress cannot be observed there.
    pub(crate) fn suits(&self, call: &pb::Call) -> bool {
        let is_large = is_get(call) && self.reads_are_large();
        self.calls.load(Relaxed) >= CALLS_MIN && !is_large && fits_a_stream(call)
    }

    pub(crate) fn reads_are_large(&self) -> bool {
        self.reads_are_large.load(Relaxed)
    }

    /// Records the size of a response.
    pub(crate) fn received(&self, reply: &Reply) {
        if let Reply::Get(get) = reply {
            let bytes: usize = get.values.iter().map(|value| value.value.len()).sum();
            self.reads_are_large.store(bytes > BYTES_MAX, Relaxed);
        }
    }
}

/// Returns whether a request is a small operation that needs no headers. A request id is sent only
/// with a call of its own, and so is the identity of a caller for whom a gateway sends the request.
pub(crate) fn fits_a_stream(call: &pb::Call) -> bool {
    bytes_of(call).is_some_and(|bytes| bytes <= BYTES_MAX)
        && RequestId::current().is_none()
        && !is_forwarded()
}

/// Number of concurrent calls from which calls share streams.
const CALLS_MIN: usize = 4;
/// Most data of a request or response that shares a stream.
const BYTES_MAX: usize = 64 << 10;
/// Greatest number of operations on the shared stream to a node, which works on 256 at a time.
pub(crate) const SHARED_MAX: usize = 192;
