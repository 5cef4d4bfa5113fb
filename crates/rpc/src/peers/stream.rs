//! The sending side of the *replication stream*: the one gRPC stream that carries this node's reads
//! and writes to another node. Requests that are ready at the same time share a message.
//!
//! Callers put lists of requests into the `SendQueue`. One task sends them, and delivers each
//! answer to the *mailbox* of its list. Another task fails the overdue ones, by a single timer, the
//! *alarm*.
//!
//! A message has one *fence*, which tells which ring its requests were routed by. A response
//! without results is a *progress report*: a large request is still arriving (see `slow_messages`).

use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use dynamokv_coordinator::{Fence, ReplicaError, RequestId};
use dynamokv_ring::NodeId;
use futures_util::stream::{self, StreamExt};
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};
use tonic::Request;

use super::channel::{PeerChannel, Progress};
use super::failure::{cause, lost, replica_error, unreachable};
use super::in_flight::InFlight;
use crate::pb::dynamo_rpc_client::DynamoRpcClient;
use crate::pb::replica_result;
use crate::{Envelope, Linger, pb};

/// The answer to one request. A write that was stored has `Ok(None)`.
pub(super) type Outcome = Result<Option<replica_result::Outcome>, ReplicaError>;

/// A stream, from the first request to its end. Dropping it closes it.
pub(super) struct Stream {
    to: NodeId,
    queue: SendQueue,
    task: AbortHandle,
}

impl Stream {
    pub(super) fn open(
        client: DynamoRpcClient<PeerChannel>,
        progress: Progress,
        to: NodeId,
        envelope: Option<Envelope>,
    ) -> Self {
        let queue = SendQueue::default();
        // A task of its own, so that its timer is not polled for each message.
        tokio::spawn(queue.clone().time_out_requests());
        let task = tokio::spawn(run(client, progress, envelope, queue.clone())).abort_handle();
        Self { to, queue, task }
    }

    pub(super) fn is_open_to(&self, node: NodeId) -> bool {
        self.to == node && self.queue.is_open()
    }

    pub(super) fn queue(&self) -> SendQueue {
        self.queue.clone()
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.task.abort();
        self.queue
            .end(&lost("the connection was closed".to_owned()));
    }
}

/// Sends the queued requests and delivers their answers, until the stream ends.
async fn run(
    mut client: DynamoRpcClient<PeerChannel>,
    progress: Progress,
    envelope: Option<Envelope>,
    queue: SendQueue,
) {
    let messages = stream::unfold(queue.clone(), |queue| async move {
        Some((queue.message().await, queue))
    });
    let mut request = Request::new(messages);
    if let Some(envelope) = envelope {
        envelope.write(request.metadata_mut());
    }
    let end = match client.replicate(request).await {
        Ok(response) => {
            let mut answers = response.into_inner();
            loop {
                match answers.message().await {
                    Ok(Some(progress_report)) if progress_report.results.is_empty() => {
                        progress.note()
                    }
                    Ok(Some(message)) => queue.deliver(message.results),
                    Ok(None) => break lost("the peer ended the stream".to_owned()),
                    // Some of the requests may have been applied, whatever the status says.
                    Err(status) => break lost(cause(replica_error(&status))),
                }
            }
        }
        Err(status) => replica_error(&status),
    };
    queue.end(&end);
}

/// Notes the progress reports of a connection on a stream without requests. Never completes.
pub(super) async fn listen(
    mut client: DynamoRpcClient<PeerChannel>,
    progress: Progress,
    envelope: Option<Envelope>,
) -> ! {
    // The server ends the stream with its requests, and those end when this future is dropped.
    let (_open, closed) = oneshot::channel::<()>();
    let mut request = Request::new(stream::pending().take_until(closed));
    if let Some(envelope) = envelope {
        envelope.write(request.metadata_mut());
    }

    if let Ok(mut progress_reports) = client.replicate(request).await {
        while let Ok(Some(_)) = progress_reports.get_mut().message().await {
            progress.note();
        }
    }
    pending().await
}

/// Requests that are queued or wait for their answers. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct SendQueue {
    shared: Arc<Shared>,
}

struct Shared {
    requests: Mutex<Requests>,
    /// Wakes the sending half of the stream.
    sender: AtomicWaker,
    /// Wakes the task that times requests out.
    alarm_moved: Notify,
}

impl Default for Shared {
    fn default() -> Self {
        let requests = Requests {
            is_open: true,
            sent_below: 0,
            unsent: VecDeque::new(),
            unsent_bytes: 0,
            waiting: InFlight::default(),
            alarm: None,
            linger: Linger::default(),
        };
        Self {
            requests: Mutex::new(requests),
            sender: AtomicWaker::new(),
            alarm_moved: Notify::new(),
        }
    }
}

