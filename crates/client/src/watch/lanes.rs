//! The streams on which watches wait, apart from all other calls. A *lane* is one such stream with
//! the task that runs it. There is one for each node and identity, since a gateway watches in the
//! names of many callers.
//!
//! A node that has nothing to report is as silent as one that is frozen or cut off. So a lane has
//! its node *probed* by a health check, and fails its watches once that node is *avoided*: its
//! circuit breaker is open.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dynamokv_api::{Credential, ErrorKind, Failure, Reason};
use dynamokv_proto::pb::{self, call::Operation};
use dynamokv_quorum::PeerHealth;
use dynamokv_ring::NodeId;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use prost::Message;
use tokio::sync::mpsc::{self, Sender, UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::Node;
use crate::cluster::CLUSTER;
use crate::lanes::{MESSAGE_BYTES, MESSAGES_MAX, OPERATIONS_MAX};
use crate::mutex::Mutex;
use crate::security::forwarded_credential;
use crate::shared::Shared;
use crate::transport::{AttemptError, Cause, Transport};

/// Interval at which a lane has its node probed, and ends if it has no watch.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// Greatest number of lanes: half of the streams of one connection, so that a gateway keeps some
/// for other calls.
const LANES_MAX: usize = 2_048;

type Answer = Result<pb::Reply, AttemptError>;

/// The open lanes of a client.
#[derive(Default)]
pub(crate) struct WatchLanes {
    open: Mutex<BTreeMap<Route, UnboundedSender<Event>>>,
    next_id: AtomicU64,
}

/// What the watches of a lane have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    node: NodeId,
    address: String,
    credential: Option<Credential>,
}

enum Event {
    Start(u64, Box<pb::WatchRequest>, oneshot::Sender<Answer>),
    Cancel(u64),
}

/// Frees the place of a watch at its node when its caller stops waiting.
struct CancelOnDrop {
    id: u64,
    lane: UnboundedSender<Event>,
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        // A lane that has ended has no watches.
        let _ = self.lane.send(Event::Cancel(self.id));
    }
}

impl<T: Transport> Shared<T> {
    /// Sends a watch to a node, and waits for its reply.
    pub(super) async fn wait_at(
        self: &Arc<Self>,
        node: &Node,
        watch: Box<pb::WatchRequest>,
    ) -> Answer {
        let id = self.watches.next_id.fetch_add(1, Relaxed);
        let (sender, answer) = oneshot::channel();
        let lane = self.enqueue(node, Event::Start(id, watch, sender))?;

        let _cancel = CancelOnDrop { id, lane };
        answer.await.unwrap_or_else(|_| Err(closed()))
    }

    fn enqueue(
        self: &Arc<Self>,
        node: &Node,
        event: Event,
    ) -> Result<UnboundedSender<Event>, AttemptError> {
        let route = Route {
            node: node.id,
            address: node.address.clone(),
            credential: forwarded_credential(),
        };

        let mut open = self.watches.open.lock();
        if open.get(&route).is_none_or(UnboundedSender::is_closed) {
            open.retain(|_, lane| !lane.is_closed());
            if open.len() >= LANES_MAX {
                return Err(too_many_lanes());
            }
        }

        let lane = open.entry(route).or_insert_with(|| Lane::open(self, node));
        lane.send(event).map_err(|_| closed())?;
        Ok(lane.clone())
    }

    /// Returns whether a node is unreachable, or avoided while another is healthier.
    fn should_leave(&self, node: NodeId) -> bool {
        let topology = self.topology();
        let breakers = &self.state.lock().breakers;
        let health = breakers.health(node);

        let is_better = |other: &Node| breakers.health(other.id) < health;
        health == PeerHealth::Unreachable || topology.nodes().iter().any(is_better)
    }
}

/// The task of one stream.
struct Lane<T> {
    client: Weak<Shared<T>>,
    node: NodeId,
    events: UnboundedReceiver<Event>,
    unsent: VecDeque<pb::Call>,
    waiting: BTreeMap<u64, oneshot::Sender<Answer>>,
}

