//! Indirect probes before a node counts as down, and the local health of this node (SWIM, Das et
//! al. 2002; Lifeguard, Dadgar et al. 2018).
//!
//! A node that has been silent for too long is suspected: this node pings it, and asks some others
//! to do so. It counts as down only if none of them gets a response within
//! [`Config::probe_timeout`](crate::Config::probe_timeout). That timeout grows with each sign that
//! this node itself is the slow one: a late round, or a suspected node that others can reach.
//!
//! In the messages, `Probe` asks a node to ping a third one, and `Vouch` is the *indirect ack* that
//! reports its response.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use dynamokv_ring::NodeId;

use super::{Gossip, Outgoing};
use crate::timestamp::Timestamp;
use crate::{Event, Header, IndirectAck, Message, PingRequest};

/// Suspected nodes, and ping requests of other nodes.
#[derive(Debug, Default)]
pub(super) struct Probing {
    /// The suspected nodes, and since when.
    suspects: BTreeMap<NodeId, Timestamp>,
    /// Ping requests of other nodes that are not answered yet.
    ping_requests: VecDeque<PingRequester>,
    /// The messages to send besides those of rounds and responses. Other modules queue theirs here
    /// too.
    outgoing: VecDeque<Outgoing>,
    /// Number of suspected nodes whose probes began in this round.
    begun_this_round: usize,
    /// Local health multiplier: 0 is healthy, the greatest value is [`LOCAL_HEALTH_MAX`].
    local_health: u32,
    /// Whether any node responded since the last round.
    answered: bool,
}

#[derive(Debug)]
struct PingRequester {
    target: NodeId,
    id: NodeId,
    address: String,
    asked: Timestamp,
}

impl Probing {
    pub(super) fn poll_outgoing(&mut self) -> Option<Outgoing> {
        self.outgoing.pop_front()
    }

    pub(super) fn has_outgoing(&self) -> bool {
        !self.outgoing.is_empty()
    }

    pub(super) fn suspects(&self, id: NodeId) -> bool {
        self.suspects.contains_key(&id)
    }

    /// Drops the ping requests for unknown nodes, and releases spare memory.
    pub(super) fn retain(&mut self, is_known: impl Fn(&NodeId) -> bool) {
        self.ping_requests
            .retain(|requester| is_known(&requester.target));
        // The map is rebuilt, since an emptied `BTreeMap` keeps its last allocation.
        self.suspects = std::mem::take(&mut self.suspects).into_iter().collect();
        self.ping_requests.shrink_to_fit();
        self.outgoing.shrink_to_fit();
    }

    pub(super) fn push(&mut self, outgoing: Outgoing) {
        if self.outgoing.len() >= OUTGOING_MAX {
            self.outgoing.pop_front();
        }
        self.outgoing.push_back(outgoing);
    }
}

impl Gossip {
    /// Returns the local health multiplier of this node: 0 is healthy, 8 the greatest. Each step
    /// makes it wait longer before a suspected node counts as down.
    pub fn local_health(&self) -> u32 {
        self.probing.local_health
    }

    /// Returns the nodes that are suspected now, by id.
    pub fn suspects(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.probing.suspects.keys().copied()
    }

    /// Updates the local health in a new round, which is `late` if it comes much later than
    /// planned.
    pub(super) fn assess_own_health(&mut self, late: bool) {
        let probing = &mut self.probing;
        probing.begun_this_round = 0;
        if late {
            probing.local_health = (probing.local_health + 1).min(LOCAL_HEALTH_MAX);
        } else if std::mem::take(&mut probing.answered) {
            probing.local_health = probing.local_health.saturating_sub(1);
        }
    }

    /// Records that a node responded in time.
    pub(super) fn record_response(&mut self) {
        self.probing.answered = true;
    }

    /// Suspects a silent node that still counts as live. Returns whether the time for others to
    /// reach it is over.
    pub(super) fn suspect_until_timeout(&mut self, id: NodeId) -> bool {
        let now = self.timestamp();
        let timeout = self.config.probe_timeout * (1 + self.probing.local_health);
        if let Some(since) = self.probing.suspects.get(&id) {
            let over = now.since(*since) >= timeout;
            if over {
                self.probing.suspects.remove(&id);
            }
            return over;
        }

        self.probing.suspects.insert(id, now);
        self.push(Event::Suspected(id));

        // Probes are limited in each round. If half of the cluster is silent, probing a few nodes
        // tells as much as probing all.
        if self.probing.begun_this_round < PROBES_PER_ROUND {
            self.probing.begun_this_round += 1;
            self.ping(id);
            let target = PingRequest {
                header: self.header(),
                target: id,
            };
            // The helpers are live peers. One more is drawn, since the suspected node may be among
            // them.
            for helper in self.random_peers(true, self.config.probe_helpers + 1) {
                if helper != id {
                    self.send_to(helper, Message::Probe(target.clone()));
                }
            }
        }
        false
    }

