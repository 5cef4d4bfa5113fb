//! Timeouts for silence, not for the duration of a response: a slow line must not look like a dead
//! node.
//!
//! The gRPC transport wraps the channel of each call, to record when a part of the response
//! arrives. The call times out only if nothing has arrived for a whole timeout.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http_body::{Body as HttpBody, Frame, SizeHint};
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Bytes, Service, http};
use tonic::transport::Channel;

use crate::mutex::Mutex;

/// When the last part of a response arrived.
#[derive(Debug, Clone)]
pub(crate) struct Progress {
    last: Arc<Mutex<Instant>>,
}

impl Progress {
    /// Creates the record for a call that begins now.
    pub(crate) fn new() -> Self {
        let last = Arc::new(Mutex::new(Instant::now()));
        Self { last }
    }

    /// Wraps the channel of the call.
    pub(crate) fn watch(&self, channel: Channel) -> TrackedChannel {
        let progress = self.clone();
        TrackedChannel { channel, progress }
    }

    /// Waits for the call. Returns `None` if nothing has arrived for `silence`.
    pub(crate) async fn unless_silent<R>(
        &self,
        silence: Duration,
        call: impl Future<Output = R>,
    ) -> Option<R> {
        let mut call = pin!(call);
        loop {
            let last = *self.last.lock();
            if let Ok(result) = timeout_at(last + silence, &mut call).await {
                return Some(result);
            }
            if *self.last.lock() == last {
                return None;
            }
        }
    }

    /// Starts the time of silence anew.
    pub(crate) fn record(&self) {
        *self.last.lock() = Instant::now();
    }
}

/// A channel that records when parts of responses arrive.
#[derive(Debug, Clone)]
pub(crate) struct TrackedChannel {
    channel: Channel,
    progress: Progress,
}

impl Service<http::Request<Body>> for TrackedChannel {
    type Response = http::Response<TrackedBody>;
    type Error = tonic::transport::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let answer = self.channel.call(request);
        let progress = self.progress.clone();
        Box::pin(async move {
            let answer = answer.await?;
            progress.record();
            Ok(answer.map(|body| TrackedBody { body, progress }))
        })
    }
}

/// The body of a response.
pub(crate) struct TrackedBody {
    body: Body,
    progress: Progress,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = tonic::Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, tonic::Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.progress.record();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_continues_while_data_arrives() {
        let second = Duration::from_secs(1);
        let progress = Progress::new();
        let slow = async {
            for _ in 0..10 {
                sleep(second * 9 / 10).await;
                progress.record();
            }
            "all"
        };
        assert_eq!(progress.unless_silent(second, slow).await, Some("all"));
        let progress = Progress::new();
        let start = Instant::now();
        let stuck = async {
            sleep(second / 2).await;
            progress.record();
            std::future::pending::<()>().await;
        };
        assert_eq!(progress.unless_silent(second, stuck).await, None);
        assert_eq!(start.elapsed(), second * 3 / 2);
    }
}
