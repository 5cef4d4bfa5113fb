//! The gossip state machine: its state, and the calls of the program that drives it. Submodules
//! hold the rounds, the message exchange and the failure detection.
//!
//! Each node publishes a *state*: its profile (address, status, weight, zone) and its key-values. A
//! *generation* is the number of one run of a node, and a *version* counts the changes of its state
//! in that run. In each periodic *round*, a node raises its *heartbeat*, a counter that shows that
//! it lives, and starts exchanges with a few peers by a `Syn`.

mod abort;
mod absence;
mod clock;
mod cluster_time;
mod compare;
mod contacts;
mod exchange;
mod features;
mod forgetting;
mod former_selves;
mod heartbeats;
mod joint_removal;
mod liveness;
mod membership;
mod memory;
mod probing;
mod reconcile;
mod removal;
mod rounds;
mod size;
mod stopping;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dynamokv_ring::{NodeId, Zone};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::barrier::Barrier;
use crate::detector::{HeartbeatDelay, PeerLiveness, deviations_at};
use crate::node::too_long;
use crate::node_table::{NodeTable, Row};
use crate::timestamp::Timestamp;
use crate::{
    Config, Error, Event, LocalNode, NodeState, Profile, Refusal, Result, RingRules, RingState,
    Seen, Snapshot, Status,
};

pub use features::KEY_FEATURES;
pub use joint_removal::KEY_JOINT_REMOVAL;

use clock::Clocks;
use forgetting::Forgetting;
use membership::PartialRingState;
use memory::RememberedNode;
use probing::Probing;
use stopping::SentState;

pub use self::abort::HeldRequests;
pub use self::former_selves::FormerSelf;
pub use clock::ClockCheck;
pub use cluster_time::ClusterTime;
pub use contacts::Contact;
pub use memory::KnownNode;
pub use rounds::Outgoing;

/// Cluster membership as one node sees it. It does no I/O and reads no clock: messages and instants
/// go in, messages and events come out.
///
/// Call [`tick`](Self::tick) every [`interval`](Config::interval), pass each received message to
/// [`handle`](Self::handle), and read [`poll_event`](Self::poll_event) after each call.
/// The crate `dynamokv-gossip` does this on tokio. The same calls with the same seed give the same
/// results.
#[derive(Debug)]
pub struct Gossip {
    config: Config,
    local: NodeState,
    seeds: Vec<String>,
    /// Number of seeds that were contacted once.
    seeds_tried: usize,
    peers: BTreeMap<NodeId, PeerEntry>,
    /// Nodes known from before this start that have not been heard from since.
    unmet: BTreeMap<NodeId, RememberedNode>,
    /// Liveness of every node, including this one.
    nodes: NodeTable,
    /// Typical heartbeat delay over all nodes.
    usual_delay: HeartbeatDelay,
    /// Standard deviations above the mean delay at which a silent node is suspected: there phi, the
    /// measure of the failure detector, reaches its threshold.
    deviations: f64,
    /// When the latest change of this node's own state was noticed.
    own_learned: Timestamp,
    /// When heartbeats were last received from any node.
    heard_at: Timestamp,
    probing: Probing,
    forgetting: Forgetting,
    sent: SentState,
    /// The latest version of this node's state that each peer is known to have.
    known_versions: BTreeMap<NodeId, u64>,
    /// The peers that have accepted the present generation of this node.
    accepted_by: BTreeSet<NodeId>,
    /// The first heartbeat of this generation, and the greatest that may be sent.
    first_heartbeat: u64,
    heartbeats_allowed: u64,
    /// The nodes that left, and until when each is remembered.
    left: BTreeMap<NodeId, Instant>,
    ring_state: Option<RingState>,
    partial_ring_state: Option<PartialRingState>,
    /// Decides which absent nodes a membership change need not wait for. It belongs to the last
    /// change that was [chosen](Self::set_chosen) by consensus.
    barrier: Option<Barrier>,
    /// See [`set_absent`](Self::set_absent).
    absent: BTreeSet<NodeId>,
    /// The requests, such as to join, that the next membership change must leave out.
    held: HeldRequests,
    rules: RingRules,
    /// See [`grow_replicas_to`](Self::grow_replicas_to).
    replicas_goal: usize,
    /// See [`require_feature`](Self::require_feature).
    required_feature: Option<&'static str>,
    rng: ChaCha8Rng,
    /// A random number that tells this process from others with the same node id.
    process: u64,
    began: Instant,
    /// The latest instant passed in.
    now: Instant,
    last_tick: Option<Instant>,
    /// Whether the other nodes removed this one. It sends nothing then.
    is_removed: bool,
    /// See [`set_silent`](Self::set_silent).
    silent: bool,
    /// The greatest generation that an `Event::GenerationAhead` has reported.
    generation_reported: Option<u64>,
    /// The second address of a node id, and when it was last claimed.
    conflicts: BTreeMap<(NodeId, String), Timestamp>,
    clocks: Clocks,
    /// The outcome of the latest exchange with each address.
    contacts: BTreeMap<String, Contact>,
    /// The latest node that sent a `Syn` from an address where this one does not know it.
    unknown_sender: Option<(NodeId, String)>,
    events: VecDeque<Event>,
}

