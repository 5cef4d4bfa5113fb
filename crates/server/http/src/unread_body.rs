//! Reads the rest of a request's body after its handler has answered without it.
//!
//! Many clients read no response before they have sent the whole request. If the connection is
//! closed earlier, they never see the error. So the rest of the body is read and discarded.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body as AnyBody;
use bytes::Bytes;
use futures_util::StreamExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;

use crate::activity::ActiveRequest;

/// The body of a request, which outlives its handler.
#[derive(Clone)]
pub(crate) struct UnreadBody(Arc<Mutex<Incoming>>);

impl UnreadBody {
    pub(crate) fn of(body: Incoming) -> Self {
        Self(Arc::new(Mutex::new(body)))
    }

    /// Reads and discards what the handler has left, up to a limit. The request stays in progress
    /// until then.
    pub(crate) fn discard(self, request: ActiveRequest) {
        if self.is_end_stream() {
            return;
        }
        tokio::spawn(async move {
            let _request = request;
            let mut left = DISCARDED_BYTES_MAX;
            let mut data = AnyBody::new(self).into_data_stream();
            let all = async {
                while left > 0
                    && let Some(Ok(bytes)) = data.next().await
                {
                    left = left.saturating_sub(bytes.len());
                }
            };
            // A slower client sees a closed connection.
            let _ = tokio::time::timeout(DISCARD_TIMEOUT, all).await;
        });
    }
}

impl Body for UnreadBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        Pin::new(&mut *self.0.lock()).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.lock().is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().size_hint()
    }
}

/// The greatest value that any cluster can accept.
const DISCARDED_BYTES_MAX: usize = 64 << 20;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(60);
