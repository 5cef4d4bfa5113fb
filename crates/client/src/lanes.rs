//! Streams to the nodes, which operations of the same moment share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dynamokv_proto::pb;
use dynamokv_ring::NodeId;
use futures_util::StreamExt;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::mutex::Mutex;
use crate::shared::Shared;
use crate::transport::{AttemptError, Cause, Reply, Request, Transport};

/// One stream to each node, opened when it is needed and closed when it is idle.
#[derive(Default)]
pub(crate) struct Lanes(Mutex<BTreeMap<NodeId, Lane>>);

/// The stream to one node.
#[derive(Clone)]
struct Lane {
    address: String,
    jobs: Sender<Queued>,
    /// Number of operations that were sent and not answered.
    unanswered: Arc<AtomicUsize>,
}

/// An operation in the queue of a lane.
struct Queued {
    operation: pb::Operation,
    bytes: usize,
    answer: ResponseSender,
}

/// Sends the response to an operation.
type ResponseSender = oneshot::Sender<Result<Reply, AttemptError>>;

/// The response to an operation that was sent.
pub(crate) struct Response {
    answer: oneshot::Receiver<Result<Reply, AttemptError>>,
    timeout: Duration,
}

impl Response {
    /// Waits for the response, at most for the timeout of the operation.
    pub(crate) async fn receive(self) -> Result<Reply, AttemptError> {
        match timeout(self.timeout, self.answer).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(AttemptError::new(Cause::Lost, "the stream was closed")),
            Err(_) => Err(AttemptError::silent(self.timeout)),
        }
    }
}

impl Lanes {
    /// Queues an operation for a node. Returns `None` if the lane already has `max` operations, or
    /// cannot take another one.
    pub(crate) fn send<T: Transport>(
        &self,
        shared: &Arc<Shared<T>>,
        (node, address): (NodeId, &str),
        request: Request,
        timeout: Duration,
        max: usize,
    ) -> Option<Response> {
        let lane = self.lane(shared, node, address);
        let queued = lane.jobs.max_capacity() - lane.jobs.capacity();
        if queued + lane.unanswered.load(Relaxed) >= max {
            return None;
        }
        let (sender, answer) = oneshot::channel();
        let queued = Queued {
            bytes: request.bytes(),
            operation: request.within(timeout).into(),
            answer: sender,
        };
        lane.jobs.try_send(queued).ok()?;
        Some(Response { answer, timeout })
    }

    fn lane<T: Transport>(&self, shared: &Arc<Shared<T>>, node: NodeId, address: &str) -> Lane {
        let mut lanes = self.0.lock();
        if let Some(lane) = lanes.get(&node)
            && lane.address == address
            && !lane.jobs.is_closed()
        {
            return lane.clone();
        }
        let (jobs, waiting) = mpsc::channel(QUEUE_MAX);
        let (messages, outgoing) = mpsc::channel(MESSAGES_MAX);
        let incoming = shared.transport.pipeline(address, outgoing);
        let incoming = incoming.err_into().boxed();
        let lane = Lane {
            address: address.to_owned(),
            jobs,
            unanswered: Arc::default(),
        };
        let unanswered = Arc::clone(&lane.unanswered);
        let client = Arc::downgrade(shared);
        tokio::spawn(run(client, node, incoming, messages, waiting, unanswered));
        lanes.insert(node, lane.clone());
        lane
    }
}

/// Runs the stream of one lane until there are no more operations or it breaks. Operations still
/// waiting then fail.
async fn run<T: Transport>(
    client: Weak<Shared<T>>,
    node: NodeId,
    mut incoming: BoxStream<'static, Result<pb::PipelineResponse, AttemptError>>,
    messages: Sender<pb::PipelineRequest>,
    mut jobs: Receiver<Queued>,
    unanswered: Arc<AtomicUsize>,
) {
    let mut waiting = BTreeMap::new();
    let mut first = None;
    let mut next_id = 0;
    let mut messages = Some(messages);
    let reason = loop {
        unanswered.store(waiting.len(), Relaxed);
        tokio::select! {
            biased;
            response = incoming.next() => match response {
                Some(Ok(response)) => {
                    if let Some(client) = client.upgrade() {
                        let version = Some(response.topology).filter(|version| *version != 0);
                        client.note_topology(node, version);
                    }
                    complete(&mut waiting, response);
                }
                Some(Err(failed)) => break failed,
                // A node that stops ends the stream after it has answered all that it has read.
                None => break AttemptError::new(Cause::NotSent, "the node has ended the stream"),
            },
            message = collect(&mut jobs, &mut first, messages.as_ref(), &mut waiting, &mut next_id),
                if messages.is_some() =>
            {
                // The node ends its side after the last response.
                if !message {
                    messages = None;
                }
            }
        }
    };
    drop(incoming);
    jobs.close();
    let refuse = |sent: Queued| {
        let never = AttemptError::new(Cause::NotSent, reason.failure.message.clone());
        let _ = sent.answer.send(Err(never));
    };
    first.map(refuse);
    while let Some(sent) = jobs.recv().await {
        refuse(sent);
    }
    for answer in waiting.into_values() {
        // The caller may have stopped waiting.
        let _: Result<(), _> = oneshot::Sender::send(answer, Err(reason.clone()));
    }
}

/// Sends the queued operations in one message. Returns whether more may follow. Cancel-safe:
/// `first` keeps an operation already taken.
async fn collect(
    jobs: &mut Receiver<Queued>,
    first: &mut Option<Queued>,
    messages: Option<&Sender<pb::PipelineRequest>>,
    waiting: &mut BTreeMap<u64, ResponseSender>,
    next_id: &mut u64,
) -> bool {
    let Some(messages) = messages else {
        return false;
    };
    let Ok(slot) = messages.reserve().await else {
        return false;
    };
    if first.is_none() {
        *first = match timeout(IDLE, jobs.recv()).await {
            Ok(job) => job,
            Err(_) => {
                // Operations that are queued by now are still sent; later ones open another stream.
                jobs.close();
                jobs.recv().await
            }
        };
        if first.is_none() {
            return false;
        }
        // Operations that other tasks are about to submit join the message; this takes no time.
        tokio::task::yield_now().await;
    }
    let (mut operations, mut bytes) = (Vec::new(), 0);
    let mut job = first.take();
    while let Some(sent) = job.take() {
        let id = *next_id;
        *next_id += 1;
        bytes += sent.bytes;
        waiting.insert(id, sent.answer);
        let operation = Some(sent.operation);
        operations.push(pb::NumberedOperation { id, operation });
        if operations.len() < OPERATIONS_MAX && bytes < MESSAGE_BYTES {
            job = jobs.try_recv().ok();
        }
    }
    slot.send(pb::PipelineRequest { operations });
    true
}

fn complete(waiting: &mut BTreeMap<u64, ResponseSender>, response: pb::PipelineResponse) {
    for pb::NumberedResult { id, result } in response.results {
        if let Some(answer) = waiting.remove(&id) {
            // The caller may have stopped waiting.
            let _: Result<(), _> = answer.send(Reply::of(result.unwrap_or_default()));
        }
    }
}

/// Queue length of a lane; further operations are sent separately.
const QUEUE_MAX: usize = 4_096;
/// Time without operations after which a stream is closed, since nodes count it as a request.
const IDLE: Duration = Duration::from_secs(1);
const MESSAGES_MAX: usize = 4;
const OPERATIONS_MAX: usize = 128;
/// Size in bytes at which a message is sent. Nodes accept 8 MiB, and more if values may be larger.
const MESSAGE_BYTES: usize = 256 << 10;
