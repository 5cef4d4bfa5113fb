//! A cluster of state machines in virtual time. Everything follows from the seed.
#![allow(unreachable_pub, clippy::unwrap_used, clippy::expect_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use dynamokv_gossip_core::{Config, Error, Event, Gossip, LocalNode, Message, Outgoing};
use dynamokv_ring::NodeId;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

pub const SECOND: Duration = Duration::from_secs(1);

pub fn config() -> Config {
    Config::new("test")
}

pub fn address(id: u64) -> String {
    format!("node{id}:1")
}

pub fn local(id: u64, generation: u64) -> LocalNode {
    LocalNode::new(NodeId(id), generation, address(id))
}

pub fn machine(id: u64, seeds: &[u64], now: Instant) -> Gossip {
    machine_of(local(id, 1), seeds, now)
}

pub fn machine_of(local: LocalNode, seeds: &[u64], now: Instant) -> Gossip {
    build(config(), local, seeds, now)
}

/// A node with settings of its own.
pub fn configured(config: &Config, id: u64, seeds: &[u64], now: Instant) -> Gossip {
    build(config.clone(), local(id, 1), seeds, now)
}

fn build(config: Config, local: LocalNode, seeds: &[u64], now: Instant) -> Gossip {
    let process = local.id.0 * 1000 + local.generation;
    process_of(process, config, local, seeds, now)
}

/// A process of its own, even for the same node and generation.
pub fn process_of(
    process: u64,
    config: Config,
    local: LocalNode,
    seeds: &[u64],
    now: Instant,
) -> Gossip {
    let seeds = seeds.iter().map(|seed| address(*seed)).collect();
    Gossip::new(config, local, seeds, process, now).unwrap()
}

/// Settings with the smallest messages.
pub fn small_messages() -> Config {
    let mut config = config();
    config.max_message_bytes = 32 * 1024;
    config
}

/// Runs one whole exchange without loss, and returns the errors.
pub fn exchange(from: &mut Gossip, to: &mut Gossip, now: Instant) -> Vec<Error> {
    let syn = syn_of(from, to.local().profile.address.clone(), now);
    deliver(from, to, syn, now)
}

/// Delivers a message and all responses that follow.
pub fn deliver(from: &mut Gossip, to: &mut Gossip, message: Message, now: Instant) -> Vec<Error> {
    match to.handle(now, message) {
        Err(error) => vec![error],
        Ok(None) => Vec::new(),
        Ok(Some(answer)) => deliver(to, from, answer, now),
    }
}

/// Returns the message with which a node would start an exchange now.
pub fn syn_of(from: &mut Gossip, to: String, now: Instant) -> Message {
    let known = from
        .spread(now)
        .into_iter()
        .find(|outgoing| outgoing.to == to);
    let mut rounds = (0..200).map(|_| from.tick(now));
    let found = known
        .or_else(|| rounds.find_map(|sent| sent.into_iter().find(|outgoing| outgoing.to == to)));
    found.expect("the peer is neither known nor a seed").message
}

pub fn events(machine: &mut Gossip) -> Vec<Event> {
    std::iter::from_fn(|| machine.poll_event()).collect()
}

#[derive(Debug)]
struct InFlight {
    from: NodeId,
    to: String,
    to_node: Option<NodeId>,
    message: Message,
}

/// The simulated network and its nodes.
pub struct Cluster {
    pub now: Instant,
    pub nodes: BTreeMap<NodeId, Gossip>,
    pub down: BTreeSet<NodeId>,
    /// Nodes of different islands do not receive each other's messages; a node without an entry is
    /// on island 0.
    pub island: BTreeMap<NodeId, u8>,
    /// Loss of each message, in percent.
    pub loss: u64,
    /// Messages that arrive twice, in percent.
    pub doubled: u64,
    pub delay_max: Duration,
    /// Extra delay of each message from and to a node.
    pub slow: BTreeMap<NodeId, Duration>,
    /// Paused processes, and until when. Messages to them wait.
    pub paused: BTreeMap<NodeId, Instant>,
    /// Whether a sender learns that the process of the recipient has ended.
    pub refuses: bool,
    pub bytes_max: usize,
    /// Number and bytes of the messages that each node has sent.
    pub sent: BTreeMap<NodeId, (u64, u64)>,
    pub events: Vec<(NodeId, Event)>,
    addresses: BTreeMap<String, NodeId>,
    in_flight: BTreeMap<(Instant, u64), InFlight>,
    due: BTreeSet<(Instant, NodeId)>,
    sequence: u64,
    rng: ChaCha8Rng,
}