    pub(super) fn clear_suspicion(&mut self, id: NodeId) {
        self.probing.suspects.remove(&id);
    }

    /// Pings a node that will soon be suspected, with a probability that lets about three nodes of
    /// the cluster do so. A heartbeat may then reach the others in time.
    pub(super) fn probe_early(&mut self, id: NodeId, live: usize) {
        if self.chance(EARLY_PROBERS / live.max(1) as f64) {
            self.ping(id);
        }
    }

    /// Pings the target on behalf of the sender.
    pub(super) fn handle_ping_request(&mut self, probe: PingRequest) {
        let PingRequest { header, target } = probe;
        if !self.peers.contains_key(&target) {
            return;
        }

        let now = self.timestamp();
        let expired = self.config.interval * PING_REQUEST_INTERVALS;
        self.probing
            .ping_requests
            .retain(|requester| now.since(requester.asked) < expired);
        let pinged = self.probing.ping_requests.iter().any(|requester| {
            requester.target == target && now.since(requester.asked) < self.config.probe_timeout
        });
        if self.probing.ping_requests.len() >= PING_REQUESTS_MAX {
            self.probing.ping_requests.pop_front();
        }

        let Header { from, address, .. } = header;
        self.probing.ping_requests.push_back(PingRequester {
            target,
            id: from,
            address,
            asked: now,
        });
        // One ping serves all requests that arrive at about the same time.
        if !pinged {
            self.ping(target);
        }
    }

    /// Sends an indirect ack to all nodes that requested a ping of the sender.
    pub(super) fn handle_pong(&mut self, from: &Header) {
        let (asked, rest) = std::mem::take(&mut self.probing.ping_requests)
            .into_iter()
            .partition::<VecDeque<PingRequester>, _>(|requester| requester.target == from.from);
        self.probing.ping_requests = rest;
        for requester in asked {
            let message = Message::Vouch(IndirectAck {
                header: self.header(),
                target: from.from,
                generation: from.generation,
                heartbeat: from.heartbeat,
            });
            self.probing.push(Outgoing {
                to: requester.address,
                to_node: Some(requester.id),
                message,
            });
        }
    }

    /// Processes the message that another node has reached one that may be silent here.
    pub(super) fn handle_indirect_ack(&mut self, vouch: &IndirectAck) {
        let IndirectAck {
            target,
            generation,
            heartbeat,
            ..
        } = *vouch;
        let now = self.timestamp();
        if self
            .nodes
            .get(target)
            .is_none_or(|row| row.generation() != generation)
            || target == self.local.id
        {
            return;
        }
        // The target has only just responded, so its heartbeat has the age 0.
        self.apply_heartbeat(target, generation, heartbeat, 0, Duration::ZERO);
        if let Some(row) = self.nodes.get_mut(target) {
            row.liveness.record_indirect_ack(now);
        }
        // Others reach the node that this one suspects, so the fault may be here.
        if self.probing.suspects(target) {
            self.probing.local_health = (self.probing.local_health + 1).min(LOCAL_HEALTH_MAX);
        }
        self.update_liveness(target);
    }

    fn ping(&mut self, id: NodeId) {
        let message = Message::Ping(self.header());
        self.send_to(id, message);
    }

    fn send_to(&mut self, id: NodeId, message: Message) {
        if let Some(to) = self.address_of(id).map(str::to_owned) {
            self.probing.push(Outgoing {
                to,
                to_node: Some(id),
                message,
            });
        }
    }
}

/// Number of suspected nodes that are pinged in one round.
const PROBES_PER_ROUND: usize = 16;
/// Number of nodes in the cluster that ping a nearly suspected node in each round.
const EARLY_PROBERS: f64 = 3.0;
const LOCAL_HEALTH_MAX: u32 = 8;
const PING_REQUESTS_MAX: usize = 1024;
/// Intervals after which a ping request has expired.
const PING_REQUEST_INTERVALS: u32 = 4;
const OUTGOING_MAX: usize = 1024;
