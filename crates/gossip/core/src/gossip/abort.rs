//! Aborts a membership change, and keeps requests out of the next one.
//!
//! The caller of this crate decides both by consensus, and this file only applies the result.
//! Section 0015 of `docs/internals/decisions.md` has the rules.
//!
//! A *request* is a node's wish to join, leave or change, which the planner turns into the next
//! change. It is *held* while the planner must leave it out. A removed member is *vacant* while it
//! waits for a replacement. The *former self* of a node with an empty disk is the member whose
//! address and name that node has.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_ring::{NodeId, Placement};

use super::Gossip;
use crate::{
    Candidate, Change, ChangeId, Event, MembershipRequest, PendingRequest, RingState, Status,
    WaitReason,
};

/// The requests that the planner leaves out.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeldRequests {
    /// The nodes whose request is cancelled, although they still gossip it.
    pub withdrawn: BTreeSet<NodeId>,
    /// Whether the new number of copies is cancelled.
    pub replicas: bool,
    /// The nodes that may not join yet.
    pub joiners: BTreeMap<NodeId, WaitReason>,
    /// The removed members that wait for another replacement. No change is planned only for them.
    pub vacant: BTreeSet<NodeId>,
    /// Whether a node may not join while its [former self](Gossip::former_self_of) is in a ring.
    pub former_selves: bool,
    /// Leaves wait if fewer members than this would stay.
    pub members_min: usize,
}

impl Gossip {
    /// Sets the requests that the planner leaves out. Returns whether they have changed.
    #[doc(hidden)]
    pub fn hold_requests(&mut self, held: HeldRequests) -> bool {
        std::mem::replace(&mut self.held, held) != self.held
    }

    /// Ends the open change without effect, if it is `change`, and returns whether it was. The
    /// current ring takes over the number of the change, so that nodes which missed the abort are
    /// refused. The caller must ensure that no node has read, or will read, from the ring that the
    /// change would have created.
    #[doc(hidden)]
    pub fn abort(&mut self, change: ChangeId) -> bool {
        let is_open = |ring_state: &&mut RingState| ring_state.open_id() == Some(change);
        let Some(ring_state) = self.ring_state.as_mut().filter(is_open) else {
            return false;
        };

        ring_state.open = None;
        ring_state.current.number = change.number;
        // The ring state has changed, so update the requests for removals that this node gossips.
        self.relay_removals();
        self.push(Event::RingStateChanged);
        true
    }

    /// Returns whether removals cost the current ring its majority, or that of a partition. The
    /// next ring may then have the only copy of a write. O(partitions) if a member is being
    /// removed.
    #[doc(hidden)]
    pub fn has_lost_majority(&self, ring: &dyn Placement) -> bool {
        let asked = self.removals();
        // A removal that has to wait does not count.
        let mut removed = &asked - &self.held_removals(&asked);
        removed.extend(self.open_change().iter().flat_map(|open| &open.removing));
        let Some(ring_state) = self.ring_state.as_ref().filter(|_| !removed.is_empty()) else {
            return false;
        };

        let loses_majority = |owners: &[NodeId]| {
            owners.iter().filter(|id| removed.contains(id)).count() * 2 >= owners.len()
        };
        !ring_state.current.keeps_majority_without(&removed)
            || ring
                .partition_ids()
                .any(|id| loses_majority(ring.owners_of(id)))
    }

    /// Returns a candidate as if it had not made its withdrawn request; `None` for a joiner.
    pub(super) fn without_withdrawn(&self, candidate: Candidate) -> Option<Candidate> {
        let id = candidate.member.id;
        if !self.held.withdrawn.contains(&id) {
            return Some(candidate);
        }

        let coming = self.open_change().and_then(|open| open.target.member(id));
        let member = coming.or(self.ring_state.as_ref()?.current.member(id))?;
        Some(Candidate {
            member: member.clone(),
            status: Status::Up,
            ..candidate
        })
    }

    /// Returns whether a change would only remove members that wait for a replacement.
    pub(super) fn only_closes_vacancies(&self, change: &Change) -> bool {
        self.ring_state.as_ref().is_some_and(|ring_state| {
            let mut rest = ring_state.current.members.clone();
            rest.retain(|member| !self.is_vacant(member.id));
            change.target.replicas == ring_state.current.replicas && change.target.members == rest
        })
    }

    /// Returns why a request is held, if it is.
    pub(super) fn hold_of(&self, request: &PendingRequest) -> Option<WaitReason> {
        let id = request.node;
        match request.wish {
            MembershipRequest::Remove => self.is_vacant(id).then_some(WaitReason::Replacement(id)),
            // A held joiner is shown to the planner as not live, so the planner gives `Down` as its
            // reason. This puts the true reason in its place.
            _ if request.waits_for == Some(WaitReason::Down) => {
                let state = self.member(id).filter(|_| self.is_live(id));
                let former_self = state.and_then(|state| self.held_by_former_self(state));
                former_self
                    .map(WaitReason::FormerSelf)
                    .or(self.held.joiners.get(&id).copied())
            }
            _ => None,
        }
    }

    /// Returns whether the removal of a member waits for a replacement. It does not while that
    /// member is live, since only the change that removes it makes it stop.
    fn is_vacant(&self, id: NodeId) -> bool {
        self.held.vacant.contains(&id) && self.removals().contains(&id) && !self.is_live(id)
    }
}
