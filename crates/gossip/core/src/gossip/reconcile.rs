//! Reconciliation (scuttlebutt): builds the deltas that a peer lacks, and applies received ones.
//!
//! A *delta* has the changes of one node's state after the version `since`, up to `upto`. A
//! *generation* is one run of a node, and versions count within it. A *digest* has the generation
//! and version that a peer knows of a node. A state consists of a *profile* (address, status,
//! weight, zone) and key-values.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_ring::NodeId;

use super::forgetting::take_silence;
use super::heartbeats::{is_stale, made_at};
use super::{Gossip, PeerEntry};
use crate::detector::PeerLiveness;
use crate::node::{KEYS_MAX, check_item};
use crate::node_table::Row;
use crate::own_keys::KEY_COLLECTED;
use crate::timestamp::Timestamp;
use crate::wire::item_len;
use crate::{Delta, Digest, Event, Heartbeat, News, NodeState, Profile, Status, Versioned};

impl Gossip {
    /// Returns what the peer lacks of these nodes, within a budget of bytes. States that this node
    /// has had for longest go first, so that a node with constant writes does not keep others from
    /// spreading. The first delta always makes progress, since the budget exceeds the greatest
    /// item.
    pub(super) fn deltas(
        &self,
        ids: &[NodeId],
        theirs: &BTreeMap<NodeId, Digest>,
        budget: usize,
    ) -> Vec<Delta> {
        let mut wanted: Vec<(Timestamp, NodeId, u64)> = ids
            .iter()
            .filter_map(|id| {
                let since = self.since(*id, theirs.get(id))?;
                let learned = self.peers.get(id).map(|peer| peer.learned);
                Some((learned.unwrap_or(self.own_learned), *id, since))
            })
            .collect();
        wanted.sort_unstable();
        let mut left = budget;
        let mut deltas = Vec::new();
        for (_, id, since) in wanted {
            let Some(delta) = self.delta(id, since, left) else {
                break;
            };
            left = left.saturating_sub(delta.encoded_len());
            deltas.push(delta);
        }
        deltas
    }

    /// Applies a delta, if it is newer and leaves no gap. The age of its heartbeat is a multiple of
    /// `unit`.
    pub(super) fn apply(&mut self, delta: Delta, unit: Duration) {
        if delta.id == self.local.id {
            return self.apply_to_self(delta);
        }

        let (since, upto, profile, mut kv) = match delta.news {
            News::Left { remember } => {
                if !remember.is_zero() {
                    self.mark_left(delta.id, remember);
                }
                return;
            }
            News::Writes {
                since,
                upto,
                profile,
                kv,
            } => (since, upto, profile, kv),
        };

        // Ignore what is invalid, or is about a node that has left or has a disputed id.
        let sane = kv.len() <= KEYS_MAX
            && kv
                .iter()
                .all(|(key, versioned)| check_item(key, &versioned.value).is_ok())
            && profile
                .as_ref()
                .is_none_or(|(profile, _)| profile.validate().is_ok());
        if !sane || self.left.contains_key(&delta.id) {
            return;
        }
        if let Some((profile, _)) = &profile {
            if profile.status == Status::Left {
                return self.mark_left(delta.id, self.config.left_lifetime);
            }
            if self.has_duplicate_id(delta.id, delta.generation, profile) {
                return;
            }
        }

        // A node that is not in the table must not enter it by an outdated state.
        let id = delta.id;
        let generation = delta.generation;
        let met = self.peers.get(&id).map(|peer| peer.state.generation);
        let remembered = || self.remembered_node(id).map(|node| node.generation);
        if met.is_none() && remembered() > Some(generation) {
            return;
        }
        // The sender adds for how long the node has been silent, so that one that is about to be
        // forgotten everywhere does not enter the table again.
        let silence = take_silence(&mut kv);
        if met.is_none() && self.is_as_good_as_forgotten(id, silence) {
            return;
        }

        // Update the known generation, or replace it. A new one needs its state from the beginning.
        match (met, profile) {
            (Some(generation), profile) if generation == delta.generation => {
                self.update(delta.id, since, upto, profile, kv);
            }
            // An earlier generation replaces a later one only if that has a stale data directory,
            // which shows in a smaller heartbeat.
            (Some(known), _)
                if known > generation
                    && !is_stale(self.confirmed_heartbeat(id), delta.heartbeat) =>
            {
                return;
            }
            // The new generation is refused if its own heartbeat has gone back.
            (Some(_), _)
                if self
                    .refuse_if_stale(id, generation, delta.heartbeat)
                    .is_err() =>
            {
                return;
            }
            (_, Some((profile, profile_version))) if since == 0 => {
                let mut state = NodeState {
                    id,
                    generation,
                    version: upto,
                    profile,
                    profile_version,
                    kv: kv.into_iter().collect(),
                };
                state.drop_collected();

                // A heartbeat older than `grace` is no sign of life, so a node that has long been
                // silent does not begin as live here.
                let now = self.timestamp();
                let made = made_at(now, delta.age, unit);
                let made = made.filter(|made| now.since(*made) <= self.config.grace);
                let mut liveness = PeerLiveness::new(now, delta.heartbeat, made);
                liveness.alive_at = liveness.alive_at.min(now.minus(silence));
                self.add_node(state, liveness);
            }
            _ => return,
        }

        self.apply_heartbeat(id, generation, delta.heartbeat, delta.age, unit);
        self.update_liveness(id);
    }

