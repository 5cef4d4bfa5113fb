//! Gossip rounds: which nodes to contact, and when.
//!
//! In each periodic *round*, this node starts an *exchange* of states with a few peers. Its first
//! message, the `Syn`, has hashes of what this node knows, and its heartbeats; the module
//! `exchange` handles the rest. A *seed* is a configured address at which a member is expected.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use dynamokv_ring::NodeId;

use super::Gossip;
use super::heartbeats::fold;
use crate::node_table::Buckets;
use crate::{Event, Header, Message, Syn};

/// A message to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// The address of the receiver.
    pub to: String,
    /// The node that is expected there, or `None` if any node may respond, as for a seed.
    pub to_node: Option<NodeId>,
    /// The message.
    pub message: Message,
}

impl Gossip {
    /// Runs one round: advances the own heartbeat, updates the liveness of all nodes, and returns
    /// the exchanges to start now. O(nodes).
    ///
    /// They go to some random live peers; now and then also to a seed and to a node that is down
    /// or forgotten, so that separated parts of the cluster find each other again.
    pub fn tick(&mut self, now: Instant) -> Vec<Outgoing> {
        self.advance(now);

        // A late round means that this process was paused, not that the others were silent.
        let gap = self.last_tick.map_or(Duration::ZERO, |last| {
            self.now.saturating_duration_since(last)
        });
        self.last_tick = Some(self.now);
        let late = gap > self.config.interval * 2;
        if late {
            self.discount_own_pause(gap - self.config.interval);
        }
        if gap > self.config.pause_tolerance {
            self.push(Event::ClockJumped { gap });
        }
        self.assess_own_health(late);

        self.advance_heartbeat();
        self.forget_expired_left();
        self.update_all_liveness();
        self.forget_expired();
        // A silent node is one that the program has told to receive only. A removed one sends
        // nothing either.
        if self.is_removed || self.silent {
            return Vec::new();
        }

        // Choose this round's partners.
        let mut chosen = self.random_peers(true, self.config.fanout);
        chosen.extend(self.down_peer());
        let mut outgoing = self.syns_to(chosen);
        outgoing.extend(self.syn_to_unknown_sender());
        if let Some(seed) = self.seed(&outgoing) {
            outgoing.push(seed);
        }
        if let Some(address) = self.forgotten_address() {
            outgoing.push(self.syn_to_seed(address));
        }
        // A node of too old a release gets no gossip, or it would take itself for ready.
        outgoing.retain(|outgoing| !self.is_address_of_outdated(&outgoing.to));
        outgoing
    }

    /// Returns exchanges to start at once after a change on this node, with up to
    /// [`kick_fanout`](crate::Config::kick_fanout) live peers. This is not a round: the heartbeat
    /// stays the same.
    pub fn spread(&mut self, now: Instant) -> Vec<Outgoing> {
        self.advance(now);
        if self.is_removed || self.silent {
            return Vec::new();
        }
        // A node that stops and knows no live peer tells the last one that has received its state.
        if let Some(receiver) = self.sole_receiver_of_stop() {
            return self.syns(vec![receiver.clone()]);
        }
        let chosen = self.random_peers(true, self.config.kick_fanout);
        self.syns_to(chosen)
    }

    /// Returns an exchange with one node that may have missed the last change.
    pub fn contact(&mut self, now: Instant, id: NodeId) -> Option<Outgoing> {
        self.advance(now);
        if self.is_removed || self.silent {
            return None;
        }
        self.syns_to(vec![id]).pop()
    }

    /// Starts an exchange with whichever node is at this address, as with a seed. This is for
    /// addresses that the program learns while it runs.
    /// [`poll_outgoing`](Self::poll_outgoing) returns the message.
    pub fn contact_address(&mut self, address: String) {
        if !self.is_removed && !self.silent && !self.is_address_of_outdated(&address) {
            let outgoing = self.syn_to_seed(address);
            self.probing.push(outgoing);
        }
    }

    /// Returns the time until the next round: the interval, plus or minus a tenth, so that the
    /// rounds of different nodes do not synchronize.
    pub fn next_interval(&mut self) -> Duration {
        let tenth = self.config.interval / 10;
        let micros = usize::try_from(tenth.as_micros() * 2).unwrap_or(usize::MAX);
        let jitter = Duration::from_micros(self.random_below(micros.max(1)) as u64);
        self.config.interval - tenth + jitter
    }

    pub(super) fn random_peers(&mut self, live: bool, count: usize) -> Vec<NodeId> {
        let own = self.local.id;
        let rows = self.nodes.rows().iter();
        let mut ids: Vec<NodeId> = rows
            .filter(|row| row.liveness.live == live && row.id != own)
            .map(|row| row.id)
            .collect();
        let count = count.min(ids.len());
        // A partial Fisher-Yates shuffle draws the first `count`.
        for index in 0..count {
            let other = index + self.random_below(ids.len() - index);
            ids.swap(index, other);
        }
        ids.truncate(count);
        ids
    }

