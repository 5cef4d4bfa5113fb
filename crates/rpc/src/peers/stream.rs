//! Replication stream to one node: requests that are ready at the same time share a message.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dynamokv_coordinator::{Fence, ReplicaError, RequestId};
use dynamokv_ring::NodeId;
use futures_util::stream;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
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
        let task = tokio::spawn(run(client, envelope, queue.clone())).abort_handle();
        Self { to, queue, task }
    }

    pub(super) fn is_open_to(&self, node: NodeId) -> bool {
        self.to == node && self.queue.shared.requests.lock().is_open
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
}

impl Default for Shared {
    fn default() -> Self {
        let requests = Requests {
            is_open: true,
            sent_below: 0,
            unsent: VecDeque::new(),
            unsent_bytes: 0,
            waiting: InFlight::default(),
        };
        Self {
            requests: Mutex::new(requests),
            sender: AtomicWaker::new(),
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
    waiting: InFlight<oneshot::Sender<Outcome>>,
}

struct QueuedRequest {
    fence: Fence,
    request: pb::ReplicaRequest,
    bytes: usize,
}

impl SendQueue {
    /// Queues a request. Fails at once if the queue is full.
    pub(super) fn send(
        &self,
        fence: Fence,
        mut request: pb::ReplicaRequest,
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
        let id = requests.waiting.push(sender);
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
            queue: self.clone(),
            id,
            outcome,
            is_answered: false,
        })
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
            if let Some(waiting) = requests.waiting.take(id) {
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
        for (id, waiting) in waiting {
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
    outcome: oneshot::Receiver<Outcome>,
    is_answered: bool,
}

impl PendingRequest {
    pub(super) async fn outcome(&mut self) -> Outcome {
        let outcome = (&mut self.outcome).await;
        self.is_answered = true;
        match outcome {
            Ok(outcome) => outcome,
            Err(_) => Err(lost("the connection was closed".to_owned())),
        }
    }

    /// The error of a request that timed out: whether it was sent decides what is known.
    pub(super) fn time_out(self, waited: Duration) -> ReplicaError {
        if self.id < self.queue.shared.requests.lock().sent_below {
            lost(format!("no answer within {waited:?}"))
        } else {
            unreachable(format!("not sent within {waited:?}"))
        }
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        if !self.is_answered {
            self.queue.shared.requests.lock().waiting.take(self.id);
        }
    }
}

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
                        let waiting = queue.send(fence(number), request).unwrap();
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
                        let id = waiting.id;
                        let lost = matches!(waiting.time_out(Duration::ZERO), ReplicaError::Lost(_));
                        prop_assert_eq!(lost, sent.contains(&id));
                        cancelled.insert(id);
                    }
                    Step::Answer(which) if !sent.is_empty() => {
                        let id = *which.get(&Vec::from_iter(sent.iter().copied()));
                        queue.deliver(vec![pb::ReplicaResult { id, outcome: None }]);
                        if let Some(at) = in_flight.iter().position(|waiting| waiting.id == id) {
                            let mut answered = in_flight.swap_remove(at);
                            prop_assert_eq!(answered.outcome().now_or_never(), Some(Ok(None)));
                        }
                    }
                    Step::Cancel(_) | Step::Answer(_) => {}
                }
            }
            queue.end(&lost("over".to_owned()));
            for mut waiting in in_flight {
                let outcome = waiting.outcome().now_or_never().unwrap().unwrap_err();
                prop_assert_eq!(matches!(outcome, ReplicaError::Lost(_)), sent.contains(&waiting.id));
                prop_assert!(matches!(outcome, ReplicaError::Lost(_) | ReplicaError::Unreachable(_)));
            }
            prop_assert!(queue.send(fence(0), pb::ReplicaRequest::default()).is_err());
            prop_assert_eq!(queue.shared.requests.lock().waiting.take_all().count(), 0);
        }
    }
}
