//! The receiving side of a *replication stream*: the one gRPC stream on which another node sends
//! its reads and writes for this replica. They are answered in the order in which they finish.
//!
//! The stream also carries *encoded* calls, such as those of Paxos (see `convert::encoded`), and
//! *progress reports*, which tell the sender that a large request is still arriving. The *fence* of
//! a message tells which ring its sender knows.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use dynamokv_coordinator::{Fence, ReplicaAnswer, ReplicaError, ReplicaRead, ReplicaWrite};
use dynamokv_handoff::repair;
use dynamokv_serve::{Freshness, Limit};
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{BoxStream, FuturesUnordered, Stream, StreamExt};
use prost::Message;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use super::peer::of_repair;
use crate::convert::{Encoded, Replicated, WantedPart, fence_from, replicated_from};
use crate::pb::replica_result::Outcome;
use crate::{PeerRequest, PeerService, pb, status};

/// The responses to `requests`. Each message has the results that are ready. Writes that arrive
/// together are stored together.
pub(super) struct Replication<S, I> {
    service: Arc<S>,
    /// `None` after its end.
    requests: Option<I>,
    /// Each is passed on as a response without results.
    progress_reports: BoxStream<'static, ()>,
    admission: Limit,
    /// The pause-free period in which the stream has begun. After a pause of the process, only
    /// reads of replicas are served.
    arrival: Freshness,
    writes: FuturesUnordered<BoxFuture<'static, Vec<pb::ReplicaResult>>>,
    /// The reads of messages whose records are being loaded.
    prefetches: FuturesUnordered<BoxFuture<'static, (Vec<Read>, Permit)>>,
    /// Reads that must wait. Each starts when its result fits into the next message, so that large
    /// values do not fill the memory.
    reads: FuturesUnordered<BoxFuture<'static, pb::ReplicaResult>>,
    /// Results for the next message, and the size of the copies among them.
    ready: Vec<pb::ReplicaResult>,
    ready_bytes: usize,
}

/// Counts the requests of a message as in progress.
type Permit = Arc<OwnedSemaphorePermit>;

struct Read {
    id: u64,
    read: ReplicaRead,
    part: WantedPart,
}

impl<S: PeerService, I> Replication<S, I> {
    pub(super) fn new(
        service: Arc<S>,
        requests: I,
        progress_reports: BoxStream<'static, ()>,
        admission: Limit,
        arrival: Freshness,
    ) -> Self {
        Self {
            service,
            requests: Some(requests),
            progress_reports,
            admission,
            arrival,
            writes: FuturesUnordered::new(),
            prefetches: FuturesUnordered::new(),
            reads: FuturesUnordered::new(),
            ready: Vec::new(),
            ready_bytes: 0,
        }
    }

    /// Starts the requests of a message. Fails only if the message has no fence.
    fn start(&mut self, message: pb::ReplicateRequest) -> crate::Result<()> {
        let fence = fence_from(message.fence)?;
        let permit = match self.admission.admit(message.requests.len()) {
            Ok(permit) => Arc::new(permit),
            Err(error) => {
                let refused = message.requests.iter();
                let refused = refused
                    .map(|request| failure(request.id, ReplicaError::Failed(error.to_string())));
                self.ready.extend(refused);
                return Ok(());
            }
        };
        let late = self.arrival.check().err();
        let count = message.requests.len();
        let mut ids = Vec::new();
        let mut writes = Vec::new();
        let mut reads = Vec::new();
        for mut request in message.requests {
            let id = request.id;
            // A span costs as much as a small read, so it is only made when a log line needs it.
            if tracing::enabled!(tracing::Level::DEBUG) && !request.request_id.is_empty() {
                let span = tracing::debug_span!("request", id = %request.request_id);
                tracing::debug!(parent: &span, is_write = request.delta.is_some(), "taken");
            }

            let encoded = Encoded::take(&mut request);
            // After a pause, the sender may have given up, so whatever can change data is refused.
            if let Some(late) = &late
                && (encoded.is_some() || request.delta.is_some())
            {
                let error = ReplicaError::Failed(late.message.clone());
                self.ready.push(failure(id, error));
                continue;
            }

            if let Some(call) = encoded {
                let answered = ask_encoded(Arc::clone(&self.service), id, fence, call);
                self.reads.push(holding(Arc::clone(&permit), answered));
                continue;
            }
            match replicated_from(fence, request) {
                Ok(Replicated::Write(write)) => {
                    if writes.is_empty() {
                        ids.reserve(count);
                        writes.reserve(count);
                    }
                    ids.push(id);
                    writes.push(write);
                }
                Ok(Replicated::Read(read, part)) => {
                    if reads.is_empty() {
                        reads.reserve(count);
                    }
                    reads.push(Read { id, read, part });
                }
                Err(error) => {
                    let error = ReplicaError::Failed(error.to_string());
                    self.ready.push(failure(id, error));
                }
            }
        }

        // Reads wait together for their records to be loaded, so that they share a response.
        match self.service.prefetch(&mut reads.iter().map(|it| &it.read)) {
            None => self.read_all(reads, &permit),
            Some(prefetch) => {
                let permit = Arc::clone(&permit);
                self.prefetches
                    .push(prefetch.map(|()| (reads, permit)).boxed());
            }
        }
        if !writes.is_empty() {
            let written = write_all(Arc::clone(&self.service), ids, writes);
            self.writes.push(holding(permit, written));
        }
        Ok(())
    }

