//! Pipelines: operations over one stream, answered in the order in which they finish.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, Stream, StreamExt, TakeUntil};
use prost::Message;
use tokio::time::Instant;
use tonic::Status;

use super::Stopping;
use super::admission::Permit;
use super::batch::{check_count, run_one};
use super::traced::run_traced;
use crate::{KeyValue, RequestIds, pb, status_of};

/// The responses to the operations of `input`. Each message has the results that are ready. While
/// the greatest number of operations is in progress, no more input is read, so a client that is too
/// fast has to wait. That time counts towards the timeout of an operation.
pub(super) struct Pipeline<K, I: Stream> {
    store: Arc<K>,
    /// The version of the topology.
    topology: Box<dyn Fn() -> u64 + Send>,
    /// `None` after its end.
    input: Option<TakeUntil<I, Stopping>>,
    ids: RequestIds,
    /// Operations of the last message that have not started.
    waiting: VecDeque<pb::NumberedOperation>,
    /// Since when the limit has been reached.
    full_since: Option<Instant>,
    /// Longest such wait since all input was last read. Operations read now may have waited that
    /// long.
    waited: Duration,
    in_progress: FuturesUnordered<BoxFuture<'static, pb::NumberedResult>>,
    _permit: Option<Permit>,
}

impl<K: KeyValue, I: Stream> Pipeline<K, I> {
    /// Runs the operations of `input`. When the server is `stopping`, no more input is read, and the
    /// stream ends after all that was read is answered: the client knows that the rest had no
    /// effect.
    pub(super) fn new(
        store: Arc<K>,
        topology: impl Fn() -> u64 + Send + 'static,
        input: I,
        stopping: Stopping,
        permit: Option<Permit>,
    ) -> Self {
        Self {
            store,
            topology: Box::new(topology),
            input: Some(input.take_until(stopping)),
            ids: RequestIds::default(),
            waiting: VecDeque::new(),
            full_since: None,
            waited: Duration::ZERO,
            in_progress: FuturesUnordered::new(),
            _permit: permit,
        }
    }

    fn start(&mut self, numbered: pb::NumberedOperation) {
        let (store, waited) = (Arc::clone(&self.store), self.waited);
        let pb::NumberedOperation { id, operation } = numbered;
        let (mut operation, request_id) = (operation.unwrap_or_default(), self.ids.draw());
        self.in_progress.push(Box::pin(async move {
            let run = run_one(store.as_ref(), &mut operation, None, waited);
            let result = Some(run_traced(request_id, run).await);
            pb::NumberedResult { id, result }
        }));
    }

    /// Starts operations up to the limit, and reads more input when all of the last message have
    /// started.
    fn fill(&mut self, context: &mut Context<'_>) -> Result<(), Status>
    where
        I: Stream<Item = Result<pb::PipelineRequest, Status>> + Unpin,
    {
        if self.in_progress.len() >= IN_PROGRESS_MAX {
            return Ok(());
        }
        if let Some(since) = self.full_since.take() {
            self.waited = self.waited.max(since.elapsed());
        }
        while self.in_progress.len() < IN_PROGRESS_MAX {
            if let Some(numbered) = self.waiting.pop_front() {
                self.start(numbered);
                continue;
            }
            let Some(input) = &mut self.input else {
                break;
            };
            match input.poll_next_unpin(context) {
                Poll::Ready(Some(message)) => {
                    let operations = message?.operations;
                    check_count(operations.len()).map_err(status_of)?;
                    self.waiting = operations.into();
                }
                Poll::Ready(None) => self.input = None,
                Poll::Pending => {
                    self.waited = Duration::ZERO;
                    break;
                }
            }
        }
        if self.in_progress.len() >= IN_PROGRESS_MAX {
            self.full_since = Some(Instant::now());
        }
        Ok(())
    }

    /// Returns the results that are ready, up to the size of a message.
    fn finished(&mut self, context: &mut Context<'_>) -> Vec<pb::NumberedResult> {
        let (mut results, mut bytes) = (Vec::new(), 0);
        while bytes < MESSAGE_BYTES
            && let Poll::Ready(Some(result)) = self.in_progress.poll_next_unpin(context)
        {
            bytes += result.encoded_len();
            results.push(result);
        }
        results
    }
}

impl<K, I> Stream for Pipeline<K, I>
where
    K: KeyValue,
    I: Stream<Item = Result<pb::PipelineRequest, Status>> + Unpin,
{
    type Item = Result<pb::PipelineResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            self.fill(context)?;
            let results = self.finished(context);
            if !results.is_empty() {
                let topology = (self.topology)();
                return Poll::Ready(Some(Ok(pb::PipelineResponse { results, topology })));
            }
            if self.input.is_none() && self.waiting.is_empty() && self.in_progress.is_empty() {
                return Poll::Ready(None);
            }
            if self.waiting.is_empty() || self.in_progress.len() >= IN_PROGRESS_MAX {
                return Poll::Pending;
            }
        }
    }
}

