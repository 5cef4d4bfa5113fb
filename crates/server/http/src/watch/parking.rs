//! Takes a connection out of hyper while it waits in a watch.
//!
//! Hyper keeps two buffers of 8 KiB for each connection, and most watchers wait for minutes. So a
//! *parked* connection is only its socket and the future of its response. When the response is
//! ready, a new instance of hyper reads a short placeholder for the request, and sends the response
//! to that. The client sees no difference.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use axum::extract::Request;
use axum::http::header::CONNECTION;
use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::body::Body;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::unread_body::UnreadBody;

/// Most watches that find a change are answered sooner.
const PARK_AFTER: Duration = Duration::from_millis(20);

/// A watch that waits.
pub(crate) struct Waiting {
    pub(crate) response: BoxFuture<'static, Response>,
    /// A minimal request that hyper reads when it resumes. It has the method, version and
    /// `connection` headers of the watch, which decide how the response is sent.
    pub(crate) placeholder: Vec<u8>,
}

/// Passes a waiting watch from hyper's service to the owner of the connection, in the same task.
#[derive(Default)]
pub(crate) struct Parking(Mutex<Option<Waiting>>);

impl Parking {
    /// Waits for the response, and meanwhile offers the watch to [`take`](Self::take).
    pub(crate) async fn offer(&self, mut watch: Waiting, body: UnreadBody) -> Response {
        if let Ok(response) = timeout(PARK_AFTER, &mut watch.response).await {
            return response;
        }
        // Only hyper can read the rest of the body, so the connection must stay with it.
        if !body.is_end_stream() {
            return watch.response.await;
        }

        *self.0.lock() = Some(watch);
        let response = poll_fn(|context| match &mut *self.0.lock() {
            Some(watch) => watch.response.poll_unpin(context),
            None => Poll::Pending,
        })
        .await;
        *self.0.lock() = None;
        response
    }

    /// Returns the watch that is offered. Hyper must not be polled afterwards.
    pub(crate) fn take(&self) -> Option<Waiting> {
        self.0.lock().take()
    }
}

/// Returns the [placeholder](Waiting::placeholder) for a request.
pub(crate) fn placeholder<B>(request: &Request<B>) -> Vec<u8> {
    let mut head = format!("{} / {:?}\r\n", request.method(), request.version()).into_bytes();
    for value in request.headers().get_all(CONNECTION) {
        head.extend([b"connection: ", value.as_bytes(), b"\r\n"].concat());
    }
    head.extend(b"\r\n");
    head
}

/// Copies the URI, which the watch keeps, out of hyper's buffer.
pub(crate) fn detach<B>(request: &mut Request<B>) {
    if let Ok(copy) = request.uri().to_string().parse() {
        *request.uri_mut() = copy;
    }
}
