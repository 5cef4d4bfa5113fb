//! Handles received messages: checks the sender, and builds the response.
//!
//! An exchange is a scuttlebutt reconciliation. The `Syn` has hashes of the sender's view, by
//! bucket. The `SynAck` has the versions of the nodes in the buckets that differ. The `Ack` has the
//! states that the peer lacks, and asks for those that the sender lacks, which a last `Ack` brings.
//!
//! A *view* is all that one node knows of the nodes, and a *bucket* the part of it for one range of
//! hashed ids; see [`compare`](super::compare). A *digest* has the version that is known of one
//! node, and a *delta* the changes after a version. A *generation* is the number of one run of a
//! node.
//!
//! A *heartbeat* is a counter that a node raises in each round. If it or the generation goes back,
//! the node is *stale*: it runs on an old copy of its data directory. A peer is *met* once this
//! node has its state, and otherwise may be *remembered* from before this node's start. The *ring
//! state* has the members and the open membership change, and travels in *parts*.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dynamokv_ring::NodeId;

use super::Gossip;
use super::heartbeats::{age_unit, counts_all_heartbeats};
use crate::node_table::{Buckets, Row};
use crate::{
    Ack, Digest, Error, Event, FORMAT_OLDEST, FORMAT_VERSION, Header, Message, Refusal, Result,
    Syn, SynAck,
};

impl Gossip {
    /// Processes a received message. The response belongs to the same exchange; only a response to
    /// a `SynAck` is sent as a new message.
    ///
    /// # Errors
    /// [`Error::WrongClusterName`], [`Error::WrongClusterId`], [`Error::NewerFormat`],
    /// [`Error::OlderFormat`], [`Error::Outdated`], [`Error::EarlierStart`], [`Error::IdConflict`],
    /// [`Error::MemberLeft`] or [`Error::LostMemory`] for a peer that may not communicate with this
    /// node; [`Error::BadRingState`] or [`Error::RingStatesDisagree`] for an invalid ring state.
    /// Send the peer the [`refusal`](Error::refusal).
    pub fn handle(&mut self, now: Instant, message: Message) -> Result<Option<Message>> {
        self.advance(now);
        match self.admits(message.header()) {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            Err(error) => {
                // A stale node is sent this node's clock, from which it learns how old its data
                // directory is. Only a `Syn` gets that: the response to the clock is refused too,
                // and answering it again would never end.
                if error.refusal() == Refusal::LostMemory && matches!(message, Message::Syn(_)) {
                    self.send_clock(message.header());
                }
                return Err(error);
            }
        }

        let heard_before = self.known_heartbeat(message.header());
        self.record_sender(message.header());

        let answer = match message {
            Message::Syn(syn) => {
                self.note_unknown_sender(&syn.header);
                Some(Message::SynAck(self.handle_syn(syn, heard_before)))
            }
            Message::SynAck(syn_ack) => self.handle_syn_ack(syn_ack)?.map(Message::Ack),
            Message::Ack(ack) => self.handle_ack(ack)?.map(Message::Ack),
            Message::Ping(_) => Some(Message::Pong(self.header())),
            Message::Pong(header) => {
                self.record_response();
                self.handle_pong(&header);
                None
            }
            Message::Probe(probe) => {
                self.handle_ping_request(probe);
                None
            }
            Message::Vouch(vouch) => {
                self.handle_indirect_ack(&vouch);
                None
            }
        };

        Ok(answer.filter(|_| !self.is_removed && !self.silent))
    }

    pub(super) fn header(&self) -> Header {
        Header {
            format: FORMAT_VERSION,
            cluster_name: self.config.cluster_name.clone(),
            cluster_id: self
                .ring_state
                .as_ref()
                .map(|ring_state| ring_state.cluster_id),
            from: self.local.id,
            generation: self.local.generation,
            heartbeat: self.confirmed_heartbeat(self.local.id),
            address: self.local.profile.address.clone(),
            process: self.process,
            interval: self.config.interval,
            wall_clock_ms: self.wall_clock_ms(),
        }
    }

    /// Checks the sender. Returns `false` for a message to ignore: one of this node itself, of an
    /// earlier run of it, or of a node whose remembered address is still being checked.
    fn admits(&mut self, header: &Header) -> Result<bool> {
        if header.format > FORMAT_VERSION {
            return Err(Error::NewerFormat {
                ours: FORMAT_VERSION,
                theirs: header.format,
            });
        }
        if header.format < FORMAT_OLDEST {
            return Err(Error::OlderFormat {
                oldest: FORMAT_OLDEST,
                theirs: header.format,
            });
        }

        if header.cluster_name != self.config.cluster_name {
            return Err(Error::WrongClusterName {
                ours: self.config.cluster_name.clone(),
                theirs: header.cluster_name.clone(),
            });
        }
        let ours = self
            .ring_state
            .as_ref()
            .map(|ring_state| ring_state.cluster_id);
        if let (Some(ours), Some(theirs)) = (ours, header.cluster_id)
            && ours != theirs
        {
            self.note_other_cluster(header);
            return Err(Error::WrongClusterId { ours, theirs });
        }

        if self.left.contains_key(&header.from) {
            return Err(Error::MemberLeft { id: header.from });
        }
        self.refuse_if_outdated(header)?;

        // A message with this node's own id is an echo, or comes from a second node with that id.
        let own_address = &self.local.profile.address;
        if header.from != self.local.id {
            return self.admits_address(header);
        }
        if header.process == self.process
            || (header.address == *own_address && header.generation < self.local.generation)
        {
            return Ok(false);
        }
        let own_address = own_address.clone();
        Err(self.conflict(header, own_address))
    }

