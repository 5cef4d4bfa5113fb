//! Serves a *pipeline*: a gRPC stream on which a client sends operations, and gets their results in
//! the order in which they finish.
//!
//! The operations of a message start together, as a *batch*, as far as the limit of operations in
//! progress allows. Watches wait outside of that limit; see `watches`. A *charge* is the memory
//! that a message takes from the budget of the process.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dynamokv_api::{Caller, Store};
use dynamokv_security::Access;
use dynamokv_serve::{Charge, Freshness};
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, Stream, StreamExt, TakeUntil};
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use prost::Message;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::Status;

use super::Stopping;
use super::admission::Permit;
use super::batch::{self, check_count};
use super::traced::run_traced;
use super::watches::{Interruption, Watches, concerns_watch};
use crate::{RequestIds, pb, status_of};

/// The responses to the operations of `input`. Each message has the results that are ready. While
/// the greatest number of operations is in progress, no more input is read, so a client that is too
/// fast has to wait. That time counts towards the timeout of an operation.
pub(super) struct Pipeline<I: Stream, M: Input> {
    shared: Arc<Shared>,
    /// Returns the version of the topology, which each response carries.
    topology: Box<dyn Fn() -> Option<u64> + Send>,
    /// `None` after its end.
    input: Option<TakeUntil<I, Stopping>>,
    /// Why the input has ended early. The stream ends with it once all earlier operations are
    /// answered.
    failure: Option<Status>,
    ids: RequestIds,
    /// Operations of the last message that have not started.
    waiting: VecDeque<M::Call>,
    /// Their memory, which each of their batches keeps until it ends.
    charge: Option<Arc<Charge>>,
    /// Since when the limit has been reached.
    full_since: Option<Instant>,
    /// Longest such wait since all input was last read. Operations read now may have waited that
    /// long.
    waited: Duration,
    batches: FuturesUnordered<BoxFuture<'static, ()>>,
    /// Operations that have started, and whose results were not sent yet.
    in_progress: usize,
    /// The waiting watches. Each counts in `in_progress` only once it has its reply.
    watches: Watches,
    /// The pause-free period in which the stream has begun. Writes are refused after a pause.
    arrival: Freshness,
    _permit: Option<Permit>,
}

/// A message with the operations of a pipeline, of `Store` or of `Kv`.
pub(super) trait Input: Message + Default + 'static {
    type Call: Into<pb::Call> + Send;
    type Output: From<pb::Replies> + Message;

    fn into_calls(self) -> Vec<Self::Call>;

    /// Returns whether a call begins or cancels a watch.
    fn concerns_watch(_: &Self::Call) -> bool {
        false
    }
}

impl Input for pb::Calls {
    type Call = pb::Call;
    type Output = pb::Replies;

    fn into_calls(self) -> Vec<Self::Call> {
        self.calls
    }

    fn concerns_watch(call: &pb::Call) -> bool {
        concerns_watch(call)
    }
}

impl Input for pb::PipelineRequest {
    type Call = pb::NumberedOperation;
    type Output = pb::PipelineResponse;

    fn into_calls(self) -> Vec<Self::Call> {
        self.operations
    }
}

/// A message with its memory, if the process has a limit.
pub(super) struct Charged<M> {
    pub(super) message: M,
    pub(super) charge: Option<Arc<Charge>>,
}

impl<M> Charged<M> {
    pub(super) fn free(message: M) -> Self {
        Self {
            message,
            charge: None,
        }
    }
}

/// What the batches of a pipeline have in common.
struct Shared {
    store: Arc<dyn Store>,
    caller: Arc<dyn Caller>,
    finished: Mutex<VecDeque<pb::Reply>>,
    /// Wakes the stream for a result of a batch that has a task of its own.
    stream: AtomicWaker,
}