    /// Returns the version after which the peer needs the changes of a node, or `None` if it is up
    /// to date.
    fn since(&self, id: NodeId, their: Option<&Digest>) -> Option<u64> {
        let their_left = their.is_some_and(|their| their.left);
        if self.left.contains_key(&id) {
            return (!their_left).then_some(0);
        }
        let state = self.member(id).filter(|_| !their_left)?;
        match their {
            // The peer knows a later generation. It gets this one only if the later one was refused
            // here for its stale data directory.
            Some(their) if their.version > 0 && their.generation > state.generation => {
                let refused = self.peers.get(&id).and_then(|peer| peer.refused);
                (refused >= Some(their.generation)).then_some(0)
            }
            Some(their) if their.version > 0 && their.generation == state.generation => {
                (state.version > their.version).then_some(their.version)
            }
            _ => Some(0),
        }
    }

    /// Returns the changes of a node after a version, oldest first and within a budget of bytes, or
    /// `None` if not even the smallest part fits.
    fn delta(&self, id: NodeId, since: u64, budget: usize) -> Option<Delta> {
        if let Some(until) = self.left.get(&id) {
            let remember = until.saturating_duration_since(self.now);
            let news = News::Left { remember };
            let left = Delta {
                id,
                generation: 0,
                heartbeat: 0,
                age: Heartbeat::TOO_OLD,
                news,
            };
            return (left.encoded_len() <= budget).then_some(left);
        }

        let state = self.member(id)?;
        let with_profile = since == 0 || state.profile_version > since;
        // A *collection* replaces the tombstones of deleted keys by a list of the keys that remain.
        // It is sent first, out of the order of versions: the receiver holds a limited number of
        // keys, and may need the room that it frees.
        let collection = state.kv.get_key_value(KEY_COLLECTED);
        let collection = collection.filter(|(_, entry)| entry.version > since);
        let collection = collection.map(|(key, entry)| (key.clone(), entry.clone()));
        let silence = self.silence_item(id).filter(|_| since == 0);

        let mut delta = Delta {
            id,
            generation: state.generation,
            heartbeat: self.confirmed_heartbeat(id),
            age: self.age_of(id),
            news: News::Writes {
                since,
                upto: state.version,
                profile: with_profile.then(|| (Arc::clone(&state.profile), state.profile_version)),
                kv: silence.into_iter().chain(collection).collect(),
            },
        };

        // Add the changed keys, oldest first, until the budget is used up.
        let mut left = budget.checked_sub(delta.encoded_len() + LENGTHS_BYTES_MAX)?;
        let mut items: Vec<(&String, &Versioned)> = state
            .kv
            .iter()
            .filter(|(key, versioned)| versioned.version > since && *key != KEY_COLLECTED)
            .collect();
        items.sort_by_key(|(_, versioned)| versioned.version);
        let News::Writes { upto, kv, .. } = &mut delta.news else {
            return None;
        };
        let mut complete = since;
        for (key, versioned) in items {
            let rest = left.checked_sub(item_len(key, versioned));
            let Some(rest) = rest.filter(|_| kv.len() < KEYS_MAX) else {
                // The receiver will have everything up to here: what is left out is newer.
                *upto = complete;
                break;
            };
            left = rest;
            complete = versioned.version;
            kv.push((key.clone(), versioned.clone()));
        }

        let progress = with_profile || *upto > since;
        progress.then_some(delta)
    }