    /// Returns a node that is down, with such a probability that all live nodes together contact
    /// each down node about once a round.
    fn down_peer(&mut self) -> Vec<NodeId> {
        let live = self.live_count();
        let down = self.nodes.len() - live;
        if down == 0 || !self.chance(down as f64 / live as f64) {
            return Vec::new();
        }
        self.random_peers(false, 1)
    }

    /// Stores where a `Syn` came from, if this node does not know the sender there.
    pub(super) fn note_unknown_sender(&mut self, header: &Header) {
        if self.address_of(header.from) != Some(header.address.as_str()) {
            self.unknown_sender = Some((header.from, header.address.clone()));
        }
    }

    /// Contacts the latest unknown sender, unless its exchange has made it known. It may have
    /// refused this node's response, and only an exchange that this node starts brings such a
    /// refusal back.
    fn syn_to_unknown_sender(&mut self) -> Vec<Outgoing> {
        let sender = self.unknown_sender.take();
        let unknown = sender.filter(|(id, address)| self.address_of(*id) != Some(address.as_str()));
        self.syns(unknown.into_iter().collect())
    }

    /// Returns a seed to contact: each of the first ones once, then one in each round while no
    /// other node is live, and otherwise now and then.
    fn seed(&mut self, chosen: &[Outgoing]) -> Option<Outgoing> {
        let taken: BTreeSet<&str> = chosen.iter().map(|outgoing| outgoing.to.as_str()).collect();
        let own = self.local.profile.address.clone();
        let open = |seed: &str| seed != own && !taken.contains(seed);
        while self.seeds_tried < self.seeds.len().min(TRIED_FIRST) {
            let seed = self.seeds[self.seeds_tried].clone();
            self.seeds_tried += 1;
            if open(&seed) {
                return Some(self.syn_to_seed(seed));
            }
        }
        let live = self.live_count();
        if live > 1 && !self.chance(seed_chance(live)) {
            return None;
        }
        let seeds: Vec<String> = self
            .seeds
            .iter()
            .filter(|seed| open(seed))
            .cloned()
            .collect();
        if seeds.is_empty() {
            return None;
        }
        let index = self.random_below(seeds.len());
        let to = seeds.into_iter().nth(index)?;
        Some(self.syn_to_seed(to))
    }

    fn syn_to_seed(&mut self, to: String) -> Outgoing {
        Outgoing {
            to,
            to_node: None,
            message: Message::Syn(self.syn()),
        }
    }

    fn syns_to(&mut self, ids: Vec<NodeId>) -> Vec<Outgoing> {
        let place = |id: NodeId| Some((id, self.address_of(id)?.to_owned()));
        let places = ids.into_iter().filter_map(place).collect();
        self.syns(places)
    }

    /// Returns an exchange with each of these nodes at its expected address.
    pub(super) fn syns(&mut self, places: Vec<(NodeId, String)>) -> Vec<Outgoing> {
        if places.is_empty() {
            return Vec::new();
        }
        // One message serves all of them.
        let syn = self.syn();
        let outgoing = places.into_iter().map(|(id, to)| Outgoing {
            to,
            to_node: Some(id),
            message: Message::Syn(syn.clone()),
        });
        outgoing.collect()
    }

    fn syn(&mut self) -> Syn {
        // The nodes are hashed in groups, so that peers send details only for groups that differ.
        let buckets = Buckets::for_nodes(self.nodes.len());
        let sums = self.bucket_hashes(buckets);
        Syn {
            header: self.header(),
            view: sums.iter().fold(0, |whole, sums| whole ^ sums.view),
            buckets: sums.iter().map(|sums| fold(sums.view)).collect(),
            beats: self.heartbeat_block(buckets, &sums, None),
            ring_state: self.ring_state_progress(),
        }
    }
}

/// Returns the probability that a round also contacts a seed. A few visits a round by all nodes
/// together are enough to reconnect separated parts; more would only load the seeds of a large
/// cluster.
pub(super) fn seed_chance(live: usize) -> f64 {
    SEED_CHANCE_MAX.min(SEED_VISITS / live.max(1) as f64)
}

/// Number of seeds that are contacted once each before any is contacted again. This shows early
/// which of them do not respond.
const TRIED_FIRST: usize = 16;
const SEED_CHANCE_MAX: f64 = 0.1;
/// Visits in one round by all live nodes together.
const SEED_VISITS: f64 = 4.0;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_get_a_few_visits_a_round_in_clusters_of_any_size() {
        for live in 1..=10_000 {
            let visits = seed_chance(live) * live as f64;
            assert!(visits <= SEED_VISITS + 1e-9, "{live} nodes: {visits}");
            assert!(
                live < 40 || visits > SEED_VISITS - 1e-9,
                "{live} nodes: {visits}"
            );
        }
    }
}
