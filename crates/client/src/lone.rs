//! The *lone* stream to a node, which the gRPC transport reuses for calls that follow each other:
//! an open stream answers sooner than a new call. Concurrent calls share `lanes` instead.
//!
//! One call at a time takes the stream, and reads the response itself. So no task stands between
//! the caller and the connection, no other operation can delay it, and dropping the call resets the
//! stream, which cancels the operation as it cancels a call of its own.

use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dynamokv_proto::pb::{self, store_client::StoreClient};
use futures_util::{FutureExt, stream};
use tokio::sync::mpsc::{self, Sender};
use tokio::time::{Instant, timeout};
use tonic::Streaming;
use tonic::transport::Channel;

use crate::cluster::{self, attach_cluster_id};
use crate::mutex::Mutex;
use crate::progress::Progress;
use crate::security::ClientSecurity;
use crate::transport::AttemptError;
use crate::wire::{failed, limit_timeout};

/// The stream to one node, and the count of calls that decides when it is opened.
#[derive(Debug)]
pub(crate) struct LoneCalls {
    since: Instant,
    calls: u32,
    slot: Weak<Slot>,
}

/// The place where the stream rests between calls. It is empty while the stream is being opened,
/// while a call has it, and after it has failed.
pub(crate) type Slot = Mutex<Option<LoneStream>>;

/// An open stream without an operation in progress.
pub(crate) struct LoneStream {
    requests: Sender<pb::Calls>,
    responses: Streaming<pb::Replies>,
    progress: Progress,
    opened: Instant,
    cluster: u64,
}

impl LoneCalls {
    pub(crate) fn new() -> Self {
        Self {
            since: Instant::now(),
            calls: 0,
            slot: Weak::new(),
        }
    }

    /// Returns the slot of the stream. Without one, counts the call, and runs `open` in the
    /// background once calls are frequent: no call waits for that, or fails with it.
    pub(crate) fn slot<F>(&mut self, open: impl FnOnce() -> F) -> Option<Arc<Slot>>
    where
        F: Future<Output = Option<LoneStream>> + Send + 'static,
    {
        if let Some(slot) = self.slot.upgrade() {
            return Some(slot);
        }
        if self.since.elapsed() >= LIFETIME {
            *self = Self::new();
        }
        self.calls += 1;
        if self.calls == CALLS_MIN {
            let slot = Arc::<Slot>::default();
            let opened = open();
            self.slot = Arc::downgrade(&slot);
            // This task owns the slot, so the stream is closed when the timeout ends the task.
            tokio::spawn(timeout(LIFETIME, async move {
                let stream = opened.await;
                *slot.lock() = stream;
                pending::<()>().await;
            }));
        }
        None
    }
}

impl LoneStream {
    /// Opens a stream. Returns `None` if the node refuses it or is not reached.
    pub(crate) async fn open(
        channel: Channel,
        security: ClientSecurity,
        message_bytes_max: usize,
    ) -> Option<Self> {
        let (requests, mut outgoing) = mpsc::channel(1);
        let outgoing = stream::poll_fn(move |context| outgoing.poll_recv(context));
        let mut call = tonic::Request::new(outgoing);
        attach_cluster_id(call.metadata_mut());
        security.identify(call.metadata_mut());
        let progress = Progress::new();
        let store = StoreClient::new(progress.watch(channel));
        let mut store = store.max_decoding_message_size(message_bytes_max);
        Some(Self {
            requests,
            responses: store.pipeline(call).await.ok()?.into_inner(),
            progress,
            opened: Instant::now(),
            cluster: cluster::current(),
        })
    }

    /// Sends a request over the stream in `slot`. Returns `None` if there is none, or if it has
    /// ended before the node read the request.
    pub(crate) async fn attempt(
        slot: &Slot,
        call: &pb::Call,
        timeout: Duration,
    ) -> Option<Result<pb::Replies, AttemptError>> {
        let mut stream = slot.lock().take()?;
        // A write on a stream that broke while it was idle would have an unknown outcome, so a
        // stream with any pending event is dropped. One beyond its lifetime is still here only if
        // the runtime stood still, and then a break would not have been noticed either.
        if stream.opened.elapsed() >= LIFETIME
            || stream.cluster != cluster::current()
            || stream.responses.message().now_or_never().is_some()
        {
            return None;
        }

        let mut call = call.clone();
        limit_timeout(&mut call, timeout);
        stream.requests.try_send(vec![call].into()).ok()?;
        stream.progress.record();
        let response = stream.responses.message();
        let response = match stream.progress.unless_silent(timeout, response).await {
            // A node that stops ends the stream after it has answered all that it has read. So if
            // it ends without an answer, the request was not read, and the caller may send it anew.
            Some(Ok(response)) => response?,
            Some(Err(status)) => return Some(Err(failed(&status))),
            None => return Some(Err(AttemptError::silent(timeout))),
        };
        *slot.lock() = Some(stream);
        Some(Ok(response))
    }
}

/// Calls to one node within [`LIFETIME`] that open a stream.
const CALLS_MIN: u32 = 16;
/// Time after which a stream is closed, however busy it is. A node counts an open stream as a
/// request in progress, and checks the identity of its caller only when it is opened.
const LIFETIME: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Returns how many streams are opened for these calls, none of them successfully.
    async fn opened(calls: u32, pause: Duration) -> u32 {
        let mut lone = LoneCalls::new();
        let mut opened = 0;
        for _ in 0..calls {
            lone.slot(|| {
                opened += 1;
                async { None }
            });
            sleep(pause).await;
        }
        opened
    }

    #[tokio::test(start_paused = true)]
    async fn only_frequent_calls_open_a_stream_and_at_most_one_a_second() {
        assert_eq!(opened(CALLS_MIN - 1, Duration::ZERO).await, 0);
        assert_eq!(opened(1_000, LIFETIME / 10).await, 0);
        assert_eq!(opened(3_000, LIFETIME / 1_000).await, 3);
    }
}