    /// Refuses a second node with an id that is in use, whatever its generation. Also refuses a
    /// stale node: one whose generation or heartbeat is behind what this node knows of it.
    fn admits_address(&mut self, header: &Header) -> Result<bool> {
        let id = header.from;
        let met = self.peers.get(&id).map(|peer| Arc::clone(&peer.state));
        let (address, generation) = match (&met, self.remembered_node(id)) {
            (Some(state), _) => (state.profile.address.clone(), state.generation),
            (None, Some(node)) => (node.address.clone(), node.generation),
            (None, None) => return Ok(true),
        };
        if header.generation > generation {
            self.refuse_if_stale(id, header.generation, header.heartbeat)?;
        } else if met.is_none() {
            // The message may have been in transit since before this node started. Its heartbeat
            // may then be a little behind the remembered one, although the sender is not stale.
            let latest = header.heartbeat.saturating_add(HEARTBEATS_IN_TRANSIT);
            self.refuse_if_stale(id, header.generation, latest)?;
        }

        let moved = address != header.address;
        if moved && self.holds_its_address(id) {
            // The id may still be in use at its known address. A ping there settles that for the
            // sender's next message.
            self.ping_known_address(id);

            // An address from before this node's start is no evidence of a second node, and a
            // refusal would put a healthy sender into quarantine. The ping decides.
            if met.is_none() {
                return Ok(false);
            }
            return Err(self.conflict(header, address));
        }

        // A node that has moved must have a new generation. At its known address an earlier
        // generation is refused only if the peer is not met. A peer that is met learns from the
        // exchange itself that a later generation of it is known.
        let is_earlier = if moved {
            header.generation <= generation
        } else {
            met.is_none() && header.generation < generation
        };
        if is_earlier || self.is_repeated_start(header) {
            return Err(Error::EarlierStart {
                id,
                known: generation,
                given: header.generation,
            });
        }
        Ok(true)
    }

    /// Returns whether another process has begun the same generation. Then the sender runs on a
    /// copy of the data directory from before that start, and lacks what was written since.
    fn is_repeated_start(&self, header: &Header) -> bool {
        let process = self.process_of(header.from, header.generation);
        // Only a node that counts its heartbeats across restarts numbers its runs durably. The
        // process 0 means that none is known.
        counts_all_heartbeats(header.heartbeat) && process != 0 && process != header.process
    }

    fn conflict(&mut self, header: &Header, known: String) -> Error {
        self.report_conflict(header.from, &known, &header.address);
        Error::IdConflict {
            id: header.from,
            known,
            other: header.address.clone(),
        }
    }

    fn handle_syn(&mut self, syn: Syn, heard_of_receiver: Option<u64>) -> SynAck {
        self.apply_heartbeats(&syn.header, &syn.beats);
        let header = self.header();

        // Find the buckets in which the views differ.
        // A count that is not a power of two is invalid; then all buckets count as different.
        let buckets = Buckets::of_count(syn.buckets.len()).unwrap_or(Buckets::ONE);
        let sums = self.bucket_hashes(buckets);
        let room = self.config.max_message_bytes / DIGESTS_SHARE;
        let (spans, mut digests) =
            // Equal views mean that the sender has the latest state of this node too.
            if sums.iter().fold(0, |whole, sums| whole ^ sums.view) == syn.view {
                self.record_known_version(syn.header.from, self.local.version);
                Default::default()
            } else {
                self.differing(buckets, &sums, &syn.buckets, room)
            };
        if !spans.is_empty() {
            // Both nodes of the exchange learn about each other, whatever the budget.
            for id in [syn.header.from, self.local.id] {
                if !digests.iter().any(|digest| digest.id == id) {
                    digests.push(self.digest(id));
                }
            }
        }

        let mut answer = SynAck {
            header,
            spans,
            digests,
            beats: self.heartbeat_block(buckets, &sums, Some(&syn.beats)),
            ring_state: self.ring_state_progress(),
            part: None,
            heard_of_receiver,
        };

        if self.is_ahead_of(syn.ring_state) {
            let sent = Message::SynAck(answer.clone()).encoded_len();
            let room = self.config.max_message_bytes.saturating_sub(sent);
            answer.part = self.ring_state_for(syn.ring_state, room);
        }
        answer
    }