impl<I, M: Input> Pipeline<I, M>
where
    I: Stream<Item = Result<Charged<M>, Status>> + Unpin,
{
    /// Runs the operations of `input`. When the server is `stopping`, no more input is read, and
    /// the stream ends after all that was read is answered: the client knows that the rest had no
    /// effect.
    pub(super) fn new(
        (store, caller): (Arc<dyn Store>, Arc<dyn Caller>),
        topology: impl Fn() -> Option<u64> + Send + 'static,
        input: I,
        stopping: Stopping,
        permit: Option<Permit>,
    ) -> Self {
        Self {
            shared: Arc::new(Shared {
                store,
                caller,
                finished: Mutex::default(),
                stream: AtomicWaker::new(),
            }),
            topology: Box::new(topology),
            input: Some(input.take_until(stopping)),
            failure: None,
            ids: RequestIds::default(),
            waiting: VecDeque::new(),
            charge: None,
            full_since: None,
            waited: Duration::ZERO,
            batches: FuturesUnordered::new(),
            in_progress: 0,
            watches: Watches::new(),
            arrival: Freshness::default(),
            _permit: permit,
        }
    }

    /// Refuses the writes after a pause of the process.
    pub(super) fn arrived(self, arrival: Freshness) -> Self {
        Self { arrival, ..self }
    }

    /// Sets what ends its watches.
    pub(super) fn interrupted_by(mut self, interruption: Interruption) -> Self {
        self.watches.interruption = interruption;
        self
    }

    /// Begins or cancels the watches among these calls, and leaves the other calls.
    fn take_watches(&mut self, calls: &mut Vec<M::Call>) {
        for call in calls.extract_if(.., |call| M::concerns_watch(call)) {
            let call: pb::Call = call.into();
            let id = call.id;
            let shared = &self.shared;
            if let Err(failure) = self.watches.take(&shared.store, &shared.caller, call) {
                self.finish_watch(pb::Reply::failed(id, failure));
            }
        }
    }

    fn finish_watch(&mut self, reply: pb::Reply) {
        self.in_progress += 1;
        self.shared.finished.lock().push_back(reply);
    }

    /// Starts the waiting operations as one batch, as far as there is room.
    fn start(&mut self) {
        let count = self.waiting.len().min(IN_PROGRESS_MAX - self.in_progress);
        self.in_progress += count;
        let rest = self.waiting.split_off(count);
        let some = std::mem::replace(&mut self.waiting, rest).into_iter();
        let shared = Arc::clone(&self.shared);
        // A pipeline has no timeout of its own, but the wait counts towards those of its
        // operations.
        let times = (None, self.waited);
        let arrival = self.arrival.clone();
        let charge = if self.waiting.is_empty() {
            self.charge.take()
        } else {
            self.charge.clone()
        };
        // While the client does not read, this stream is not polled. Operations that have reserved
        // memory must end all the same, so they run in a task of their own.
        let has_own_task = charge.is_some() && self.in_progress > 1;

        let run = async move {
            let _charge = charge;
            let mut replies = batch::start(
                &*shared.store,
                &*shared.caller,
                some.enumerate(),
                times,
                &arrival,
            );
            while let Some(ended) = replies.next().await {
                shared.finished.lock().push_back(ended.reply);
            }
        };
        let run = run_traced(&self.ids, run);
        self.batches.push(if has_own_task {
            spawned(run, Arc::clone(&self.shared))
        } else {
            run
        });
    }

    /// Starts operations up to the limit, and reads more input when all of the last message have
    /// started.
    fn fill(&mut self, context: &mut Context<'_>) -> Result<(), Status> {
        if self.in_progress >= IN_PROGRESS_MAX {
            return Ok(());
        }
        if let Some(since) = self.full_since.take() {
            self.waited = self.waited.max(since.elapsed());
        }
        while self.in_progress < IN_PROGRESS_MAX {
            if !self.waiting.is_empty() {
                self.start();
                continue;
            }
            let Some(input) = &mut self.input else {
                break;
            };
            match input.poll_next_unpin(context) {
                Poll::Ready(Some(message)) => {
                    let Charged { message, charge } = message?;
                    let mut list = message.into_calls();
                    check_count(list.len()).map_err(|failure| status_of(failure.into()))?;
                    self.take_watches(&mut list);
                    self.charge = charge.filter(|_| !list.is_empty());
                    self.waiting = list.into();
                }
                Poll::Ready(None) => self.input = None,
                Poll::Pending => {
                    // All input is read, so the next operations have not waited.
                    self.waited = Duration::ZERO;
                    break;
                }
            }
        }
        if self.in_progress >= IN_PROGRESS_MAX {
            self.full_since = Some(Instant::now());
        }
        Ok(())
    }

    /// Returns the results that are ready, up to the size of a message.
    fn finished(&mut self, context: &mut Context<'_>) -> Vec<pb::Reply> {
        self.shared.stream.register(context.waker());
        while let Poll::Ready(Some(())) = self.batches.poll_next_unpin(context) {}
        while self.in_progress <= IN_PROGRESS_MAX
            && let Some(reply) = self.watches.next_reply(context)
        {
            self.finish_watch(reply);
        }

        let mut finished = self.shared.finished.lock();
        let mut results = Vec::with_capacity(finished.len());
        let mut bytes = 0;
        while bytes < MESSAGE_BYTES
            && let Some(result) = finished.pop_front()
        {
            // The last one ends the message whatever its size.
            if !finished.is_empty() {
                bytes += result.encoded_len();
            }
            results.push(result);
        }
        self.in_progress -= results.len();
        results
    }
}

