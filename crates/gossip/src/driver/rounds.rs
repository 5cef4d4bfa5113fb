//! The background task of gossip: runs the rounds, and sends their messages over the transport.
//!
//! A *round* happens once an interval, and starts exchanges with a few peers. An *exchange* is a
//! `Syn` with the messages that follow from it. An *urgent* one is started between rounds, to
//! spread a change at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv_ring::NodeId;
use tokio::task::{Id, JoinSet};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::handle::{GossipHandle, now};
use super::transport::{GossipTransport, TransportError};
use crate::{Contact, Gossip, Message, Outgoing};

/// The gossip loop. Each exchange is a task of its own; usually one runs for each address.
pub(super) struct Rounds<T> {
    handle: GossipHandle,
    transport: Arc<T>,
    exchanges: JoinSet<()>,
    busy: BTreeMap<Id, Running>,
    /// Busy nodes that missed an urgent exchange. Each is contacted again when its running exchange
    /// has ended.
    passed_over: BTreeSet<NodeId>,
}

/// The receiver of a running exchange, and when that began.
struct Running {
    to: String,
    to_node: Option<NodeId>,
    began: Instant,
}

impl<T: GossipTransport> Rounds<T> {
    pub(super) fn new(handle: GossipHandle, transport: Arc<T>) -> Self {
        Rounds {
            handle,
            transport,
            exchanges: JoinSet::new(),
            busy: BTreeMap::new(),
            passed_over: BTreeSet::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let mut stop = self.handle.stop_requested();
        let mut next_round = Instant::now();

        loop {
            tokio::select! {
                biased;
                // An error would mean that the handle is gone, but this loop holds one.
                _ = stop.wait_for(|stop| *stop) => break,
                Some(ended) = self.exchanges.join_next_with_id() => {
                    self.ended(ended.map(|(id, ())| id));
                }
                () = sleep_until(next_round) => {
                    next_round = Instant::now() + self.handle.next_interval();
                    self.handle.counters().rounds.fetch_add(1, Relaxed);
                    self.begin(Gossip::tick);
                }
                () = self.handle.gossip_requested() => {
                    let busy = self.begin(Gossip::spread);
                    self.passed_over.extend(busy);
                }
                () = self.handle.outgoing() => {
                    // No exchange is chosen: `begin` sends the queued messages in any case.
                    self.begin(|_, _| Vec::new());
                }
                () = self.handle.changed() => self.handle.publish(),
            }
        }

        self.announce_stop().await;
        self.handle.publish();
        self.handle.set_stopped();
    }

    /// Starts the chosen exchanges. Returns the nodes that are busy with an earlier one.
    fn begin(
        &mut self,
        choose: impl FnOnce(&mut Gossip, std::time::Instant) -> Vec<Outgoing>,
    ) -> Vec<NodeId> {
        let now = now();
        let mut passed_over = Vec::new();
        let outgoing = self.handle.with(|gossip| {
            let mut outgoing = choose(gossip, now);
            outgoing.extend(std::iter::from_fn(|| gossip.poll_outgoing()));
            outgoing
        });

        for outgoing in outgoing {
            let to = outgoing.to.clone();
            let to_node = outgoing.to_node;
            // Only a `Syn` waits for a running exchange: probes must not, since that exchange may
            // hang.
            let waits = matches!(outgoing.message, Message::Syn(_));
            if waits && self.is_busy(&to) {
                passed_over.extend(to_node);
                continue;
            }
            let exchange = exchange(self.handle.clone(), self.transport.clone(), outgoing);
            let id = self.exchanges.spawn(exchange).id();
            let began = Instant::now();
            self.busy.insert(id, Running { to, to_node, began });
        }
        passed_over
    }

    /// Returns whether a running exchange holds up the next one. An old one does not: it may have
    /// been lost in a network partition, and must not delay gossip once that has healed.
    fn is_busy(&self, to: &str) -> bool {
        let mut running = self.busy.values();
        running.any(|it| it.to == to && it.began.elapsed() < RETRY_AFTER)
    }

    fn ended(&mut self, ended: Result<Id, tokio::task::JoinError>) {
        let id = match &ended {
            Ok(id) => *id,
            Err(panicked) => panicked.id(),
        };
        let Some(Running { to, to_node, .. }) = self.busy.remove(&id) else {
            return;
        };
        if let Err(panicked) = ended {
            tracing::error!(to, %panicked, "gossip transport panicked");
            self.handle.counters().panics.fetch_add(1, Relaxed);
            if let Some(node) = to_node {
                self.handle
                    .with(|gossip| gossip.report_failure(node, now()));
            }
        }
        if let Some(node) = to_node.filter(|node| self.passed_over.remove(node)) {
            self.begin(|gossip, now| gossip.contact(now, node).into_iter().collect());
        }
    }

    /// Tells the other nodes of the stop at once, so that they need not wait for missed heartbeats.
    async fn announce_stop(&mut self) {
        self.handle.with(Gossip::announce_stop);
        let deadline = Instant::now() + STOP_ANNOUNCEMENT_MAX;
        // Running exchanges may have read the state before the announcement.
        self.finish_exchanges(deadline).await;
        // `wanted` is the number of peers that should know of the stop before the process ends.
        // The loop runs at least once, and learns the real number after its exchanges.
        let mut wanted = usize::MAX;
        while Instant::now() < deadline
            && self.handle.with(|gossip| gossip.up_to_date_peers()) < wanted
        {
            self.begin(Gossip::spread);
            self.finish_exchanges(deadline).await;
            wanted = self.handle.with(|gossip| gossip.stop_fanout());
            if self.handle.with(|gossip| gossip.up_to_date_peers()) < wanted {
                // The transport may deliver the responses later.
                sleep_until(deadline.min(Instant::now() + STOP_ANNOUNCEMENT_RETRY)).await;
            }
        }
        self.exchanges.shutdown().await;
    }

    async fn finish_exchanges(&mut self, deadline: Instant) {
        while let Ok(Some(ended)) = timeout_at(deadline, self.exchanges.join_next_with_id()).await {
            self.ended(ended.map(|(id, ())| id));
        }
    }
}

/// Runs one exchange to its end: sends the message, and then whatever each response calls for.
async fn exchange<T: GossipTransport>(handle: GossipHandle, transport: Arc<T>, outgoing: Outgoing) {
    let Outgoing {
        to,
        to_node,
        message,
    } = outgoing;
    // Each response may require one more message; an exchange has at most three.
    let mut message = Some(message);
    while let Some(sent) = message.take() {
        let began = now();
        if let Some(answer) = send(&handle, &*transport, &to, to_node, sent).await {
            let header = answer.header().clone();
            let arrived = now();
            // `receive` logs errors itself.
            if let Ok(next) = handle.receive(answer) {
                // The round trip bounds how far the peer's wall clock is from this node's.
                handle.with(|gossip| gossip.measure_clock(began, arrived, &header));
                message = next;
            }
        }
    }
}

/// Sends one message, and tells the state machine whether the peer was reached. Returns the
/// response, if there is one.
async fn send<T: GossipTransport>(
    handle: &GossipHandle,
    transport: &T,
    to: &str,
    to_node: Option<NodeId>,
    message: Message,
) -> Option<Message> {
    handle.count_sent(&message);
    let began = now();
    let sent = timeout(EXCHANGE_MAX, transport.exchange_with(to_node, to, message)).await;
    if !matches!(sent, Ok(Ok(_))) {
        handle.counters().exchanges_failed.fetch_add(1, Relaxed);
    }

    let reason = match sent {
        Ok(Ok(answer)) => {
            if let Some(answer) = &answer {
                let cluster_id = answer.header().cluster_id;
                handle.with(|gossip| gossip.note_contact(to, Contact::Answered { cluster_id }));
            }
            return answer;
        }
        Ok(Err(TransportError::Refused(refusal))) => {
            let reason = refusal.to_string();
            handle.with(|gossip| {
                gossip.note_contact(to, Contact::Failed { reason });
                gossip.refused(to, refusal);
            });
            return None;
        }
        Ok(Err(TransportError::Unreachable { reason })) => reason,
        Err(_elapsed) => format!("no response within {EXCHANGE_MAX:?}"),
    };

    tracing::debug!(to, reason, "gossip exchange failed");
    handle.with(|gossip| {
        gossip.note_contact(to, Contact::Failed { reason });
        if let Some(node) = to_node {
            gossip.report_failure_since(node, began, now());
        }
    });
    None
}

const EXCHANGE_MAX: Duration = Duration::from_secs(5);
/// Age from which a running exchange no longer holds up the next one with the same address.
const RETRY_AFTER: Duration = Duration::from_secs(2);
const STOP_ANNOUNCEMENT_MAX: Duration = Duration::from_secs(1);
const STOP_ANNOUNCEMENT_RETRY: Duration = Duration::from_millis(50);