#[derive(Debug)]
struct PeerEntry {
    state: Arc<NodeState>,
    /// When the latest part of the state was received.
    learned: Timestamp,
    /// The latest generation of the node that was refused.
    refused: Option<u64>,
    /// The last process that this node heard from directly, with its generation.
    process: Option<(u64, u64)>,
}

impl Gossip {
    /// Creates the state machine of a node that knows itself and the addresses of some seeds. Its
    /// own address may be among them.
    ///
    /// `rng_seed` must differ between processes, since it also tells two processes with the same
    /// node id apart.
    ///
    /// # Errors
    /// [`Error::Config`], [`Error::TooLong`] or [`Error::Malformed`] if a setting, a name, an
    /// address, a seed or a key-value is outside its limits.
    pub fn new(
        config: Config,
        local: LocalNode,
        seeds: Vec<String>,
        rng_seed: u64,
        now: Instant,
    ) -> Result<Self> {
        config.validate()?;
        if seeds.len() > SEEDS_MAX {
            return Err(too_long("seeds", seeds.len(), SEEDS_MAX));
        }

        let mut rng = ChaCha8Rng::seed_from_u64(rng_seed);
        let first_heartbeat = heartbeats::first(local.heartbeats_before);
        let local = NodeState::new(local)?;

        let began = Timestamp::after(Duration::ZERO);
        let mut nodes = NodeTable::default();
        let liveness = PeerLiveness::new(began, first_heartbeat, Some(began));
        nodes.put(Row::new(
            local.id,
            local.generation,
            local.version,
            liveness,
        ));

        Ok(Gossip {
            usual_delay: HeartbeatDelay::assumed(config.interval),
            deviations: deviations_at(config.phi_threshold),
            forgetting: Forgetting::new(&config, began),
            config,
            nodes,
            own_learned: began,
            heard_at: began,
            probing: Probing::default(),
            sent: SentState::default(),
            known_versions: BTreeMap::new(),
            accepted_by: BTreeSet::new(),
            first_heartbeat,
            heartbeats_allowed: u64::MAX,
            began: now,
            partial_ring_state: None,
            barrier: None,
            absent: BTreeSet::new(),
            held: HeldRequests::default(),
            rules: RingRules::default(),
            replicas_goal: 0,
            required_feature: None,
            process: rng.next_u64(),
            rng,
            generation_reported: None,
            local,
            seeds,
            seeds_tried: 0,
            peers: BTreeMap::new(),
            unmet: BTreeMap::new(),
            left: BTreeMap::new(),
            ring_state: None,
            now,
            last_tick: None,
            is_removed: false,
            silent: false,
            conflicts: BTreeMap::new(),
            clocks: Clocks::default(),
            contacts: BTreeMap::new(),
            unknown_sender: None,
            events: VecDeque::new(),
        })
    }