impl Cluster {
    pub fn new(seed: u64) -> Self {
        let now = Instant::now();
        Cluster {
            now,
            nodes: BTreeMap::new(),
            down: BTreeSet::new(),
            island: BTreeMap::new(),
            loss: 0,
            doubled: 0,
            delay_max: Duration::from_millis(50),
            slow: BTreeMap::new(),
            paused: BTreeMap::new(),
            refuses: true,
            bytes_max: 0,
            sent: BTreeMap::new(),
            events: Vec::new(),
            addresses: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            due: BTreeSet::new(),
            sequence: 0,
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Creates nodes 1 to n, whose seed is node 1.
    pub fn of(count: u64, seed: u64) -> Self {
        let mut cluster = Cluster::new(seed);
        for id in 1..=count {
            let node = machine(id, &[1], cluster.now);
            cluster.add(node);
        }
        cluster
    }

    pub fn add(&mut self, node: Gossip) {
        let id = node.id();
        self.down.remove(&id);
        self.due.retain(|(_, due)| *due != id);
        let first = self.now + Duration::from_millis(self.below(1000));
        self.due.insert((first, id));
        let address = node.local().profile.address.clone();
        self.addresses.insert(address, id);
        self.nodes.insert(id, node);
    }

    pub fn node(&mut self, id: u64) -> &mut Gossip {
        self.nodes.get_mut(&NodeId(id)).unwrap()
    }

    pub fn crash(&mut self, id: u64) {
        self.down.insert(NodeId(id));
    }

    pub fn below(&mut self, limit: u64) -> u64 {
        self.rng.next_u64() % limit
    }

    pub fn up(&self) -> Vec<NodeId> {
        let up = self.nodes.keys().filter(|id| !self.down.contains(id));
        up.copied().collect()
    }

    /// Returns whether the condition holds on all running nodes.
    pub fn all(&self, holds: impl Fn(&Gossip) -> bool) -> bool {
        self.up().iter().all(|id| holds(&self.nodes[id]))
    }

    /// Runs for that long.
    pub fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.step(end) {}
        self.now = end;
    }

    /// Runs until the condition holds, and returns how long that took; `None` if it takes longer
    /// than `limit`.
    pub fn run_until(
        &mut self,
        limit: Duration,
        holds: impl Fn(&Cluster) -> bool,
    ) -> Option<Duration> {
        let start = self.now;
        loop {
            if holds(self) {
                return Some(self.now - start);
            }
            if !self.step(start + limit) {
                return None;
            }
        }
    }

    /// Starts urgent exchanges of the node.
    pub fn gossip_now(&mut self, id: NodeId) {
        let now = self.now;
        let sent = self.nodes.get_mut(&id).unwrap().spread(now);
        self.send(id, sent);
    }

    fn step(&mut self, end: Instant) -> bool {
        let message = self.in_flight.first_key_value().map(|((at, _), _)| *at);
        let round = self.due.first().map(|(at, _)| *at);
        let next = match (message, round) {
            (Some(a), Some(b)) => a.min(b),
            (a, b) => match a.or(b) {
                Some(at) => at,
                None => return false,
            },
        };
        if next > end {
            return false;
        }
        self.now = next;
        if round == Some(next) {
            let (_, id) = self.due.pop_first().unwrap();
            self.round(id);
        } else {
            let (_, message) = self.in_flight.pop_first().unwrap();
            self.arrive(message);
        }
        true
    }

    fn round(&mut self, id: NodeId) {
        let now = self.now;
        if let Some(until) = self.paused_until(id) {
            self.due.insert((until, id));
            return;
        }
        let node = self.nodes.get_mut(&id).unwrap();
        let next = node.next_interval();
        self.due.insert((now + next, id));
        if !self.down.contains(&id) {
            let sent = node.tick(now);
            self.send(id, sent);
        }
        self.drain(id);
    }

    fn paused_until(&self, id: NodeId) -> Option<Instant> {
        let until = self.paused.get(&id).copied();
        until.filter(|until| *until > self.now)
    }

    fn arrive(&mut self, sent: InFlight) {
        let Some(to) = self.resolve(&sent) else {
            let learns = self.refuses && !self.down.contains(&sent.from);
            if let (Some(to_node), true) = (sent.to_node, learns) {
                let now = self.now;
                self.nodes
                    .get_mut(&sent.from)
                    .unwrap()
                    .report_failure(to_node, now);
                self.drain(sent.from);
            }
            return;
        };
        if let Some(until) = self.paused_until(to) {
            return self.push(until, sent);
        }
        let now = self.now;
        let answer = self.nodes.get_mut(&to).unwrap().handle(now, sent.message);
        if let Ok(Some(message)) = answer {
            let address = self.nodes[&sent.from].local().profile.address.clone();
            let answer = Outgoing {
                to: address,
                to_node: Some(sent.from),
                message,
            };
            self.send(to, vec![answer]);
        }
        self.drain(to);
    }

    /// Returns the node that receives the message, if any.
    fn resolve(&self, sent: &InFlight) -> Option<NodeId> {
        let to = self.addresses.get(&sent.to)?;
        let island = |id: &NodeId| self.island.get(id).copied().unwrap_or(0);
        let heard = !self.down.contains(to)
            && !self.down.contains(&sent.from)
            && island(to) == island(&sent.from);
        heard.then_some(*to)
    }

    fn send(&mut self, from: NodeId, sent: Vec<Outgoing>) {
        for outgoing in sent {
            let bytes = outgoing.message.encoded_len();
            self.bytes_max = self.bytes_max.max(bytes);
            let (messages, sum) = self.sent.entry(from).or_default();
            *messages += 1;
            *sum += bytes as u64;
            let to = self.addresses.get(&outgoing.to);
            let slowness = [Some(&from), to].into_iter().flatten();
            let slowness: Duration = slowness.filter_map(|id| self.slow.get(id)).sum();
            let copies = 1 + u64::from(self.below(100) < self.doubled);
            for _ in 0..copies {
                if self.below(100) < self.loss {
                    continue;
                }
                let delay = self.below(self.delay_max.as_micros() as u64 + 1);
                let at = self.now + Duration::from_micros(delay) + slowness;
                let message = InFlight {
                    from,
                    to: outgoing.to.clone(),
                    to_node: outgoing.to_node,
                    message: outgoing.message.clone(),
                };
                self.push(at, message);
            }
        }
    }

    fn push(&mut self, at: Instant, message: InFlight) {
        self.sequence += 1;
        self.in_flight.insert((at, self.sequence), message);
    }

    fn drain(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).unwrap();
        while let Some(event) = node.poll_event() {
            self.events.push((id, event));
        }
        let further = std::iter::from_fn(|| node.poll_outgoing()).collect();
        self.send(id, further);
    }
}