impl<T: Transport> Lane<T> {
    fn open(client: &Arc<Shared<T>>, node: &Node) -> UnboundedSender<Event> {
        let (sender, events) = mpsc::unbounded_channel();
        let (messages, outgoing) = mpsc::channel(MESSAGES_MAX);
        let open = || client.transport.open_stream(&node.address, outgoing);
        let replies = CLUSTER.sync_scope(client.cluster_id(), open);

        let mut lane = Self {
            client: Arc::downgrade(client),
            node: node.id,
            events,
            unsent: VecDeque::new(),
            waiting: BTreeMap::new(),
        };
        tokio::spawn(async move {
            let Err(reason) = lane.run(messages, replies).await;
            lane.fail_all(&reason).await;
        });
        sender
    }

    async fn run(
        &mut self,
        messages: Sender<pb::Calls>,
        mut replies: BoxStream<'static, Result<pb::Replies, AttemptError>>,
    ) -> Result<!, AttemptError> {
        let mut checks = interval_at(Instant::now() + CHECK_EVERY, CHECK_EVERY);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                biased;
                _ = checks.tick() => self.check()?,
                message = replies.next() => self.complete(message.ok_or_else(closed)??),
                event = self.events.recv() => self.take(event.ok_or_else(closed)?),
                Ok(slot) = messages.reserve(), if !self.unsent.is_empty() => {
                    slot.send(self.next_message());
                }
            }
        }
    }

    /// Fails the lane if its node is unhealthy, and closes it if it has no watch.
    fn check(&mut self) -> Result<(), AttemptError> {
        let client = self.client.upgrade().ok_or_else(closed)?;
        if client.should_leave(self.node) {
            return Err(AttemptError::new(
                Cause::Lost,
                "the node has failed a probe",
            ));
        }
        if !self.waiting.is_empty() {
            // This starts a probe, whose result a later check finds.
            client.suspect(self.node);
            return Ok(());
        }

        // Watches are queued under this lock, so none fails because its lane was idle.
        let _open = client.watches.open.lock();
        if self.events.is_empty() {
            self.events.close();
        }
        Ok(())
    }

    fn take(&mut self, event: Event) {
        let (id, operation) = match event {
            Event::Start(id, watch, answer) => {
                self.waiting.insert(id, answer);
                (id, Operation::Watch(watch))
            }
            Event::Cancel(id) => match self.waiting.remove(&id) {
                Some(_) => (id, Operation::CancelWatch(pb::CancelWatch::default())),
                None => return,
            },
        };

        let mut call = pb::Call::from(operation);
        call.id = id;
        self.unsent.push_back(call);
    }

    fn next_message(&mut self) -> pb::Calls {
        let mut calls = Vec::new();
        let mut bytes = 0;

        while calls.len() < OPERATIONS_MAX
            && bytes < MESSAGE_BYTES
            && let Some(call) = self.unsent.pop_front()
        {
            bytes += call.encoded_len();
            calls.push(call);
        }
        calls.into()
    }

    fn complete(&mut self, message: pb::Replies) {
        // The clock in a reply may be as old as its wait, so only the topology is noted.
        if let Some(client) = self.client.upgrade() {
            client.note_topology(self.node, message.topology);
        }

        for reply in message.replies {
            if let Some(answer) = self.waiting.remove(&reply.id) {
                // The caller may have stopped waiting.
                let _ = answer.send(Ok(reply));
            }
        }
    }

    async fn fail_all(mut self, reason: &AttemptError) {
        self.events.close();
        while let Some(event) = self.events.recv().await {
            self.take(event);
        }

        for answer in self.waiting.into_values() {
            // The caller may have stopped waiting.
            let _ = answer.send(Err(reason.clone()));
        }
    }
}

fn closed() -> AttemptError {
    AttemptError::new(Cause::Lost, "the stream was closed")
}

fn too_many_lanes() -> AttemptError {
    let message = format!(
        "overloaded: watches take {LANES_MAX} streams, one for each node and identity, which is \
         the limit; retry later, or at another gateway"
    );
    let failure = Failure::new(ErrorKind::Overloaded, Reason::TooManyWatches, message);
    AttemptError::said(failure, None)
}
