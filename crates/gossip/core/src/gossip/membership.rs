//! Spreads the [`RingState`] by gossip, and connects the planning of changes to what gossip
//! knows.
//!
//! Peers exchange a digest of their ring state. A node whose ring state may be new to its peer
//! sends it whole, in parts if it exceeds a message. The receiver merges it by
//! [`RingState::adopt`]. Each node's *mark*, its stage in the change that is in progress (*open*),
//! travels as one of its gossip keys. A *joint removal* removes dead nodes and sets N in one
//! change. A *held* request is one that the planner must leave out for now. An *absent* member is
//! one that the program wants changes to go on without.
//!
//! Invariant: a gossiped stage counts only for the exact change that its node has saved. It is
//! withdrawn when that change loses, and ignored for a *namesake*: another change with the same id,
//! which only its fingerprint tells apart.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_ring::NodeId;

use super::Gossip;
use crate::wire::{read_ring_state, write_ring_state};
use crate::{
    Candidate, Change, ChangeId, ChangePlanner, ChangeView, Error, Event, KEY_CHANGE,
    MembershipRequest, NodeState, PendingRequest, Result, RingMembers, RingRules, RingState,
    RingStateDigest, RingStatePart, RingStateProgress, StageMark, Status, WaitReason,
};

/// A ring state of which only the first part has arrived.
#[derive(Debug)]
pub(super) struct PartialRingState {
    digest: RingStateDigest,
    total: u32,
    bytes: Vec<u8>,
}

impl Gossip {
    /// Returns the ring state, or `None` before this node was admitted to the cluster.
    pub fn ring_state(&self) -> Option<&RingState> {
        self.ring_state.as_ref()
    }

    /// Merges a ring state from this node's disk, or of a cluster that it creates. Returns whether
    /// anything changed.
    ///
    /// If your program uses a ring, save these values durably before they are gossiped, and pass
    /// them back at the next start:
    ///
    /// - the generation, which must grow with each start;
    /// - the ring state;
    /// - the values of the keys `change` and `remove`, on which other nodes rely.
    ///
    /// To detect stale data directories, let the heartbeat counter continue across restarts
    /// (`LocalNode::heartbeats_before`, `Gossip::allow_heartbeats`), and periodically save an upper
    /// bound for it. Peers then refuse a node that returns with an older counter.
    ///
    /// # Errors
    /// [`Error::WrongClusterName`] if the configuration has another name; otherwise as for
    /// [`RingState::merge`].
    pub fn set_ring_state(&mut self, ring_state: RingState) -> Result<bool> {
        self.merge_ring_state(ring_state, |known, ring_state| known.merge(ring_state))
    }

    /// Sets the rules that changes follow from now on. All nodes must have the same.
    pub fn set_ring_rules(&mut self, rules: RingRules) {
        self.rules = rules;
    }

    /// Returns the open membership change.
    pub fn open_change(&self) -> Option<&Change> {
        self.ring_state.as_ref()?.open.as_ref()
    }

    /// Returns the membership change that this node should propose now, if any: see [`ChangePlanner`].
    /// It also brings the number of copies to what an operator has set. Make it durable, then
    /// [open](Self::open) it.
    pub fn proposal(&self) -> Option<Change> {
        let me = self.local.id;
        let change = self.with_planner_of_present(|planner| {
            // `held_removals` must wait, since they would cost a partition most of its owners.
            let planned = planner.change_keeping(me, &self.held_removals(planner.remove));
            self.with_replicas(&planner, me, planned)
        })?;
        // A removed member that waits for a replacement gets no change of its own.
        let change = change.filter(|change| !self.only_closes_vacancies(change))?;

        // A joint removal must set its N and remove all of its nodes in the same change.
        let is_whole = self.joint_removal().is_none_or(|joint| {
            let stays = |id: &NodeId| change.target.contains(*id);
            self.has_replicas_set(joint.replicas) && !joint.nodes.iter().any(stays)
        });
        is_whole.then_some(change)
    }

