//! Multiplexes concurrent operations over one gRPC stream to each node.
//!
//! A *lane* is such a stream, with its queue and the task that runs it. The task sends the queued
//! operations in batches, and matches replies to operations by their ids.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dynamokv_proto::pb;
use dynamokv_ring::NodeId;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::cluster;
use crate::mutex::Mutex;
use crate::shared::Shared;
use crate::transport::{AttemptError, Cause, Transport};
use crate::wire::{Received, bytes_of, limit_timeout};

/// One stream to each node, opened when it is needed and closed when it is idle.
#[derive(Default)]
pub(crate) struct Lanes(Mutex<BTreeMap<NodeId, Lane>>);

/// The stream to one node.
#[derive(Clone)]
struct Lane {
    address: String,
    /// The id of the cluster that the stream has named when it was opened.
    cluster: u64,
    /// The queue of operations that wait to be sent.
    jobs: Sender<Queued>,
    traffic: Arc<Traffic>,
}

/// What the task of a lane tells its senders.
#[derive(Default)]
struct Traffic {
    /// Number of operations that were sent and not answered.
    unanswered: AtomicUsize,
    has_replied: AtomicBool,
}

/// An operation in the queue of a lane.
struct Queued {
    call: pb::Call,
    answer: ResponseSender,
}

/// Sends the response to an operation.
type ResponseSender = oneshot::Sender<Result<Received, AttemptError>>;

/// The response to an operation that was sent.
pub(crate) struct Response {
    answer: oneshot::Receiver<Result<Received, AttemptError>>,
    timeout: Duration,
    /// Whether the operation was queued before the first reply on its stream.
    pub(crate) is_early: bool,
}

impl Response {
    /// Waits for the response, at most for the timeout of the operation.
    pub(crate) async fn receive(self) -> Result<Received, AttemptError> {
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
        mut call: pb::Call,
        timeout: Duration,
        max: usize,
    ) -> Option<Response> {
        let lane = self.lane(shared, node, address);
        let queued = lane.jobs.max_capacity() - lane.jobs.capacity();
        if queued + lane.traffic.unanswered.load(Relaxed) >= max {
            return None;
        }

        let is_early = !lane.traffic.has_replied.load(Relaxed);
        limit_timeout(&mut call, timeout);
        let (sender, answer) = oneshot::channel();
        let queued = Queued {
            call,
            answer: sender,
        };
        lane.jobs.try_send(queued).ok()?;
        Some(Response {
            answer,
            timeout,
            is_early,
        })
    }

    fn lane<T: Transport>(&self, shared: &Arc<Shared<T>>, node: NodeId, address: &str) -> Lane {
        let mut lanes = self.0.lock();
        if let Some(lane) = lanes.get(&node)
            && lane.address == address
            && lane.cluster == cluster::current()
            && !lane.jobs.is_closed()
        {
            return lane.clone();
        }
        let (jobs, waiting) = mpsc::channel(QUEUE_MAX);
        let (messages, outgoing) = mpsc::channel(MESSAGES_MAX);
        let incoming = shared.transport.open_stream(address, outgoing);
        let lane = Lane {
            address: address.to_owned(),
            cluster: cluster::current(),
            jobs,
            traffic: Arc::default(),
        };
        let traffic = Arc::clone(&lane.traffic);
        let client = Arc::downgrade(shared);
        tokio::spawn(run(client, node, incoming, messages, waiting, traffic));
        lanes.insert(node, lane.clone());
        lane
    }
}

/// Runs the stream of one lane until there are no more operations or it breaks. Operations still
/// waiting then fail.
async fn run<T: Transport>(
    client: Weak<Shared<T>>,
    node: NodeId,
    mut incoming: BoxStream<'static, Result<pb::Replies, AttemptError>>,
    messages: Sender<pb::Calls>,
    mut jobs: Receiver<Queued>,
    traffic: Arc<Traffic>,
) {
    // The operations that were sent and not answered, by their ids.
    let mut waiting = BTreeMap::new();
    let mut first = None;
    let mut next_id = 0;
    let mut messages = Some(messages);
    let reason = loop {
        traffic.unanswered.store(waiting.len(), Relaxed);
        tokio::select! {
            biased;
            response = incoming.next() => match response {
                Some(Ok(response)) => {
                    if let Some(client) = client.upgrade() {
                        client.note_replies(node, &response);
                    }
                    traffic.has_replied.store(true, Relaxed);
                    complete(&mut waiting, response);
                }
                Some(Err(failed)) => break failed,
                // A node that stops ends the stream after it has answered all that it has read. So
                // the operations without an answer had no effect, and count as not sent.
                None => break AttemptError::new(Cause::NotSent, "the node has ended the stream"),
            },
            message = collect(&mut jobs, &mut first, messages.as_ref(), &mut waiting, &mut next_id),
                if messages.is_some() =>
            {
                // No more operations will come, so this side of the stream is closed. The node ends
                // its side after the last response.
                if !message {
                    messages = None;
                }
            }
        }
    };
    drop(incoming);
    jobs.close();
    // Operations that are still queued were never sent, so it is safe to retry them.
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
    messages: Option<&Sender<pb::Calls>>,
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
    let mut operations = Vec::new();
    let mut bytes = 0;
    let mut job = first.take();
    while let Some(Queued { mut call, answer }) = job.take() {
        call.id = *next_id;
        *next_id += 1;
        bytes += bytes_of(&call).unwrap_or_default();
        waiting.insert(call.id, answer);
        operations.push(call);
        if operations.len() < OPERATIONS_MAX && bytes < MESSAGE_BYTES {
            job = jobs.try_recv().ok();
        }
    }
    slot.send(operations.into());
    true
}

fn complete(waiting: &mut BTreeMap<u64, ResponseSender>, response: pb::Replies) {
    for reply in response.replies {
        if let Some(answer) = waiting.remove(&reply.id) {
            // The caller may have stopped waiting.
            let _: Result<(), _> = answer.send(Received::of(reply));
        }
    }
}

/// Queue length of a lane; further operations are sent separately.
const QUEUE_MAX: usize = 4_096;
/// Time without operations after which a stream is closed, since nodes count it as a request.
const IDLE: Duration = Duration::from_secs(1);
/// Messages that may wait for the transport of one stream.
pub(crate) const MESSAGES_MAX: usize = 4;
/// Greatest number of operations in one message.
pub(crate) const OPERATIONS_MAX: usize = 128;
/// Size in bytes at which a message is sent. Nodes accept 8 MiB, and more if values may be larger.
pub(crate) const MESSAGE_BYTES: usize = 256 << 10;