    fn update(
        &mut self,
        id: NodeId,
        since: u64,
        upto: u64,
        profile: Option<(Arc<Profile>, u64)>,
        kv: Vec<(String, Versioned)>,
    ) {
        let learned = self.timestamp();
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };
        let state = Arc::make_mut(&mut peer.state);
        // The changes between the known version and `since` would be missing for good.
        if since > state.version {
            return;
        }

        let mut changed = state.merge(kv);
        if let Some((profile, version)) = profile
            && version > state.profile_version
        {
            state.profile = profile;
            state.profile_version = version;
            changed = true;
        }

        state.version = state.version.max(upto);
        if let Some(row) = self.nodes.get_mut(id) {
            row.set_known(state.generation, state.version);
        }
        if changed {
            peer.learned = learned;
            self.push(Event::StateChanged(id));
        }
        // The new keys may announce a stop or list the node's features, which can mark it as down.
        self.review_exclusion(id);
    }

    /// Adds a node that was not known, or replaces it by its next generation.
    fn add_node(&mut self, state: NodeState, mut liveness: PeerLiveness) {
        let id = state.id;
        let generation = state.generation;
        let before = self.nodes.get(id).map(|row| row.liveness);
        let was_live = before.is_some_and(|before| before.live);
        // A node that is about to stop, or is of too old a release, counts as down.
        liveness.excluded = self.is_excluded(&state);
        liveness.live &= !liveness.excluded;
        if before.is_none() && !self.make_room_for(id, liveness.live) {
            return;
        }

        self.clear_suspicion(id);
        self.sent.note_known(id);
        self.nodes
            .put(Row::new(id, generation, state.version, liveness));
        let learned = self.timestamp();
        self.peers.insert(
            id,
            PeerEntry {
                state: Arc::new(state),
                learned,
                refused: None,
                process: None,
            },
        );

        self.push(if before.is_some() {
            Event::Restarted { id, generation }
        } else {
            Event::Joined(id)
        });
        if liveness.live != was_live {
            self.push(if liveness.live {
                Event::Up(id)
            } else {
                Event::Down(id)
            });
        }
    }

    /// Returns whether another address uses the id, and reports that. A later generation at a new
    /// address is the same node after a move, unless it was just heard from at the old one.
    fn has_duplicate_id(&mut self, id: NodeId, generation: u64, profile: &Profile) -> bool {
        let Some(known) = self.peers.get(&id).map(|peer| peer.state.as_ref()) else {
            return false;
        };
        let elsewhere = known.profile.address != profile.address;
        let double = elsewhere
            && (known.generation == generation
                || (known.generation < generation && self.certainly_holds_its_address(known)));
        if double {
            let known_address = known.profile.address.clone();
            self.report_conflict(id, &known_address, &profile.address);
        }
        double
    }

    /// Processes what others know about this node. Only what it has not written itself matters.
    fn apply_to_self(&mut self, delta: Delta) {
        let own = &self.local;
        let (upto, profile) = match delta.news {
            News::Left { .. } => return self.mark_removed(),
            News::Writes { upto, profile, .. } => (upto, profile),
        };
        if (delta.generation, upto) <= (own.generation, own.version) {
            return;
        }
        let elsewhere = profile.filter(|(profile, _)| profile.address != own.profile.address);
        if let Some((profile, _)) = elsewhere {
            let address = own.profile.address.clone();
            self.report_conflict(delta.id, &address, &profile.address);
        } else {
            self.report_generation(delta.generation);
        }
    }

    /// Reports that the others know a later state of this node than it has itself, at its own
    /// address.
    pub(super) fn report_generation(&mut self, seen: u64) {
        if self
            .generation_reported
            .is_none_or(|reported| seen > reported)
        {
            self.generation_reported = Some(seen);
            self.push(Event::GenerationAhead { seen });
        }
    }
}

/// Space for the lengths of the lists, which grow with them.
const LENGTHS_BYTES_MAX: usize = 16;
