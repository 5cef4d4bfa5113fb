//! Calls of the service `Store` over `Kv`, for nodes and transports of earlier releases. Deadlines
//! and the marks of replies are lost on that way.

use std::time::Duration;

use dynamokv_api::Failure;
use dynamokv_proto::pb::{self, call::Operation, reply::Outcome};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use tokio::sync::mpsc::{self, Receiver};
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::mutex::Mutex;
use crate::transport::{Answered, AttemptError, Cause, Reply, Request, Transport};
use crate::wire::failed;

/// Time after which a node is asked for `Store` again, since it may have been upgraded.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

/// Remembers that a node lacks the service `Store`.
#[derive(Debug, Default)]
pub(crate) struct Fallback {
    since: Mutex<Option<Instant>>,
}

impl Fallback {
    pub(crate) fn is_needed(&self) -> bool {
        let since = *self.since.lock();
        since.is_some_and(|since| since.elapsed() < RECHECK_AFTER)
    }

    /// Converts the status of a call of `Store`, and notes if the node lacks that service.
    pub(crate) fn store_failed(&self, status: &Status) -> AttemptError {
        if status.code() != Code::Unimplemented {
            return failed(status);
        }

        *self.since.lock() = Some(Instant::now());
        let message = "the node lacks the service Store: send the request again";
        AttemptError {
            needs_fallback: true,
            ..AttemptError::new(Cause::NotSent, message)
        }
    }

    /// Notes a failed call of `Kv`. A node that is not reached may return as a later release.
    pub(crate) fn kv_failed(&self, error: &AttemptError) {
        if !matches!(error.cause, Cause::Said(_)) {
            *self.since.lock() = None;
        }
    }
}

/// Implements [`Transport::exchange`] by a function like [`Transport::attempt`].
pub(crate) async fn exchange<F: Future<Output = Result<Answered, AttemptError>>>(
    calls: pb::Calls,
    attempt: impl FnOnce(Request) -> F,
) -> Result<pb::Replies, AttemptError> {
    let ids: Vec<u64> = calls.calls.iter().map(|call| call.id).collect();
    let answered = attempt(request(calls)).await?;

    let mut replies = replies(answered.reply);
    for (reply, id) in replies.iter_mut().zip(ids) {
        reply.id = id;
    }
    Ok(pb::Replies::new(replies, answered.topology))
}

/// Implements [`Transport::open_stream`] by [`Transport::pipeline`].
pub(crate) fn open_stream(
    transport: &(impl Transport + ?Sized),
    address: &str,
    mut calls: Receiver<pb::Calls>,
) -> BoxStream<'static, Result<pb::Replies, AttemptError>> {
    let (requests, outgoing) = mpsc::channel(1);
    let mut responses = transport.pipeline(address, outgoing);
    let convert = async move {
        while let Some(message) = calls.recv().await {
            if requests.send(message.into()).await.is_err() {
                break;
            }
        }
    };

    let mut convert = convert.boxed().fuse();
    let responses = stream::poll_fn(move |context| {
        let _ = convert.poll_unpin(context);
        responses.poll_next_unpin(context)
    });
    responses.map_ok(Into::into).err_into().boxed()
}

fn request(message: pb::Calls) -> Request {
    let batch = |operations| Request::Batch(pb::BatchRequest { operations });
    let call = match <[pb::Call; 1]>::try_from(message.calls) {
        Ok([call]) => call,
        Err(calls) => return batch(calls.into_iter().map(Into::into).collect()),
    };

    match call.operation {
        Some(Operation::Get(get)) => Request::Get(get),
        Some(Operation::Put(put)) => Request::Put(put),
        Some(Operation::Delete(delete)) => Request::Delete(delete),
        Some(Operation::Range(range)) => Request::Range(range),
        Some(Operation::DeleteRange(range)) => Request::DeleteRange(range),
        Some(Operation::ListKeys(list)) => Request::ListKeys(list),
        Some(Operation::ListPartitionKeys(list)) => Request::ListPartitionKeys(list),
        Some(Operation::Crdt(crdt)) => Request::Crdt(crdt),
        Some(Operation::DeleteKey(delete)) => Request::DeleteKey(delete),
        Some(Operation::ListKeysWithTypes(list)) => Request::ListKeysWithTypes(list),
        // The node refuses it as unknown.
        _ => batch(vec![pb::Operation::default()]),
    }
}

/// Returns the replies without their ids.
fn replies(reply: Reply) -> Vec<pb::Reply> {
    let outcome = match reply {
        Reply::Batch(batch) => return batch.results.into_iter().map(Into::into).collect(),
        Reply::Get(get) => Outcome::Get(get),
        Reply::Put(put) => Outcome::Put(put),
        Reply::Delete(delete) => Outcome::Delete(delete),
        Reply::Range(range) => Outcome::Range(range),
        Reply::DeleteRange(deleted) => Outcome::DeleteRange(deleted),
        Reply::ListKeys(keys) => Outcome::ListKeys(keys),
        Reply::Crdt(crdt) => Outcome::Crdt(crdt),
        Reply::Topology(_) => Outcome::Failure(Failure::mismatch().into()),
    };
    vec![pb::Reply::plain(0, outcome)]
}
