//! Replication stream to one node: requests that are ready at the same time share a message.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dynamokv_coordinator::{Fence, ReplicaError, RequestId};
use dynamokv_ring::NodeId;
use futures_util::stream;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};
use tonic::Request;

use super::failure::{lost, replica_error, unreachable};
use super::in_flight::InFlight;
use super::pool::Client;
use crate::pb::replica_result;
use crate::{Envelope, pb};

type Outcome = Result<Option<replica_result::Outcome>, ReplicaError>;

/// A stream, from the first request to its end. Dropping it closes it.
pub(super) struct Stream {
    to: NodeId,
    queue: SendQueue,
    task: AbortHandle,
}

impl Stream {
    pub(super) fn open(client: Client, to: NodeId, envelope: Option<Envelope>) -> Self {
        let queue = SendQueue::default();
        // A task of its own, so that its timer is not polled for each message.
        tokio::spawn(queue.clone().time_out_requests());
        let task = tokio::spawn(run(client, envelope, queue.clone())).abort_handle();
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

async fn run(mut client: Client, envelope: Option<Envelope>, queue: SendQueue) {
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
                    Ok(Some(message)) => queue.deliver(message.results),
                    Ok(None) => break lost("the peer ended the stream".to_owned()),
                    // Some of the requests may have been applied, whatever the status says.
                    Err(status) => break lost(replica_error(&status).to_string()),
                }
            }
        }
        Err(status) => replica_error(&status),
    };
    queue.end(&end);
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
    waiting: InFlight<(oneshot::Sender<Outcome>, Limit)>,
    /// When the one timer of all requests ends; no request has an earlier deadline.
    alarm: Option<Instant>,
}

/// The time that a request has.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    deadline: Instant,
    timeout: Duration,
}

impl Limit {
    pub(super) fn new(now: Instant, timeout: Duration) -> Self {
        let deadline = now + timeout.min(TIMEOUT_MAX);
        Self { deadline, timeout }
    }

