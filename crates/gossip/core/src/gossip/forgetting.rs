//! Removes from gossip the dead nodes that are in no ring, and the tombstones of the keys that this
//! node has deleted from its gossiped state. A periodic *sweep* does the latter.
//!
//! A node's *silence* is the time since its last sign of life. To *collect* deleted keys is to drop
//! their tombstones.
//!
//! A forgotten node leaves no tombstone. Instead, the state of a silent node travels with the length
//! of its silence. So all nodes forget it at the same moment, those that learned of it late too, and
//! none accepts it afterwards. A node that was only cut off returns as any new one does.
//!
//! The seeds may be gone by then, so a bounded list of forgotten addresses is tried like seeds.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use dynamokv_ring::NodeId;

use super::Gossip;
use super::rounds::seed_chance;
use crate::own_keys::KEY_SILENCE;
use crate::timestamp::Timestamp;
use crate::{Config, Error, Event, Result, Versioned};

/// When dead nodes and deleted keys are forgotten.
#[derive(Debug)]
pub(super) struct Forgetting {
    after: Duration,
    /// When the last sweep ran.
    swept_at: Timestamp,
    /// The version of this node's state at the last sweep.
    swept_version: u64,
    /// The start and end of a pause of this process, for as long as messages that were queued
    /// during it may still be unhandled.
    pause: Option<(Timestamp, Timestamp)>,
    /// Whether this round has reported that the table of nodes is full.
    reported_full: bool,
    /// Addresses of forgotten nodes that may only be cut off, oldest first.
    addresses: VecDeque<String>,
}

impl Forgetting {
    pub(super) fn new(config: &Config, now: Timestamp) -> Self {
        Forgetting {
            after: AFTER.max(config.interval * AFTER_INTERVALS_MIN),
            swept_at: now,
            swept_version: 0,
            pause: None,
            reported_full: false,
            addresses: VecDeque::new(),
        }
    }

    pub(super) fn drop_address(&mut self, address: &str) {
        self.addresses.retain(|kept| kept != address);
    }

    fn keep_address(&mut self, address: &str) {
        self.drop_address(address);
        if self.addresses.len() >= ADDRESSES_MAX {
            self.addresses.pop_front();
        }
        self.addresses.push_back(address.to_owned());
    }
}

impl Gossip {
    /// Sets how long a dead node outside the rings stays known after its last sign of life, 24 h by
    /// default. It must be the same on all nodes. Groups that were separated for longer find each
    /// other through the seeds, the members of a ring, or the last 64 forgotten addresses. Deleted
    /// keys are collected after one to two such times.
    ///
    /// # Errors
    /// [`Error::Config`] for less than 64 intervals.
    pub fn set_forget_after(&mut self, time: Duration) -> Result<()> {
        if time < self.config.interval * AFTER_INTERVALS_MIN {
            return Err(Error::Config {
                field: "forget_after",
                limit: ">= 64 intervals",
            });
        }
        self.forgetting.after = time;
        Ok(())
    }

    /// Forgets what is due in this round. O(nodes).
    pub(super) fn forget_expired(&mut self) {
        let now = self.timestamp();
        let after = self.forgetting.after;
        self.forgetting.reported_full = false;
        self.end_pause();
        let expired = self.forgettable().filter(|(silence, _)| *silence >= after);
        for (_, id) in expired.collect::<Vec<_>>() {
            self.forget(id);
        }
        if now.since(self.forgetting.swept_at) >= after {
            self.sweep();
        }
    }

    /// Returns a forgotten address to contact now and then, with the same probability as a seed. A
    /// cluster with a ring needs none, since its members are never forgotten.
    pub(super) fn forgotten_address(&mut self) -> Option<String> {
        let count = self.forgetting.addresses.len();
        if count == 0 || self.ring_state.is_some() || !self.chance(seed_chance(self.live_count())) {
            return None;
        }

        let index = self.random_below(count);
        let address = self.forgetting.addresses.get(index)?.clone();
        if self.members().any(|known| known.profile.address == address) {
            self.forgetting.drop_address(&address);
            return None;
        }
        Some(address)
    }

    /// Makes room for an unknown node if the table is full, and returns whether there is room. A node
    /// that is live or in a ring takes the place of the one that has been dead for longest.
    pub(super) fn make_room_for(&mut self, id: NodeId, live: bool) -> bool {
        if self.peers.len() < self.config.max_nodes {
            return true;
        }
        if (live || self.in_a_ring(id))
            && let Some((_, longest_dead)) = self.forgettable().max()
        {
            self.forget(longest_dead);
            return true;
        }
        if !std::mem::replace(&mut self.forgetting.reported_full, true) {
            self.push(Event::TableFull { ignored: id });
        }
        false
    }

    /// Returns whether an unknown node has been silent for too long to become known. The margin
    /// covers peers that forget it a moment later than this node did.
    pub(super) fn is_as_good_as_forgotten(&self, id: NodeId, silence: Duration) -> bool {
        silence.saturating_add(self.margin()) >= self.forgetting.after && !self.in_a_ring(id)
    }