    /// Returns the next event, oldest first. At most 65,536 events are kept; the oldest are
    /// dropped.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Returns the next message to send that is not a response, oldest first. Call it until it
    /// returns `None` after each other call. At most 1,024 messages are kept; the oldest are
    /// dropped.
    pub fn poll_outgoing(&mut self) -> Option<Outgoing> {
        self.probing.poll_outgoing()
    }

    /// Returns whether [`poll_outgoing`](Self::poll_outgoing) has a message.
    pub fn has_outgoing(&self) -> bool {
        self.probing.has_outgoing()
    }

    /// Returns the settings.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Lowers [`Config::max_message_bytes`] to what a transport can carry, but not below 32 KiB.
    #[doc(hidden)]
    pub fn limit_message_bytes(&mut self, bytes: usize) {
        let limit = bytes.max(crate::config::MESSAGE_BYTES_MIN);
        self.config.max_message_bytes = self.config.max_message_bytes.min(limit);
    }

    /// Returns the id of this node.
    pub fn id(&self) -> NodeId {
        self.local.id
    }

    /// Returns the state of this node.
    pub fn local(&self) -> &NodeState {
        &self.local
    }

    /// Returns the states of all known nodes that have not left, including this one, by id.
    pub fn members(&self) -> impl Iterator<Item = &NodeState> {
        let before = self.peers.range(..self.local.id);
        let after = self.peers.range(self.local.id..);
        before
            .map(|(_, peer)| peer.state.as_ref())
            .chain(std::iter::once(&self.local))
            .chain(after.map(|(_, peer)| peer.state.as_ref()))
    }

    /// Returns the state of a node. O(log nodes).
    pub fn member(&self, id: NodeId) -> Option<&NodeState> {
        if id == self.local.id {
            return Some(&self.local);
        }
        self.peers.get(&id).map(|peer| peer.state.as_ref())
    }

    /// Returns a snapshot of the view. O(nodes), without copying the states.
    pub fn snapshot(&self) -> Snapshot {
        let own = (self.local.id, Arc::new(self.local.clone()));
        let others = self
            .peers
            .iter()
            .map(|(id, peer)| (*id, Arc::clone(&peer.state)));
        let seen = |(id, state): (NodeId, Arc<NodeState>)| {
            let status = self.status_of(id).unwrap_or(state.profile.status);
            (
                id,
                Seen {
                    live: self.is_live(id),
                    status,
                    state,
                },
            )
        };
        Snapshot {
            members: others.chain([own]).map(seen).collect(),
            left: self.left.keys().copied().collect(),
            ring_state: self.ring_state.as_ref().map(RingState::digest),
        }
    }

    /// Returns how many peers are known to have the latest state of this node.
    pub fn up_to_date_peers(&self) -> usize {
        // This node has announced its stop, but no message has carried that yet, so no peer can
        // have it. A late response to an earlier `Syn` could still seem to confirm the latest
        // state.
        if self.is_stop_unsent() {
            return 0;
        }

        let latest = self.local.version;
        self.known_versions
            .values()
            .filter(|upto| **upto >= latest)
            .count()
    }

    /// Returns whether the peer has accepted the present generation of this node. O(log nodes).
    pub fn is_known_to(&self, peer: NodeId) -> bool {
        self.accepted_by.contains(&peer)
    }

    /// Returns the ids of the nodes that left and are still remembered.
    pub fn left(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.left.keys().copied()
    }

    /// Returns the value of a node's key, or `None` if it is empty or not set.
    pub fn kv(&self, id: NodeId, key: &str) -> Option<&str> {
        self.member(id)?.value(key)
    }