    fn handle_syn_ack(&mut self, syn_ack: SynAck) -> Result<Option<Ack>> {
        let SynAck {
            header,
            spans,
            digests,
            beats,
            ring_state,
            part,
            heard_of_receiver,
        } = syn_ack;

        self.record_response();
        self.receive_ring_state_part(header.from, part)?;
        self.apply_heartbeats(&header, &beats);
        // The peer tells which heartbeat it had of this node. One that this run has not sent
        // reveals an earlier run with the same generation.
        if let Some(heartbeat) = heard_of_receiver {
            self.check_own_heartbeat(header.from, heartbeat as u16);
        }

        // Note how much of this node's own state the peer has.
        let own = digests.iter().find(|digest| digest.id == self.local.id);
        match own {
            None if spans.is_empty() => self.record_known_version(header.from, self.local.version),
            // What the peer knows of an earlier generation says nothing about the present one,
            // whatever its version.
            Some(own) if own.generation == self.local.generation => {
                self.record_known_version(header.from, own.version);
            }
            _ => {}
        }

        // Send what the peer lacks, and ask for what this node lacks.
        let room = self.config.max_message_bytes;
        let theirs: BTreeMap<NodeId, Digest> =
            digests.iter().map(|digest| (digest.id, *digest)).collect();
        let unknown_there = self.known_in(&spans).filter(|id| !theirs.contains_key(id));
        let ids: Vec<NodeId> = unknown_there.chain(theirs.keys().copied()).collect();
        let wanted = self.wanted(&digests, room / WANTED_SHARE);
        let part = self.ring_state_for(ring_state, room / PART_SHARE);
        let deltas = self.deltas(&ids, &theirs, room / DELTAS_SHARE);
        self.note_sent(&header, &deltas);

        let empty = deltas.is_empty() && wanted.is_empty() && part.is_none();
        Ok((!empty).then(|| Ack {
            header: self.header(),
            deltas,
            wanted,
            part,
        }))
    }

    fn handle_ack(&mut self, ack: Ack) -> Result<Option<Ack>> {
        let Ack {
            header,
            deltas,
            wanted,
            part,
        } = ack;

        self.receive_ring_state_part(header.from, part)?;
        let unit = age_unit(header.interval);
        for delta in deltas {
            self.apply(delta, unit);
        }
        // The message may have brought the state of the sender itself.
        self.record_sender(&header);
        // The new states may request the removal of members, which this node then gossips too.
        self.relay_removals();

        // Send what the peer has asked for.
        let theirs: BTreeMap<NodeId, Digest> =
            wanted.iter().map(|digest| (digest.id, *digest)).collect();
        let ids: Vec<NodeId> = theirs.keys().copied().collect();
        let room = self.config.max_message_bytes - self.config.max_message_bytes / WANTED_SHARE;
        let deltas = self.deltas(&ids, &theirs, room);
        self.note_sent(&header, &deltas);
        Ok((!deltas.is_empty()).then(|| Ack {
            header: self.header(),
            deltas,
            wanted: Vec::new(),
            part: None,
        }))
    }

    /// Records the latest version of this node's state that the peer has.
    pub(super) fn record_known_version(&mut self, peer: NodeId, upto: u64) {
        let known = self.known_versions.entry(peer).or_default();
        *known = upto.max(*known);
    }

    /// Returns the greatest known heartbeat of the generation that the sender has, if that
    /// generation is known.
    fn known_heartbeat(&self, header: &Header) -> Option<u64> {
        let row = self.nodes.get(header.from)?;
        (row.generation() == header.generation).then_some(row.liveness.confirmed)
    }

    /// Records a message from the node itself, the surest sign of life.
    fn record_sender(&mut self, header: &Header) {
        let known = self.nodes.get(header.from).map(Row::generation);
        if known == Some(header.generation) {
            self.apply_heartbeat(
                header.from,
                header.generation,
                header.heartbeat,
                0,
                Duration::ZERO,
            );
            self.answered_by(header.from);
            let process = Some((header.generation, header.process));
            if let Some(peer) = self.peers.get_mut(&header.from)
                && peer.process != process
            {
                peer.process = process;
                // The event makes the program save the process with its memory of the peer.
                self.push(Event::StateChanged(header.from));
            }
        }

        // A node that all others refuse learns nothing else from them. Only their clocks tell it
        // how old its data directory is.
        if known <= Some(header.generation) {
            self.hear_clock(header);
        }
    }
}

/// Number of heartbeats that a node may send while one of its messages is in transit.
const HEARTBEATS_IN_TRANSIT: u64 = 16;

// Shares of the greatest message size, as divisors. Each leaves space for the header, and that of
// the deltas for the greatest item.
const DIGESTS_SHARE: usize = 4;
const WANTED_SHARE: usize = 8;
const PART_SHARE: usize = 4;
const DELTAS_SHARE: usize = 2;
