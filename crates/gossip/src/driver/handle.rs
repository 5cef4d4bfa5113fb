//! The handle by which tasks share the gossip state machine of a node.
//!
//! Every access goes through `GossipHandle::with`, which locks the state machine and then publishes
//! its events. The loop in `rounds.rs` waits for the signals in `Shared`. The *view* is the states
//! of all nodes as far as this node knows them.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, broadcast, watch};
use tokio::time::timeout;

use super::metrics::{Counters, Metrics, count_message};
use crate::{Error, Event, Gossip, Message, Problem, Result, Snapshot};

/// A running [`Gossip`]. It is cheap to clone and can be called from any thread. No call blocks for
/// longer than one pass over the nodes.
#[derive(Clone, Debug)]
pub struct GossipHandle {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    gossip: Mutex<Gossip>,
    gossip_now: Notify,
    /// Whether the loop is asked to end.
    stop: watch::Sender<bool>,
    /// Whether the loop has ended.
    stopped: watch::Sender<bool>,
    events: broadcast::Sender<Event>,
    version: watch::Sender<u64>,
    snapshots: watch::Sender<Arc<Snapshot>>,
    /// Signals that the view changed since the last snapshot.
    changed: Notify,
    /// Signals that there are messages besides those of rounds and responses.
    outgoing: Notify,
    /// The latest problem that the transport has found.
    transport_problem: watch::Sender<Option<Problem>>,
    counters: Counters,
}

impl GossipHandle {
    /// Creates a handle whose loop does not run yet: see [`run`](crate::run).
    pub fn new(gossip: Gossip) -> Self {
        GossipHandle {
            shared: Arc::new(Shared {
                gossip: Mutex::new(gossip),
                gossip_now: Notify::new(),
                stop: watch::Sender::new(false),
                stopped: watch::Sender::new(false),
                events: broadcast::Sender::new(EVENTS_BUFFERED),
                version: watch::Sender::new(0),
                snapshots: watch::Sender::default(),
                changed: Notify::new(),
                outgoing: Notify::new(),
                transport_problem: watch::Sender::new(None),
                counters: Counters::default(),
            }),
        }
    }

    /// Reads or changes the state machine, and publishes the events that this causes. `work` must
    /// not block or call this handle. Call [`gossip_now`](Self::gossip_now) afterwards if the
    /// others should learn of the change at once.
    pub fn with<R>(&self, work: impl FnOnce(&mut Gossip) -> R) -> R {
        // A panic in the `work` of one caller must not end gossip for all.
        let mut gossip = self
            .shared
            .gossip
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let result = work(&mut gossip);

        let mut happened = false;
        // The lock is held, so that events keep their order.
        while let Some(event) = gossip.poll_event() {
            happened = true;
            tracing::debug!(?event, "gossip");
            self.shared.counters.count(&event);
            // There may be no subscribers.
            let _ = self.shared.events.send(event);
        }

        if happened {
            self.shared.version.send_modify(|version| *version += 1);
            self.shared.changed.notify_one();
        }
        if gossip.has_outgoing() {
            self.shared.outgoing.notify_one();
        }
        result
    }

    /// Processes a received message, and returns the response. The receiving end of the transport
    /// calls it.
    ///
    /// # Errors
    /// As for [`Gossip::handle`]. Send the peer the [`refusal`](crate::Error::refusal).
    pub fn receive(&self, message: Message) -> Result<Option<Message>> {
        let now = now();
        let counters = &self.shared.counters;
        count_message(
            &counters.messages_received,
            &counters.bytes_received,
            message.encoded_len(),
        );
        let answer = self.with(|gossip| gossip.handle(now, message));
        match &answer {
            Ok(Some(answer)) => self.count_sent(answer),
            Ok(None) => {}
            // Such a node retries many times a second, and `Gossip::outdated` names it.
            Err(error @ Error::Outdated { .. }) => {
                tracing::debug!(%error, "gossip message refused")
            }
            Err(error) => tracing::warn!(%error, "gossip message refused"),
        }
        answer
    }

    /// Starts exchanges at once instead of in the next round. Several calls at the same time count
    /// as one.
    pub fn gossip_now(&self) {
        self.shared.gossip_now.notify_one();
    }

    /// Subscribes to all future events. A receiver that falls behind by more than 1,024 events
    /// loses the oldest, and gets an error that says so.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.shared.events.subscribe()
    }

    /// Returns the counters, and the failure detector's suspicion level (phi) of every node.
    /// O(nodes).
    pub fn metrics(&self) -> Metrics {
        let now = now();
        let (phi, sickness) = self.with(|gossip| {
            let phi = |id| Some((id, gossip.phi(id, now)?));
            let ids = gossip.members().map(|state| state.id);
            (ids.filter_map(phi).collect(), gossip.local_health())
        });
        self.shared.counters.read(phi, sickness)
    }

    /// Announces that this process is about to end, and ends the loop as soon as all live peers, or
    /// [`kick_fanout`](crate::Config::kick_fanout) of them, are known to know it. Takes at most two
    /// seconds.
    pub async fn stop(&self) {
        let mut stopped = self.shared.stopped.subscribe();
        self.request_stop();
        // A loop that was aborted, or never ran, does not respond.
        let _ = timeout(STOP_MAX, stopped.wait_for(|stopped| *stopped)).await;
    }

    pub(crate) fn request_stop(&self) {
        self.shared.stop.send_replace(true);
    }

    pub(crate) fn stop_requested(&self) -> watch::Receiver<bool> {
        self.shared.stop.subscribe()
    }

    pub(crate) fn report_transport_problem(&self, problem: Problem) {
        self.shared.transport_problem.send_replace(Some(problem));
    }

    pub(crate) fn transport_problem(&self) -> watch::Receiver<Option<Problem>> {
        self.shared.transport_problem.subscribe()
    }

    pub(super) fn set_stopped(&self) {
        self.shared.stopped.send_replace(true);
    }

    pub(super) async fn gossip_requested(&self) {
        self.shared.gossip_now.notified().await;
    }

    pub(super) async fn changed(&self) {
        self.shared.changed.notified().await;
    }

    pub(super) async fn outgoing(&self) {
        self.shared.outgoing.notified().await;
    }

    /// Publishes a snapshot if there are subscribers.
    pub(super) fn publish(&self) {
        if self.shared.snapshots.receiver_count() > 0 {
            let snapshot = Arc::new(self.with(|gossip| gossip.snapshot()));
            self.shared.snapshots.send_replace(snapshot);
        }
    }

    pub(super) fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    pub(super) fn count_sent(&self, message: &Message) {
        let counters = &self.shared.counters;
        count_message(
            &counters.messages_sent,
            &counters.bytes_sent,
            message.encoded_len(),
        );
    }

    pub(super) fn next_interval(&self) -> Duration {
        self.with(Gossip::next_interval)
    }
}

/// For programs that watch the whole view.
impl GossipHandle {
    /// Returns a number that grows with each event, for programs that then read the whole view
    /// again.
    pub fn version(&self) -> watch::Receiver<u64> {
        self.shared.version.subscribe()
    }

    /// Subscribes to snapshots of the view. Several changes at the same time give one snapshot. The
    /// running loop publishes them.
    pub fn snapshots(&self) -> watch::Receiver<Arc<Snapshot>> {
        let receiver = self.shared.snapshots.subscribe();
        self.publish();
        receiver
    }
}

/// Reads tokio's clock, so that tests can pause the time.
pub(super) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

const EVENTS_BUFFERED: usize = 1024;
const STOP_MAX: Duration = Duration::from_secs(2);