    /// Returns the address of a node.
    pub fn address_of(&self, id: NodeId) -> Option<&str> {
        self.member(id).map(|state| state.profile.address.as_str())
    }

    /// Returns the node ids that a second address has claimed within the given time, each with that
    /// address. A node that has only moved to another address is accepted there soon, and is not
    /// listed then.
    pub fn conflicts(&self, within: Duration) -> impl Iterator<Item = (NodeId, &str)> {
        let since = self.timestamp().minus(within);
        let claims = self.conflicts.iter().filter(move |(_, at)| **at >= since);
        let claims = claims.map(|((id, other), _)| (*id, other.as_str()));
        claims.filter(move |(id, other)| self.address_of(*id) != Some(*other))
    }

    /// Returns the status of a node as this node sees it: the status that the node reports, unless
    /// it has left or is to be removed.
    pub fn status_of(&self, id: NodeId) -> Option<Status> {
        if self.left.contains_key(&id) {
            return Some(Status::Left);
        }
        let said = self.member(id)?.profile.status;
        let removing = self
            .open_change()
            .is_some_and(|open| open.removing.contains(&id));
        let removing = removing || self.removals().contains(&id);
        Some(if removing { Status::Removing } else { said })
    }

    /// Sets a key-value of this node, which all others receive; an empty value deletes it. Returns
    /// whether anything changed. A key means nothing to gossip, except those of membership changes,
    /// such as [`KEY_CHANGE`](crate::KEY_CHANGE), in a cluster that has
    /// a [ring state](Self::set_ring_state).
    ///
    /// # Errors
    /// [`Error::TooLong`] for more than 256 bytes of key, 8 KiB of value, or 256 keys; deleted
    /// keys do not count. [`Error::Malformed`] for a key that begins with `"\0gossip:"`.
    pub fn set_kv(&mut self, key: impl Into<String>, value: impl Into<String>) -> Result<bool> {
        self.local.set(key.into(), value.into())
    }

    /// Changes the status of this node.
    ///
    /// # Errors
    /// [`Error::IllegalStatus`] if the table at [`Status`] does not allow it.
    pub fn set_status(&mut self, status: Status) -> Result<()> {
        let profile = &self.local.profile;
        if !profile.status.may_become(status) {
            return Err(Error::IllegalStatus {
                from: profile.status,
                to: status,
            });
        }
        if profile.status != status {
            let profile = Profile {
                status,
                ..Profile::clone(profile)
            };
            self.local.set_profile(profile);
        }
        Ok(())
    }

    /// Changes the weight and zone that this node requests. For a member they take effect with the
    /// next membership change. Returns whether anything changed.
    ///
    /// # Errors
    /// [`Error::TooLong`] for a zone of more than 256 bytes.
    pub fn set_place(&mut self, weight: NonZeroU32, zone: Zone) -> Result<bool> {
        let known = &self.local.profile;
        if known.weight == weight && known.zone == zone {
            return Ok(false);
        }
        let profile = Profile {
            weight,
            zone,
            ..Profile::clone(known)
        };
        profile.validate()?;
        self.local.set_profile(profile);
        Ok(true)
    }

    /// Makes this node silent: it receives, but starts no exchange and sends no response. If
    /// another node with the same id is silent too, that id then counts as down.
    pub fn set_silent(&mut self, silent: bool) {
        self.silent = silent;
    }

    /// Continues as a later generation of the node, in the same process. This is for a node that
    /// has learned that its data directory is stale. `generation` must be durable and greater than
    /// any before, and `heartbeats_before` greater than all heartbeats so far.
    ///
    /// # Errors
    /// [`Error::GenerationNotAhead`] if `generation` is not greater than the present one.
    pub fn begin_again(&mut self, generation: u64, heartbeats_before: u64) -> Result<()> {
        self.raise_generation(generation)?;
        self.first_heartbeat = heartbeats::first(Some(heartbeats_before));
        self.generation_reported = None;
        let now = self.timestamp();
        let liveness = PeerLiveness::new(now, self.first_heartbeat, Some(now));
        let id = self.local.id;
        let version = self.local.version;
        self.nodes.put(Row::new(id, generation, version, liveness));
        Ok(())
    }