    /// Returns whether this node is the [proposer](Self::is_proposer) among the members that are
    /// not absent.
    #[doc(hidden)]
    pub fn leads(&self) -> bool {
        self.with_planner_of_present(|planner| planner.proposer()) == Some(Some(self.local.id))
    }

    /// As `with_planner`, but absent members count as down. Such a member may still gossip, but the
    /// others must not wait for it to propose.
    fn with_planner_of_present<R>(&self, look: impl FnOnce(ChangePlanner<'_>) -> R) -> Option<R> {
        self.with_planner(|planner| {
            let mut candidates = planner.candidates.to_vec();
            for candidate in &mut candidates {
                let is_absent = self.absent.contains(&candidate.member.id);
                candidate.live &= !is_absent || candidate.status != Status::Up;
            }
            look(ChangePlanner {
                candidates: &candidates,
                ..planner
            })
        })
    }

    /// Adds a new number of copies (N) to the planned change, or plans a change for it, if an
    /// operator has set one and there will be as many members. With fewer members, writes would
    /// need more copies than there are nodes.
    fn with_replicas(
        &self,
        planner: &ChangePlanner<'_>,
        me: NodeId,
        planned: Option<Change>,
    ) -> Option<Change> {
        let current = &planner.ring_state.current;
        // The N of a joint removal comes first, then that of an operator, and last the automatic
        // growth of N with the number of members.
        let ordered = (self.rules.replicas)(self).filter(|_| !self.held.replicas);
        let coming = planned.as_ref().map_or(current, |change| &change.target);
        let ordered = self.replicas_of_removal().or(ordered);
        let ordered = ordered.or_else(|| self.grown_replicas(coming));
        let Some(replicas) = ordered.filter(|ordered| *ordered != current.replicas) else {
            return planned;
        };

        let is_due = planner.ring_state.open.is_none() && planner.proposer() == Some(me);
        let unchanged = || {
            let target = RingMembers {
                number: current.number.checked_add(1)?,
                ..current.clone()
            };
            is_due.then_some(Change {
                proposer: me,
                target,
                removing: Vec::new(),
            })
        };
        let mut change = planned.clone().or_else(unchanged)?;

        if change.target.members.len() < replicas {
            return planned;
        }
        change.target.replicas = replicas;
        Some(change)
    }

    /// Returns whether it is this node's turn to propose changes. The others leave such work to it.
    pub fn is_proposer(&self) -> bool {
        self.with_planner(|planner| planner.proposer()) == Some(Some(self.local.id))
    }

    /// Returns the requested changes that are not done yet, and what each waits for. Empty before
    /// this node was admitted.
    pub fn pending(&self) -> Vec<PendingRequest> {
        let mut pending = self
            .with_planner(|planner| planner.pending())
            .unwrap_or_default();
        for request in &mut pending {
            // The planner does not know why a request is held, so that reason takes precedence.
            request.waits_for = self.hold_of(request).or(request.waits_for);

            let removed = match request.wish {
                MembershipRequest::Remove => request.node,
                MembershipRequest::Replace(dead) if !self.is_live(dead) => dead,
                _ => continue,
            };
            let asked = &self.removals() | &BTreeSet::from([removed]);
            if self.held_removals(&asked).contains(&removed) {
                request.waits_for = Some(WaitReason::Owners { removed });
            }
        }

        pending.extend(self.held_leaves().into_iter().map(|node| PendingRequest {
            node,
            wish: MembershipRequest::Leave,
            waits_for: Some(WaitReason::Others),
        }));
        pending
    }

    /// Requests the removal of dead members that new nodes want to replace, if it is this node's
    /// turn to propose: see [`ChangePlanner::replaced`]. Returns the nodes whose removal was requested.
    /// Propose a change only after the request is durable.
    pub fn request_replacements(&mut self) -> Vec<NodeId> {
        let dead = self.with_planner(|planner| planner.replaced(self.local.id));
        let mut dead = dead.unwrap_or_default();
        dead.retain(|id| !self.may_be_met(*id) && self.request_removal(*id).is_ok());
        dead
    }

    /// Returns whether a member that was not heard from may be live all the same, since this node
    /// has only just started.
    fn may_be_met(&self, id: NodeId) -> bool {
        let running = self.now.saturating_duration_since(self.began);
        let is_early = running < self.config.interval * MEETING_ROUNDS;
        let is_unreachable =
            self.remembered_node(id).is_some() && !self.may_be_at_remembered_address(id);
        !self.peers.contains_key(&id) && is_early && !is_unreachable
    }

    /// Returns the ring members after the next change, if nothing else happens: with all requests
    /// that can be granted. `None` if there are none, or before this node was admitted.
    pub fn next_members(&self) -> Option<RingMembers> {
        let mut ring_state = self.ring_state.clone()?;
        if let Some(open) = ring_state.open_id() {
            ring_state.finish(open).ok()?;
        }

        let candidates = self.candidates();
        let left = self.gone();
        let change = |remove: &BTreeSet<NodeId>| {
            let planner = ChangePlanner {
                ring_state: &ring_state,
                candidates: &candidates,
                remove,
                left: &left,
            };
            let proposer = planner.proposer()?;
            let change = self.with_replicas(&planner, proposer, planner.change(proposer));
            Some((planner.replaced(proposer), change))
        };

        // Plan twice: the first plan finds the members that are replaced, the second removes them.
        let mut remove = self.removals();
        remove.extend(change(&remove)?.0);
        Some(change(&remove)?.1?.target)
    }

    /// Returns the nodes as the planner is to see them, which is how requests are held: a member
    /// that may not leave yet is shown as `Up`, and a node that may not join yet as down.
    fn candidates(&self) -> Vec<Candidate> {
        let held_leaves = self.held_leaves();
        let candidate = |state: &NodeState| Candidate {
            member: state.member(),
            status: match held_leaves.contains(&state.id) {
                true => Status::Up,
                false => state.profile.status,
            },
            live: self.is_live(state.id)
                && !self.held.joiners.contains_key(&state.id)
                && self.held_by_former_self(state).is_none(),
            replaces: state.replaces(),
        };
        // A node that went down before it joined, and whose address a live node has taken over, is
        // left out.
        let is_present =
            |state: &&NodeState| !(self.held.former_selves && self.is_superseded(state));
        let states = self.members().filter(is_present);
        let candidates = states.map(candidate);
        candidates
            .filter_map(|candidate| self.without_withdrawn(candidate))
            .collect()
    }

    fn with_planner<R>(&self, look: impl FnOnce(ChangePlanner<'_>) -> R) -> Option<R> {
        Some(look(ChangePlanner {
            ring_state: self.ring_state.as_ref()?,
            candidates: &self.candidates(),
            remove: &self.removals(),
            left: &self.gone(),
        }))
    }

    /// Opens a change that this node proposes.
    ///
    /// # Errors
    /// [`Error::BadRingState`] if this node was not admitted yet, another change is open, or the
    /// change does not fit the ring state.
    pub fn open(&mut self, change: Change) -> Result<()> {
        let ring_state = self.ring_state.as_mut().ok_or(Error::BadRingState {
            reason: "this node was not admitted to the cluster yet",
        })?;
        ring_state.open(change)
    }

    /// Finishes the open change: its target becomes the current ring, and the nodes that it removed
    /// have left. Make this durable first.
    ///
    /// # Errors
    /// [`Error::ChangeNotOpen`] if another change or none is open.
    pub fn finish(&mut self, change: ChangeId) -> Result<()> {
        // The dead nodes that this change has stopped waiting for. Their removal must stay granted
        // in the new ring.
        let not_awaited = self.not_awaited();
        let ring_state = self
            .ring_state
            .as_mut()
            .ok_or(Error::ChangeNotOpen { change })?;
        let removed = ring_state.open.as_ref().map(|open| open.removing.clone());
        ring_state.finish(change)?;
        self.record_decided_removals(&not_awaited);
        for id in removed.unwrap_or_default() {
            self.mark_left(id, self.config.left_lifetime);
        }
        Ok(())
    }

    /// Returns how far all nodes are with the open change, for
    /// [`ChangeProgress`](crate::ChangeProgress). O(nodes).
    pub fn change_view(&self) -> ChangeView {
        let open = self.open_change();
        let open = open.map(|open| (open.id(), open.fingerprint()));
        let in_namesake = |state: &NodeState| {
            open.is_some_and(|(id, fingerprint)| state.is_in_namesake_of(id, fingerprint))
        };

        // The mark of a later change does not tell whether the open one was finished or aborted.
        let is_later =
            |mark: &StageMark| open.is_some_and(|(id, _)| mark.change.number > id.number);
        let marks = self
            .members()
            .filter(|state| !in_namesake(state))
            .filter_map(|state| Some((state.id, state.stage_mark()?)))
            .filter(|(_, mark)| !is_later(mark));
        ChangeView {
            marks: marks.collect::<BTreeMap<NodeId, StageMark>>(),
            excused: self.not_awaited(),
        }
    }

    /// Gossips how far this node is with a change. Both must be durable; `open` is that change while
    /// it is open. Returns whether anything changed.
    ///
    /// # Errors
    /// [`Error::TooLong`] if this node has 256 keys already.
    pub fn set_stage(&mut self, mark: StageMark, open: Option<&Change>) -> Result<bool> {
        self.local.set_stage(mark, open)
    }

    /// Returns the digest that tells peers which ring state this node has. A digest does not tell
    /// two changes with the same id apart. So while a member is in a namesake of the open change,
    /// the digest omits the open change, which makes peers send theirs.
    fn known_digest(&self) -> Option<RingStateDigest> {
        let ring_state = self.ring_state.as_ref()?;
        let digest = ring_state.digest();
        let Some(open) = &ring_state.open else {
            return Some(digest);
        };

        let id = open.id();
        let fingerprint = open.fingerprint();
        let has_namesake = self.members().any(|state| {
            state.is_in_namesake_of(id, fingerprint)
                && ring_state.current.contains(state.id)
                && !open.removing.contains(&state.id)
        });
        Some(RingStateDigest {
            open: digest.open.filter(|_| !has_namesake),
            ..digest
        })
    }

    pub(super) fn ring_state_progress(&self) -> RingStateProgress {
        RingStateProgress {
            known: self.known_digest(),
            partial: self
                .partial_ring_state
                .as_ref()
                .map(|begun| (begun.digest, size_of_part(&begun.bytes))),
        }
    }

    pub(super) fn is_ahead_of(&self, theirs: RingStateProgress) -> bool {
        let ring_state = self.ring_state.as_ref();
        ring_state.is_some_and(|ring_state| ring_state.digest().is_news_for(theirs.known))
    }

    /// Returns the next part of the ring state, at most `bytes_max` bytes, if the peer does not
    /// have it.
    pub(super) fn ring_state_for(
        &self,
        theirs: RingStateProgress,
        bytes_max: usize,
    ) -> Option<RingStatePart> {
        let ring_state = self.ring_state.as_ref()?;
        if !self.is_ahead_of(theirs) {
            return None;
        }

        let digest = ring_state.digest();
        let whole = write_ring_state(ring_state);
        // Continue where the peer has stopped, unless its first part is of another ring state.
        let begun = theirs.partial.filter(|(partial, _)| *partial == digest);
        let offset = begun.map_or(0, |(_, bytes)| bytes as usize);
        let rest = whole.get(offset..).unwrap_or_default();

        // The fields around the bytes need space too.
        let room = bytes_max.checked_sub(PART_OVERHEAD)?;
        Some(RingStatePart {
            digest,
            total: size_of_part(&whole),
            offset: size_of_part(whole.get(..offset).unwrap_or_default()),
            bytes: rest
                .get(..room.min(rest.len()))
                .unwrap_or_default()
                .to_vec(),
        })
    }

    /// Stores a part of the ring state, and merges the whole once it is complete.
    pub(super) fn receive_ring_state_part(
        &mut self,
        from: NodeId,
        part: Option<RingStatePart>,
    ) -> Result<()> {
        let Some(part) = part else { return Ok(()) };
        if part.total > RING_STATE_BYTES_MAX {
            return Err(Error::BadRingState {
                reason: "more than 32 MiB",
            });
        }
        if !part.digest.is_news_for(self.known_digest()) {
            self.partial_ring_state = None;
            return Ok(());
        }

        // Append the part if it continues what has arrived of the same ring state.
        let begun = self.partial_ring_state.take();
        let begun = begun.filter(|begun| begun.digest == part.digest && begun.total == part.total);
        let mut bytes = begun.map_or_else(Vec::new, |begun| begun.bytes);
        if part.offset as usize == bytes.len() {
            bytes.extend(part.bytes);
        }
        if bytes.len() < part.total as usize {
            let digest = part.digest;
            let total = part.total;
            self.partial_ring_state = Some(PartialRingState {
                digest,
                total,
                bytes,
            });
            return Ok(());
        }

        self.adopt_ring_state(from, read_ring_state(&bytes)?)
    }

    /// Merges the ring state of a peer, as far as that peer is trusted with it.
    fn adopt_ring_state(&mut self, from: NodeId, ring_state: RingState) -> Result<()> {
        let fenced = self.removals();
        let me = self.local.id;
        let mark = self.local.stage_mark();
        // A change that consensus has chosen yields to no rival. A node without a ring state takes
        // an open change only from a member.
        let ignores_change = match &self.ring_state {
            Some(own) => self.is_chosen() && own.current.number == ring_state.current.number,
            None => !ring_state.current.contains(from),
        };
        let ring_state = if ignores_change {
            ring_state.without_open()
        } else {
            ring_state
        };

        let changed = self.merge_ring_state(ring_state, |known, ring_state| {
            known.adopt(me, ring_state, from, &fenced, mark)
        })?;
        if changed {
            self.push(Event::RingStateChanged);
            self.relay_removals();
        }
        Ok(())
    }

    fn merge_ring_state(
        &mut self,
        ring_state: RingState,
        merge: impl FnOnce(&mut RingState, &RingState) -> Result<bool>,
    ) -> Result<bool> {
        if ring_state.cluster_name != self.config.cluster_name {
            return Err(Error::WrongClusterName {
                ours: self.config.cluster_name.clone(),
                theirs: ring_state.cluster_name,
            });
        }

        let Some(known) = &mut self.ring_state else {
            ring_state.validate()?;
            self.ring_state = Some(ring_state);
            self.withdraw_superseded();
            return Ok(true);
        };

        let finishing = known.open.as_ref().map(|open| open.target.number);
        let removing = known.open.as_ref().map(|open| open.removing.clone());
        let changed = merge(known, &ring_state)?;
        // Other nodes finished the change that was open here, or a later one.
        let current = &known.current;
        if finishing.is_some_and(|number| current.number >= number) {
            let gone = removing.unwrap_or_default().into_iter();
            let gone: Vec<NodeId> = gone.filter(|id| !current.contains(*id)).collect();
            for id in gone {
                self.mark_left(id, self.config.left_lifetime);
            }
        }

        self.withdraw_superseded();
        Ok(changed)
    }

    /// Withdraws the acknowledgement of a change that lost to a competing one, before this node
    /// sends anything else.
    pub(super) fn withdraw_superseded(&mut self) {
        let open = self
            .ring_state
            .as_ref()
            .and_then(|ring_state| ring_state.open.as_ref());
        let (Some(open), Some(mark)) = (open, self.local.stage_mark()) else {
            return;
        };
        let id = open.id();
        let lost = mark.change.number == id.number && mark.change != id;
        if lost || self.local.is_in_namesake_of(id, open.fingerprint()) {
            // An empty value is never too long.
            let _ = self.local.set(KEY_CHANGE.to_owned(), String::new());
        }
    }
}

fn size_of_part(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX)
}

/// Number of rounds after the start of this node within which it may not have heard from all others
/// yet.
const MEETING_ROUNDS: u32 = 30;
const RING_STATE_BYTES_MAX: u32 = 32 << 20;
const PART_OVERHEAD: usize = 32;