struct Requests {
    is_open: bool,
    /// Requests with lower ids have been sent.
    sent_below: u64,
    /// In the order of their ids. Cancelled ones are skipped.
    unsent: VecDeque<QueuedRequest>,
    unsent_bytes: usize,
    waiting: InFlight<Waiting>,
    /// When the one timer of all requests ends; no request has an earlier deadline.
    alarm: Option<Instant>,
    /// Decides whether a message waits briefly for further requests.
    linger: Linger,
}

/// A request that waits for its outcome.
struct Waiting {
    mailbox: Arc<Mailbox>,
    /// The position of the request in its list.
    index: usize,
    limit: Limit,
}

impl Waiting {
    fn end(self, outcome: Outcome) {
        self.mailbox.push(self.index, outcome);
    }
}

/// The outcomes of one list of requests, and the task that waits for them.
struct Mailbox(Mutex<(Outcomes, Option<Waker>)>);

/// Each with the index of its request.
type Outcomes = VecDeque<(usize, Outcome)>;

impl Mailbox {
    fn push(&self, index: usize, outcome: Outcome) {
        let (outcomes, waker) = &mut *self.0.lock();
        outcomes.push_back((index, outcome));
        if let Some(waker) = waker.take() {
            waker.wake();
        }
    }

    /// If there is no outcome, the next one wakes the task.
    fn pop(&self, context: &Context<'_>) -> Option<(usize, Outcome)> {
        let (outcomes, waker) = &mut *self.0.lock();
        let outcome = outcomes.pop_front();
        if outcome.is_none() {
            waker
                .get_or_insert_with(|| context.waker().clone())
                .clone_from(context.waker());
        }
        outcome
    }
}

/// The time that a request has.
#[derive(Clone, Copy)]
struct Limit {
    deadline: Instant,
    timeout: Duration,
}

impl Limit {
    fn new(now: Instant, timeout: Duration) -> Self {
        let deadline = now + timeout.min(TIMEOUT_MAX);
        Self { deadline, timeout }
    }

    /// The error of a request that timed out: whether it was sent decides what is known.
    fn error(self, was_sent: bool) -> ReplicaError {
        if was_sent {
            lost(format!("timed out after {:?}", self.timeout))
        } else {
            unreachable(format!("not sent within {:?}", self.timeout))
        }
    }
}

struct QueuedRequest {
    fence: Fence,
    request: pb::ReplicaRequest,
    bytes: usize,
}

impl SendQueue {
    pub(super) fn is_open(&self) -> bool {
        self.shared.requests.lock().is_open
    }

    /// Queues a list of requests, each with its timeout from `now`. One that finds the queue full
    /// fails at once.
    pub(super) fn send(
        self,
        now: Instant,
        list: impl ExactSizeIterator<Item = (Fence, pb::ReplicaRequest, Duration)>,
    ) -> PendingList {
        let missing = list.len();
        let request_id = RequestId::current();
        let mailbox = Mailbox(Mutex::new((VecDeque::with_capacity(missing), None)));
        let mailbox = Arc::new(mailbox);
        let mut deadline = now + TIMEOUT_MAX;
        let mut requests = self.shared.requests.lock();
        if !requests.waiting.is_empty() {
            // Requests overlap, so it pays for the next messages to wait briefly for more.
            requests.linger.note_overlap();
        }

        let first = requests.waiting.next_id();
        for (index, (fence, mut request, timeout)) in list.enumerate() {
            if let Some(id) = &request_id {
                request.request_id = id.as_str().to_owned();
            }
            let mailbox = Arc::clone(&mailbox);
            let limit = Limit::new(now, timeout);
            deadline = deadline.min(limit.deadline);
            let waiting = Waiting {
                mailbox,
                index,
                limit,
            };
            requests.push(fence, request, waiting);
        }
        let ids = first..requests.waiting.next_id();
        if requests.alarm.is_none_or(|alarm| deadline < alarm) {
            requests.alarm = Some(deadline);
            self.shared.alarm_moved.notify_one();
        }
        drop(requests);
        self.shared.sender.wake();
        PendingList {
            queue: self,
            ids,
            deadline,
            mailbox,
            missing,
        }
    }

    /// Fails each request at its deadline, until the queue ends. While requests are answered in
    /// time, this task wakes only once in each timeout, however many they are.
    async fn time_out_requests(self) {
        while self.is_open() {
            let alarm = self.shared.requests.lock().time_out(Instant::now());
            let moved = self.shared.alarm_moved.notified();
            match alarm {
                Some(alarm) => drop(timeout_at(alarm, moved).await),
                None => moved.await,
            }
        }
    }