    /// Continues with a greater generation after [`Event::GenerationAhead`]. It must be durable.
    /// This does not help a node that counts its heartbeats across restarts, since it is refused
    /// for these as well.
    ///
    /// # Errors
    /// [`Error::GenerationNotAhead`] if `generation` is not greater than the present one.
    pub fn raise_generation(&mut self, generation: u64) -> Result<()> {
        let known = self.local.generation;
        if generation <= known {
            return Err(Error::GenerationNotAhead {
                known,
                given: generation,
            });
        }
        self.local.generation = generation;
        self.known_versions.clear();
        self.accepted_by.clear();
        Ok(())
    }

    /// Records that a peer refused to communicate with this node, and reports it as an event. If
    /// the peer says that this node was removed, this node accepts that.
    pub fn refused(&mut self, address: &str, refusal: Refusal) {
        let refusal = match refusal {
            // If each side has removed the other, they are two clusters now, and neither stops.
            Refusal::MemberLeft if self.has_removed(address) => Refusal::WrongClusterId,
            refusal => refusal,
        };
        if refusal == Refusal::MemberLeft {
            self.mark_removed();
            // After this node has left, such a refusal shows that the peer knows about it.
            let knows = self
                .peers
                .values()
                .find(|peer| peer.state.profile.address == address);
            if let Some(id) = knows.map(|peer| peer.state.id) {
                self.record_known_version(id, self.local.version);
            }
        }
        // Another cluster has this address now, so it is not kept among those of forgotten nodes.
        if refusal == Refusal::WrongClusterName {
            self.forgetting.drop_address(address);
        }
        self.push(Event::Refused {
            address: address.to_owned(),
            refusal,
        });
    }

    /// Records that the other nodes removed this one. From now on it sends nothing.
    fn mark_removed(&mut self) {
        if self.local.profile.status != Status::Left && !self.is_removed {
            self.is_removed = true;
            self.push(Event::Left(self.local.id));
        }
    }

    /// Moves the time of the state machine forward to `now`, and never back.
    fn advance(&mut self, now: Instant) {
        let before = self.timestamp();
        self.now = self.now.max(now);
        // A long gap is recorded as a pause of this process.
        self.note_time_since(before);
    }

    fn timestamp(&self) -> Timestamp {
        self.timestamp_of(self.now)
    }

    fn timestamp_of(&self, instant: Instant) -> Timestamp {
        Timestamp::after(instant.saturating_duration_since(self.began))
    }

    fn push(&mut self, event: Event) {
        if self.events.len() >= EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(event);
    }

    fn report_conflict(&mut self, id: NodeId, known: &str, other: &str) {
        if self.conflicts.len() >= CONFLICTS_MAX {
            self.conflicts.clear();
        }
        let now = self.timestamp();
        if self.conflicts.insert((id, other.to_owned()), now).is_none() {
            self.push(Event::IdConflict {
                id,
                known: known.to_owned(),
                other: other.to_owned(),
            });
        }
    }

    /// Returns a uniform random number below `limit`, which must not be 0.
    fn random_below(&mut self, limit: usize) -> usize {
        let scaled = u128::from(self.rng.next_u64()) * limit as u128;
        (scaled >> 64) as usize
    }

    fn chance(&mut self, probability: f64) -> bool {
        // 53 random bits fill the mantissa of a number in [0, 1).
        let unit = (self.rng.next_u64() >> 11) as f64 / (1u64 << 53) as f64;
        unit < probability
    }
}

const SEEDS_MAX: usize = 1024;
const EVENTS_MAX: usize = 65_536;
const CONFLICTS_MAX: usize = 64;
