//! Handles *late* calls: those that may have waited while this process was paused. Reads are
//! served. All others are refused before they begin, since their sender may have retried them on
//! another node.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use dynamokv_serve::Freshness;
use http_body::{Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;

use super::authorize::is_query;
use super::paths::serves_store;
use crate::status_of;

/// Guards a call by `arrival`, the pause-free period in which its headers have arrived. A call that
/// may hold both reads and writes gets the period in its extensions, for [`arrival_of`]. Any other
/// call that may change something gets a body that fails after a pause.
pub(super) fn guarded(mut request: Request<Body>, arrival: Freshness) -> Request<Body> {
    let path = request.uri().path();
    if serves_store(path) || path.ends_with("/Replicate") {
        request.extensions_mut().insert(arrival);
    } else if !is_query(path) {
        request = request.map(|body| Body::new(TimelyBody { body, arrival }));
    }
    request
}

/// Takes the period that `guarded` has stored. A call that has passed no server is never late.
pub(super) fn arrival_of<M>(call: &mut tonic::Request<M>) -> Freshness {
    call.extensions_mut().remove().unwrap_or_default()
}

/// A body that fails after a pause, so that its handler is not called.
struct TimelyBody {
    body: Body,
    arrival: Freshness,
}

impl http_body::Body for TimelyBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        Poll::Ready(match self.arrival.check() {
            Ok(()) => frame,
            Err(failure) => Some(Err(status_of(failure.into()))),
        })
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