impl<I, M: Input> Stream for Pipeline<I, M>
where
    I: Stream<Item = Result<Charged<M>, Status>> + Unpin,
{
    type Item = Result<M::Output, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Err(failure) = self.fill(context) {
                // The operations that have started are still answered, and then the failure is
                // sent.
                self.input = None;
                self.failure = Some(failure);
                self.watches.cancel_all();
            }
            let results = self.finished(context);
            if !results.is_empty() {
                let replies = pb::Replies::new(results, (self.topology)());
                return Poll::Ready(Some(Ok(replies.into())));
            }
            let is_idle = self.in_progress == 0 && self.watches.is_empty();
            if self.input.is_none() && self.waiting.is_empty() && is_idle {
                return Poll::Ready(self.failure.take().map(Err));
            }
            if self.waiting.is_empty() || self.in_progress >= IN_PROGRESS_MAX {
                return Poll::Pending;
            }
        }
    }
}

impl<I: Stream, M: Input> Unpin for Pipeline<I, M> {}

/// Runs a batch in a task of its own, for the same caller. Dropping the result aborts it.
fn spawned(mut batch: BoxFuture<'static, ()>, shared: Arc<Shared>) -> BoxFuture<'static, ()> {
    // One wake-up for all results of a turn, so that they share a message.
    let batch = poll_fn(move |context| {
        let progress = batch.as_mut().poll(context);
        if progress.is_pending() && !shared.finished.lock().is_empty() {
            shared.stream.wake();
        }
        progress
    });

    let mut task = JoinSet::new();
    task.spawn(Access::current().scope(batch));
    Box::pin(async move {
        if let Some(Err(error)) = task.join_next().await
            && let Ok(panic) = error.try_into_panic()
        {
            resume_unwind(panic);
        }
    })
}

const IN_PROGRESS_MAX: usize = 256;
/// Size in bytes at which a message is full.
const MESSAGE_BYTES: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use dynamokv_api::{NodeId, Outcomes, Request, Trusted, Values, concurrently};
    use futures_util::{TryStreamExt, stream};

    use super::*;
    use crate::pb::operation::Operation;

    /// Answers slowly, and records the timeout of each write.
    #[derive(Default)]
    struct Slow(Mutex<Vec<Option<u128>>>);

    const SLOW: Duration = Duration::from_millis(700);

    impl Store for Slow {
        fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
            concurrently(requests, |request| async move {
                self.0
                    .lock()
                    .push(request.timeout.map(|time| time.as_millis()));
                tokio::time::sleep(SLOW).await;
                Ok(Values::new(request.key, Vec::new(), NodeId(1)).into())
            })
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
        let input = stream::iter(sent)
            .chain(stream::pending())
            .map_ok(Charged::free);
        let mut answers = Pipeline::new(
            (store.clone(), Arc::new(Trusted)),
            || None,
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

    #[tokio::test(start_paused = true)]
    async fn a_bad_message_ends_the_stream_after_the_results_of_the_earlier_ones() {
        let too_long = pb::PipelineRequest {
            operations: vec![pb::NumberedOperation::default(); 1_025],
        };
        for bad in [Ok(too_long), Err(Status::out_of_range("too large"))] {
            let input = stream::iter([message(1_000), bad, message(1_000)]).map_ok(Charged::free);
            let store = Arc::new(Slow::default());
            let never = crate::server::never();
            let answers = Pipeline::new(
                (store.clone(), Arc::new(Trusted)),
                || None,
                input,
                never,
                None,
            );
            let mut answers: Vec<_> = answers.collect().await;
            assert!(answers.pop().unwrap().is_err());
            let results = answers
                .into_iter()
                .flat_map(|answer| answer.unwrap().results);
            assert_eq!(
                [results.count(), store.0.lock().len()],
                [IN_PROGRESS_MAX / 2; 2]
            );
        }
    }

    fn is_not_applied(result: &pb::OperationResult) -> bool {
        use crate::pb::operation_result::Result::Failure;
        matches!(&result.result, Some(Failure(failure)) if failure.kind() == pb::ErrorKind::NotApplied)
    }
}