    fn read_all(&mut self, reads: Vec<Read>, permit: &Permit) {
        self.ready.reserve(reads.len());
        for Read { id, read, part } in reads {
            if self.ready_bytes < MESSAGE_BYTES
                && let Some(answer) = self.service.internal_get_now(&read)
            {
                self.add_read(copy(id, &part, answer));
                continue;
            }

            let service = Arc::clone(&self.service);
            let answered = async move { copy(id, &part, service.internal_get(read).await) };
            self.reads.push(holding(Arc::clone(permit), answered));
        }
    }

    fn add_read(&mut self, result: pb::ReplicaResult) {
        self.ready_bytes += result.encoded_len();
        self.ready.push(result);
    }

    fn continue_reads(&mut self, context: &mut Context<'_>) {
        while self.ready_bytes < MESSAGE_BYTES
            && !self.reads.is_empty()
            && let Poll::Ready(Some(read)) = self.reads.poll_next_unpin(context)
        {
            self.add_read(read);
        }
    }

    /// Returns the results that are ready; reads up to the size of a message.
    fn finished(&mut self, context: &mut Context<'_>) -> Vec<pb::ReplicaResult> {
        while !self.writes.is_empty()
            && let Poll::Ready(Some(written)) = self.writes.poll_next_unpin(context)
        {
            self.ready.extend(written);
        }
        while !self.prefetches.is_empty()
            && let Poll::Ready(Some((reads, permit))) = self.prefetches.poll_next_unpin(context)
        {
            self.read_all(reads, &permit);
        }
        self.continue_reads(context);
        self.ready_bytes = 0;
        std::mem::take(&mut self.ready)
    }
}

impl<S, I> Replication<S, I>
where
    S: PeerService,
    I: Stream<Item = Result<pb::ReplicateRequest, Status>> + Unpin,
{
    /// Starts the requests of the next message. Returns whether there was one.
    fn start_next(&mut self, context: &mut Context<'_>) -> Result<bool, Status> {
        let Some(requests) = &mut self.requests else {
            return Ok(false);
        };

        match requests.poll_next_unpin(context) {
            Poll::Ready(Some(message)) => {
                self.start(message?)
                    .map_err(|error| status::of_message(&error))?;
                return Ok(true);
            }
            Poll::Ready(None) => self.requests = None,
            Poll::Pending => {}
        }
        Ok(false)
    }
}

impl<S, I> Stream for Replication<S, I>
where
    S: PeerService,
    I: Stream<Item = Result<pb::ReplicateRequest, Status>> + Unpin,
{
    type Item = Result<pb::ReplicateResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // Earlier reads come first, or large values of new messages could keep them waiting for
        // ever.
        self.continue_reads(context);

        // One message, then the results: a busy sender must not delay them.
        let mut has_read = false;
        for _ in 0..MESSAGES_PER_POLL {
            has_read = self.start_next(context)?;
            let results = self.finished(context);
            if !results.is_empty() {
                return Poll::Ready(Some(Ok(pb::ReplicateResponse { results })));
            }
            if !has_read {
                break;
            }
        }

        let is_idle = self.writes.is_empty() && self.prefetches.is_empty() && self.reads.is_empty();
        if self.requests.is_none() && is_idle {
            return Poll::Ready(None);
        }
        if let Poll::Ready(Some(())) = self.progress_reports.poll_next_unpin(context) {
            return Poll::Ready(Some(Ok(pb::ReplicateResponse::default())));
        }
        if has_read {
            // There may be another message.
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl<S, I> Unpin for Replication<S, I> {}

/// Keeps `permit` until `work` has ended.
fn holding<R>(
    permit: Permit,
    work: impl Future<Output = R> + Send + 'static,
) -> BoxFuture<'static, R> {
    Box::pin(work.inspect(move |_| drop(permit)))
}

fn copy(
    id: u64,
    part: &WantedPart,
    answer: Result<ReplicaAnswer, ReplicaError>,
) -> pb::ReplicaResult {
    let outcome = match answer {
        Ok(ReplicaAnswer::Copy(copy)) => Outcome::State(part.of(copy)),
        Ok(ReplicaAnswer::Same { marked }) => Outcome::SameAndMarked(marked),
        Err(error) => Outcome::Failure(error.into()),
    };
    pb::ReplicaResult {
        id,
        outcome: Some(outcome),
    }
}

async fn ask_encoded<S: PeerService>(
    service: Arc<S>,
    id: u64,
    fence: Fence,
    call: Encoded,
) -> pb::ReplicaResult {
    let answer = match call {
        Encoded::ForAcceptor(request) => service.ask_acceptor(fence, request).await,
        Encoded::PeerRequest(bytes) => {
            let request = PeerRequest::Repair(repair::Request::Ask(bytes));
            service.answer(fence, request).await.and_then(of_repair)
        }
    };
    let outcome = Some(Encoded::outcome_of(answer));
    pb::ReplicaResult { id, outcome }
}

async fn write_all<S: PeerService>(
    service: Arc<S>,
    ids: Vec<u64>,
    writes: Vec<ReplicaWrite>,
) -> Vec<pb::ReplicaResult> {
    let results = service.internal_put_all(writes).await;
    let result = |(id, result): (u64, Result<(), ReplicaError>)| match result {
        Ok(()) => pb::ReplicaResult { id, outcome: None },
        Err(error) => failure(id, error),
    };
    ids.into_iter().zip(results).map(result).collect()
}

fn failure(id: u64, error: ReplicaError) -> pb::ReplicaResult {
    let outcome = Some(Outcome::Failure(error.into()));
    pb::ReplicaResult { id, outcome }
}

/// After so many messages other tasks get a turn. A task that wakes itself also wakes an idle
/// thread, so it first looks whether a second message is there.
const MESSAGES_PER_POLL: usize = 2;
/// Size in bytes of copies at which a message is full.
const MESSAGE_BYTES: usize = 64 << 10;