    /// Returns the key and value, added to a node's state when it is sent, that tell the peer for
    /// how long that node has been silent. Only a node that may be forgotten needs one.
    pub(super) fn silence_item(&self, id: NodeId) -> Option<(String, Versioned)> {
        let silence = self.silence_since(self.nodes.get(id)?.liveness.alive_at);
        let matters = silence > self.margin() && id != self.local.id && !self.in_a_ring(id);
        matters.then(|| {
            let value = silence.as_millis().to_string();
            (KEY_SILENCE.to_owned(), Versioned { value, version: 0 })
        })
    }

    /// Records a pause of this process, if the clock has jumped since `before`. Messages that were
    /// queued during the pause look fresh, but prove only that a node was alive when it began.
    pub(super) fn note_time_since(&mut self, before: Timestamp) {
        let now = self.timestamp();
        if now.since(before) > self.margin() {
            let start = self.forgetting.pause.map_or(before, |(start, _)| start);
            self.forgetting.pause = Some((start, now));
        }
    }

    /// Dates all signs of life back to the start of a pause. That happens one interval after its
    /// end, when the messages that were queued during it have been handled.
    fn end_pause(&mut self) {
        let now = self.timestamp();
        let interval = self.config.interval;
        let pause = &mut self.forgetting.pause;
        if let Some((start, _)) = pause.take_if(|(_, end)| now.since(*end) >= interval) {
            for (_, liveness) in self.nodes.liveness_mut() {
                liveness.alive_at = liveness.alive_at.min(start);
            }
        }
    }

    fn silence_since(&self, alive_at: Timestamp) -> Duration {
        let pause = self.forgetting.pause;
        let proven = pause.map_or(alive_at, |(start, _)| alive_at.min(start));
        self.timestamp().since(proven)
    }

    /// Returns the nodes that are down and in no ring, each with its silence.
    fn forgettable(&self) -> impl Iterator<Item = (Duration, NodeId)> + '_ {
        let rows = self.nodes.rows().iter();
        rows.filter(|row| !row.liveness.live && !self.in_a_ring(row.id))
            .map(|row| (self.silence_since(row.liveness.alive_at), row.id))
    }

    fn forget(&mut self, id: NodeId) {
        // A node that has announced its stop is not merely cut off, so its address is not kept.
        if let Some(peer) = self.peers.remove(&id)
            && !peer.state.is_stopping()
        {
            self.forgetting.keep_address(&peer.state.profile.address);
        }

        self.unmet.remove(&id);
        self.nodes.remove(id);
        self.known_versions.remove(&id);
        self.accepted_by.remove(&id);
        self.clear_suspicion(id);
        self.push(Event::Forgotten(id));
    }

    /// Collects the keys that were deleted before the last sweep, and releases what is left of nodes
    /// that are no longer known.
    fn sweep(&mut self) {
        // Nodes with a ring collect only when they run out of keys: earlier releases understand
        // only tombstones, and members must learn of deleted keys after a separation of any length.
        if self.ring_state.is_none() {
            self.local.collect(self.forgetting.swept_version);
        }
        self.forgetting.swept_at = self.timestamp();
        self.forgetting.swept_version = self.local.version;

        let peers = &self.peers;
        let ring_state = self.ring_state.as_ref();
        let is_known = |id: &NodeId| {
            peers.contains_key(id) || ring_state.is_some_and(|ring_state| ring_state.in_a_ring(*id))
        };
        self.known_versions.retain(|id, _| is_known(id));
        self.accepted_by.retain(is_known);
        self.clocks.retain(is_known);
        self.probing.retain(is_known);
        let addresses = peers.values().map(|peer| &peer.state.profile.address);
        let addresses: BTreeSet<&String> = addresses.chain(&self.seeds).collect();
        self.contacts
            .retain(|address, _| addresses.contains(address));

        self.nodes.shrink_to_fit();
        self.events.shrink_to_fit();
    }

    fn margin(&self) -> Duration {
        self.config.interval * MARGIN_INTERVALS
    }
}

/// Takes the [silence](Gossip::silence_item) out of the items of a delta. It is zero if they have
/// none, as those of earlier releases.
pub(super) fn take_silence(kv: &mut Vec<(String, Versioned)>) -> Duration {
    let item = kv.extract_if(.., |(key, _)| key == KEY_SILENCE).last();
    let millis = item.and_then(|(_, entry)| entry.value.parse().ok());
    Duration::from_millis(millis.unwrap_or(0))
}

const ADDRESSES_MAX: usize = 64;
/// Default silence after which a node is forgotten.
const AFTER: Duration = Duration::from_secs(24 * 3600);
const AFTER_INTERVALS_MIN: u32 = 64;
/// Intervals by which two nodes may differ in how long they find a third one silent.
const MARGIN_INTERVALS: u32 = 16;