    /// The error of a request that timed out: whether it was sent decides what is known.
    fn error(self, was_sent: bool) -> ReplicaError {
        if was_sent {
            lost(format!("no answer within {:?}", self.timeout))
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

    /// Queues a request. Fails at once if the queue is full.
    pub(super) fn send(
        self,
        fence: Fence,
        mut request: pb::ReplicaRequest,
        limit: Limit,
    ) -> Result<PendingRequest, ReplicaError> {
        if let Some(id) = RequestId::current() {
            request.request_id = id.as_str().to_owned();
        }
        let delta = request.delta.as_ref().map_or(0, bytes::Bytes::len);
        let bytes = request.key.len() + delta + REQUEST_BYTES;
        let (sender, outcome) = oneshot::channel();
        let mut requests = self.shared.requests.lock();
        if requests.unsent_bytes + bytes > UNSENT_BYTES_MAX && requests.unsent_bytes > 0 {
            return Err(ReplicaError::Failed(format!(
                "not sent: {} bytes are already queued for the node",
                requests.unsent_bytes
            )));
        }
        if !requests.is_open {
            return Err(unreachable("the stream has just ended".to_owned()));
        }
        let id = requests.waiting.push((sender, limit));
        if requests.alarm.is_none_or(|alarm| limit.deadline < alarm) {
            requests.alarm = Some(limit.deadline);
            self.shared.alarm_moved.notify_one();
        }
        request.id = id;
        requests.unsent_bytes += bytes;
        requests.unsent.push_back(QueuedRequest {
            fence,
            request,
            bytes,
        });
        drop(requests);
        self.shared.sender.wake();
        Ok(PendingRequest {
            queue: self,
            id,
            limit,
            outcome,
            is_answered: false,
        })
    }

    /// Fails each request at its deadline, until the queue ends. Requests that are answered in time
    /// cause one turn for each timeout, however many they are.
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
            // Requests that other tasks are about to queue join the message; this takes no time.
            tokio::task::yield_now().await;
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
            if let Some((waiting, _)) = requests.waiting.take(id) {
                // The caller may have stopped waiting.
                let _ = waiting.send(Ok(outcome));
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
        for (id, (waiting, _)) in waiting {
            let outcome = if id < sent_below || matches!(reason, ReplicaError::Unreachable(_)) {
                reason.clone()
            } else {
                unreachable(reason.to_string())
            };
            let _ = waiting.send(Err(outcome));
        }
    }
}

impl Requests {
    /// Fails the requests that are overdue. Returns the next deadline. O(requests).
    fn time_out(&mut self, now: Instant) -> Option<Instant> {
        if self.alarm? > now {
            return self.alarm;
        }
        let overdue = self.waiting.iter();
        let overdue = overdue.filter(|(_, (_, limit))| limit.deadline <= now);
        for id in overdue.map(|(id, _)| id).collect::<Vec<_>>() {
            if let Some((waiting, limit)) = self.waiting.take(id) {
                let _ = waiting.send(Err(limit.error(id < self.sent_below)));
            }
        }
        let deadlines = self.waiting.iter().map(|(_, (_, limit))| limit.deadline);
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

/// A request in flight. Dropping it cancels the request if it was not sent yet.
pub(super) struct PendingRequest {
    queue: SendQueue,
    id: u64,
    limit: Limit,
    outcome: oneshot::Receiver<Outcome>,
    is_answered: bool,
}

impl Future for PendingRequest {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        let mut outcome = Pin::new(&mut self.outcome).poll(context);
        // A timer of the caller with the same deadline may end before that of the queue. The caller
        // must still learn that the node did not answer.
        if outcome.is_pending()
            && let now = Instant::now()
            && now >= self.limit.deadline
        {
            self.queue.shared.requests.lock().time_out(now);
            outcome = Pin::new(&mut self.outcome).poll(context);
        }
        self.is_answered = outcome.is_ready();
        let closed = |_| Err(lost("the connection was closed".to_owned()));
        outcome.map(|outcome| outcome.unwrap_or_else(closed))
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        if !self.is_answered {
            self.queue.shared.requests.lock().waiting.take(self.id);
        }
    }
}

/// As good as none, and no overflow of an instant.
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

    fn within(ms: u64) -> Limit {
        Limit::new(Instant::now(), Duration::from_millis(ms))
    }

    #[tokio::test(start_paused = true)]
    async fn each_request_fails_at_its_own_deadline_and_tells_whether_it_was_sent() {
        let (queue, began) = (SendQueue::default(), Instant::now());
        let timer = tokio::spawn(queue.clone().time_out_requests());
        let send = |ms| {
            let sent = queue.clone().send(fence(0), Default::default(), within(ms));
            sent.unwrap().map(move |outcome| {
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
    async fn an_overdue_request_fails_before_the_timer_has_run() {
        let sent = SendQueue::default().send(fence(0), Default::default(), within(5));
        tokio::time::advance(Duration::from_millis(5)).await;
        let outcome = sent.unwrap().now_or_never();
        assert!(matches!(outcome, Some(Err(ReplicaError::Unreachable(_)))));
    }

    proptest! {
        /// Compares with a plain list of the queued requests.
        #[test]
        fn each_request_is_sent_once_in_order_or_not_at_all(steps in prop::collection::vec(step(), 1..60)) {
            let queue = SendQueue::default();
            let mut in_flight: Vec<PendingRequest> = Vec::new();
            let mut cancelled = BTreeSet::new();
            let mut expected = VecDeque::new();
            let mut sent = BTreeSet::new();
            for step in steps {
                match step {
                    Step::Send { number, bytes } => {
                        let delta = Some(vec![0; bytes].into());
                        let request = pb::ReplicaRequest { delta, ..Default::default() };
                        let waiting = queue.clone().send(fence(number), request, within(3_600_000)).unwrap();
                        expected.push_back((waiting.id, number, bytes));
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
                        cancelled.insert(waiting.id);
                    }
                    Step::Answer(which) if !sent.is_empty() => {
                        let id = *which.get(&Vec::from_iter(sent.iter().copied()));
                        queue.deliver(vec![pb::ReplicaResult { id, outcome: None }]);
                        if let Some(at) = in_flight.iter().position(|waiting| waiting.id == id) {
                            let answered = in_flight.swap_remove(at);
                            prop_assert_eq!(answered.now_or_never(), Some(Ok(None)));
                        }
                    }
                    Step::Cancel(_) | Step::Answer(_) => {}
                }
            }
            queue.end(&lost("over".to_owned()));
            for mut waiting in in_flight {
                let outcome = (&mut waiting).now_or_never().unwrap().unwrap_err();
                prop_assert_eq!(matches!(outcome, ReplicaError::Lost(_)), sent.contains(&waiting.id));
                prop_assert!(matches!(outcome, ReplicaError::Lost(_) | ReplicaError::Unreachable(_)));
            }
            prop_assert!(queue.clone().send(fence(0), pb::ReplicaRequest::default(), within(1)).is_err());
            prop_assert_eq!(queue.shared.requests.lock().waiting.take_all().count(), 0);
        }
    }
}