    /// Returns the next message: the queued requests that have the same fence.
    async fn message(&self) -> pb::ReplicateRequest {
        loop {
            poll_fn(|context| self.poll_unsent(context)).await;
            if self.shared.requests.lock().linger.next_message() {
                tokio::task::yield_now().await;
            }
            if let Some(message) = self.shared.requests.lock().take_message() {
                return message;
            }
        }
    }

    /// Ready when a request is queued.
    fn poll_unsent(&self, context: &mut Context<'_>) -> Poll<()> {
        let is_empty = || self.shared.requests.lock().unsent.is_empty();
        if is_empty() {
            self.shared.sender.register(context.waker());
            // Check again: a request queued in between did not wake this task.
            if is_empty() {
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }

    fn deliver(&self, results: Vec<pb::ReplicaResult>) {
        let mut requests = self.shared.requests.lock();
        for pb::ReplicaResult { id, outcome } in results {
            if let Some(waiting) = requests.waiting.take(id) {
                waiting.end(Ok(outcome));
            }
        }
    }

    /// Ends the queue: fails all requests. Those never sent are known not to be applied.
    fn end(&self, reason: &ReplicaError) {
        let (waiting, sent_below) = {
            let mut requests = self.shared.requests.lock();
            requests.is_open = false;
            requests.unsent.clear();
            requests.unsent_bytes = 0;
            (requests.waiting.take_all(), requests.sent_below)
        };
        self.shared.alarm_moved.notify_one();
        for (id, waiting) in waiting {
            // A request that was never sent cannot have been applied, whatever ended the stream.
            let outcome = if id < sent_below || matches!(reason, ReplicaError::Unreachable(_)) {
                reason.clone()
            } else {
                unreachable(cause(reason.clone()))
            };
            waiting.end(Err(outcome));
        }
    }
}

impl Requests {
    fn push(&mut self, fence: Fence, mut request: pb::ReplicaRequest, waiting: Waiting) {
        let delta = request.delta.as_ref().map_or(0, bytes::Bytes::len);
        let bytes = request.key.len() + delta + REQUEST_BYTES;
        // An empty queue takes a request of any size.
        if self.unsent_bytes + bytes > UNSENT_BYTES_MAX && self.unsent_bytes > 0 {
            return waiting.end(Err(ReplicaError::Failed(format!(
                "not sent: {} bytes are already queued for the node",
                self.unsent_bytes
            ))));
        }
        if !self.is_open {
            return waiting.end(Err(unreachable("the stream has just ended".to_owned())));
        }
        request.id = self.waiting.push(waiting);
        self.unsent_bytes += bytes;
        self.unsent.push_back(QueuedRequest {
            fence,
            request,
            bytes,
        });
    }

    /// Fails the requests that are overdue. Returns the next deadline. O(requests).
    fn time_out(&mut self, now: Instant) -> Option<Instant> {
        if self.alarm? > now {
            return self.alarm;
        }
        let overdue = self.waiting.iter();
        let overdue = overdue.filter(|(_, waiting)| waiting.limit.deadline <= now);
        for id in overdue.map(|(id, _)| id).collect::<Vec<_>>() {
            if let Some(waiting) = self.waiting.take(id) {
                let error = waiting.limit.error(id < self.sent_below);
                waiting.end(Err(error));
            }
        }
        let deadlines = self
            .waiting
            .iter()
            .map(|(_, waiting)| waiting.limit.deadline);
        self.alarm = deadlines.min();
        self.alarm
    }

    fn take_message(&mut self) -> Option<pb::ReplicateRequest> {
        let mut message: Option<pb::ReplicateRequest> = None;
        let capacity = self.unsent.len().min(MESSAGE_REQUESTS);
        let mut of = None;
        let mut bytes = 0;
        while bytes < MESSAGE_BYTES
            && let Some(next) = self.unsent.pop_front()
        {
            // A request that was cancelled or has timed out is dropped unsent.
            let is_pending = self.waiting.contains(next.request.id);
            if is_pending && of.is_some_and(|fence| fence != next.fence) {
                self.unsent.push_front(next);
                break;
            }
            self.unsent_bytes -= next.bytes;
            if !is_pending {
                continue;
            }
            self.sent_below = next.request.id + 1;
            bytes += next.bytes;
            of = Some(next.fence);
            message
                .get_or_insert_with(|| pb::ReplicateRequest {
                    fence: Some(next.fence.into()),
                    requests: Vec::with_capacity(capacity),
                })
                .requests
                .push(next.request);
        }
        message
    }
}

/// The outcomes of a list of requests, each with its index. Dropping it cancels those that were not
/// sent yet.
pub(super) struct PendingList {
    queue: SendQueue,
    ids: Range<u64>,
    /// The earliest deadline of the requests.
    deadline: Instant,
    mailbox: Arc<Mailbox>,
    missing: usize,
}

impl stream::Stream for PendingList {
    type Item = (usize, Outcome);

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.missing == 0 {
            return Poll::Ready(None);
        }
        let outcome = self.mailbox.pop(context).or_else(|| {
            // A timer of the caller with the same deadline may end before that of the queue. The
            // caller must still learn that the node did not answer.
            let now = Some(Instant::now()).filter(|now| *now >= self.deadline)?;
            self.queue.shared.requests.lock().time_out(now);
            self.mailbox.pop(context)
        });
        self.missing -= usize::from(outcome.is_some());
        outcome.map_or(Poll::Pending, |outcome| Poll::Ready(Some(outcome)))
    }
}

impl Drop for PendingList {
    fn drop(&mut self) {
        if self.missing > 0 {
            let mut requests = self.queue.shared.requests.lock();
            self.ids
                .clone()
                .for_each(|id| drop(requests.waiting.take(id)));
        }
    }
}

/// Longest timeout: in effect unlimited, but short enough not to overflow an `Instant`.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 86_400);
/// Size in bytes at which a message is full.
const MESSAGE_BYTES: usize = 64 << 10;
/// Initial capacity of a message.
const MESSAGE_REQUESTS: usize = 64;
/// Greatest size in bytes of the queue for one node.
const UNSENT_BYTES_MAX: usize = 16 << 20;
/// Size of a request in bytes beside its key and delta.
const REQUEST_BYTES: usize = 64;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use dynamokv_coordinator::replication::batch::only;
    use futures_util::FutureExt;
    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone)]
    enum Step {
        Send { number: u64, bytes: usize },
        TakeMessage,
        Cancel(prop::sample::Index),
        Answer(prop::sample::Index),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => (0..3_u64, 0..40_000_usize).prop_map(|(number, bytes)| Step::Send { number, bytes }),
            2 => Just(Step::TakeMessage),
            1 => any::<prop::sample::Index>().prop_map(Step::Cancel),
            1 => any::<prop::sample::Index>().prop_map(Step::Answer),
        ]
    }

    fn fence(number: u64) -> Fence {
        Fence {
            cluster: 1,
            number,
            fingerprint: 1,
            seen: number,
        }
    }

    fn send(queue: &SendQueue, number: u64, request: pb::ReplicaRequest, ms: u64) -> PendingList {
        let list = [(fence(number), request, Duration::from_millis(ms))];
        queue.clone().send(Instant::now(), list.into_iter())
    }

    #[tokio::test(start_paused = true)]
    async fn the_requests_of_a_list_end_each_on_its_own_and_are_cancelled_together() {
        let queue = SendQueue::default();
        let request = |(bytes, ms)| {
            let delta = Some(vec![0; bytes].into());
            let request = pb::ReplicaRequest {
                delta,
                ..Default::default()
            };
            (fence(0), request, Duration::from_millis(ms))
        };
        let list = [(1, 50), (UNSENT_BYTES_MAX, 50), (1, 5), (1, 50), (1, 50)].map(request);
        let mut list = queue.clone().send(Instant::now(), list.into_iter());
        let mut next = || list.next().now_or_never().flatten();
        assert!(matches!(next(), Some((1, Err(ReplicaError::Failed(_))))));
        let id = queue.message().await.requests[2].id;
        queue.deliver(vec![pb::ReplicaResult { id, outcome: None }]);
        assert_eq!((next(), next()), (Some((3, Ok(None))), None));
        tokio::time::advance(Duration::from_millis(5)).await;
        assert!(matches!(next(), Some((2, Err(ReplicaError::Lost(_))))));
        drop(list);
        assert_eq!(queue.shared.requests.lock().waiting.iter().count(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn each_request_fails_at_its_own_deadline_and_tells_whether_it_was_sent() {
        let queue = SendQueue::default();
        let began = Instant::now();
        let timer = tokio::spawn(queue.clone().time_out_requests());
        let send = |ms| {
            only(send(&queue, 0, Default::default(), ms)).map(move |outcome| {
                let was_sent = matches!(outcome.unwrap_err(), ReplicaError::Lost(_));
                (began.elapsed().as_millis(), was_sent)
            })
        };
        let long = tokio::spawn(send(900));
        drop(send(10));
        assert_eq!(queue.message().await.requests.len(), 1);
        let unsent = futures_util::future::join(send(300), send(100));
        assert_eq!(unsent.await, ((300, false), (100, false)));
        assert_eq!(long.await.unwrap(), (900, true));
        assert!(queue.shared.requests.lock().take_message().is_none());
        assert_eq!(send(50).await, (950, false));
        queue.end(&lost("over".to_owned()));
        timer.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_waits_for_other_tasks_only_while_requests_overlap() {
        let queue = SendQueue::default();
        let waits = async |requests: usize| {
            let request = |_| send(&queue, 0, Default::default(), 5);
            let _in_flight: Vec<_> = (0..requests).map(request).collect();
            let mut message = std::pin::pin!(queue.message());
            let waits = message.as_mut().now_or_never().is_none();
            if waits {
                assert_eq!(message.await.requests.len(), requests);
            }
            waits
        };

        // The first request of a burst is alone, and must wait for the rest.
        for (requests, expected) in [(1, false), (1, false), (5, true), (1, true), (1, false)] {
            assert_eq!(waits(requests).await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_overdue_request_fails_before_the_timer_has_run() {
        let sent = send(&SendQueue::default(), 0, Default::default(), 5);
        tokio::time::advance(Duration::from_millis(5)).await;
        let outcome = only(sent).now_or_never();
        assert!(matches!(outcome, Some(Err(ReplicaError::Unreachable(_)))));
    }

    proptest! {
        /// Compares with a plain list of the queued requests.
        #[test]
        fn each_request_is_sent_once_in_order_or_not_at_all(steps in prop::collection::vec(step(), 1..60)) {
            let queue = SendQueue::default();
            let mut in_flight: Vec<PendingList> = Vec::new();
            let mut cancelled = BTreeSet::new();
            let mut expected = VecDeque::new();
            let mut sent = BTreeSet::new();
            for step in steps {
                match step {
                    Step::Send { number, bytes } => {
                        let delta = Some(vec![0; bytes].into());
                        let request = pb::ReplicaRequest { delta, ..Default::default() };
                        let waiting = send(&queue, number, request, 3_600_000);
                        expected.push_back((waiting.ids.start, number, bytes));
                        in_flight.push(waiting);
                    }
                    Step::TakeMessage => {
                        expected.retain(|(id, ..)| !cancelled.contains(id));
                        let message = queue.shared.requests.lock().take_message();
                        prop_assert_eq!(message.is_some(), !expected.is_empty());
                        let Some(message) = message else { continue };
                        let of = message.fence.unwrap().number;
                        let mut bytes = 0;
                        for request in &message.requests {
                            prop_assert!(bytes < MESSAGE_BYTES);
                            let (id, number, delta) = expected.pop_front().unwrap();
                            prop_assert_eq!((request.id, of), (id, number));
                            sent.insert(id);
                            bytes += delta + REQUEST_BYTES;
                        }
                        // The message is full, or the next request has another fence.
                        let fits = expected.front().is_some_and(|(_, number, _)| *number == of);
                        prop_assert!(bytes >= MESSAGE_BYTES || !fits);
                    }
                    Step::Cancel(which) if !in_flight.is_empty() => {
                        let waiting = in_flight.swap_remove(which.index(in_flight.len()));
                        cancelled.insert(waiting.ids.start);
                    }
                    Step::Answer(which) if !sent.is_empty() => {
                        let id = *which.get(&Vec::from_iter(sent.iter().copied()));
                        queue.deliver(vec![pb::ReplicaResult { id, outcome: None }]);
                        if let Some(at) = in_flight.iter().position(|waiting| waiting.ids.start == id) {
                            let answered = in_flight.swap_remove(at);
                            prop_assert_eq!(only(answered).now_or_never(), Some(Ok(None)));
                        }
                    }
                    Step::Cancel(_) | Step::Answer(_) => {}
                }
            }
            queue.end(&lost("over".to_owned()));
            for mut waiting in in_flight {
                let outcome = only(&mut waiting).now_or_never().unwrap().unwrap_err();
                prop_assert_eq!(matches!(outcome, ReplicaError::Lost(_)), sent.contains(&waiting.ids.start));
                prop_assert!(matches!(outcome, ReplicaError::Lost(_) | ReplicaError::Unreachable(_)));
            }
            prop_assert!(only(send(&queue, 0, Default::default(), 1_000)).now_or_never().unwrap().is_err());
            prop_assert_eq!(queue.shared.requests.lock().waiting.take_all().count(), 0);
        }
    }
}