impl<K, I: Stream> Unpin for Pipeline<K, I> {}

const IN_PROGRESS_MAX: usize = 256;
/// Size in bytes at which a message is full.
const MESSAGE_BYTES: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use parking_lot::Mutex;

    use super::*;
    use crate::pb::operation::Operation;

    /// Answers slowly, and records the timeout of each write.
    #[derive(Default)]
    struct Slow(Mutex<Vec<Option<u32>>>);

    const SLOW: Duration = Duration::from_millis(700);

    impl KeyValue for Slow {
        fn get(&self, _: pb::GetRequest) -> BoxFuture<'_, Result<pb::GetResponse, pb::Failure>> {
            unreachable!("only puts are sent")
        }

        fn put(&self, put: pb::PutRequest) -> BoxFuture<'_, Result<pb::PutResponse, pb::Failure>> {
            self.0.lock().push(put.timeout_ms);
            Box::pin(async {
                tokio::time::sleep(SLOW).await;
                Ok(pb::PutResponse::default())
            })
        }

        fn delete(
            &self,
            _: pb::DeleteRequest,
        ) -> BoxFuture<'_, Result<pb::DeleteResponse, pb::Failure>> {
            unreachable!("only puts are sent")
        }

        fn list_keys(
            &self,
            _: pb::ListKeysRequest,
        ) -> BoxFuture<'_, Result<pb::ListKeysResponse, pb::Failure>> {
            unreachable!("only puts are sent")
        }
    }

    fn message(timeout_ms: u32) -> Result<pb::PipelineRequest, Status> {
        let put = pb::PutRequest {
            timeout_ms: Some(timeout_ms),
            ..pb::PutRequest::default()
        };
        let operation = pb::Operation {
            operation: Some(Operation::Put(put)),
        };
        let numbered = pb::NumberedOperation {
            id: 0,
            operation: Some(operation),
        };
        Ok(pb::PipelineRequest {
            operations: vec![numbered; IN_PROGRESS_MAX / 2],
        })
    }

    #[tokio::test(start_paused = true)]
    async fn queued_operations_start_only_before_their_timeout() {
        let store = Arc::new(Slow::default());
        // The first two are begun at once, the others wait until these have finished.
        let sent = [1_000, 1_000, 1_000, 500].map(message);
        let input = stream::iter(sent).chain(stream::pending());
        let mut answers = Pipeline::new(
            Arc::clone(&store),
            || 0,
            input,
            crate::server::never(),
            None,
        );
        let mut refused = 0;
        for _ in 0..2 * IN_PROGRESS_MAX {
            if refused + store.0.lock().len() == 2 * IN_PROGRESS_MAX {
                break;
            }
            let results = answers.next().await.unwrap().unwrap().results;
            let results = results.into_iter().map(|result| result.result.unwrap());
            refused += results.filter(is_not_applied).count();
        }
        assert_eq!(refused, IN_PROGRESS_MAX / 2);
        let given = std::mem::take(&mut *store.0.lock());
        let at_once = given.iter().filter(|given| **given == Some(1_000));
        assert_eq!(at_once.count(), IN_PROGRESS_MAX);
        let later = given.iter().filter(|given| **given == Some(300));
        assert_eq!(later.count(), IN_PROGRESS_MAX / 2);
    }

    fn is_not_applied(result: &pb::OperationResult) -> bool {
        use crate::pb::operation_result::Result::Failure;
        matches!(&result.result, Some(Failure(failure)) if failure.kind() == pb::ErrorKind::NotApplied)
    }
}
