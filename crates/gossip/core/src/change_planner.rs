//! Plans the next membership change, as a pure function of what gossip knows.
//!
//! 1. A node's *request* is the difference between what it gossips (status, weight, zone) and its
//!    place in the ring. Removals are requested by operators.
//! 2. A request waits if it has a [`WaitReason`], for example because its node is down.
//! 3. The live member with the lowest id proposes all other requests as one change.
//!
//! Invariant: no change is planned while one is open, and none leads to an empty ring. Removals
//! leave a majority of the current members, unless an operator overrides that.
//!
//! A change is *open* from its proposal until it has finished or was aborted. The *coming* ring is
//! its target, or the current ring if none is open.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use dynamokv_ring::{Member, NodeId};

use crate::{Change, ChangeId, RingMembers, RingState, Status};

/// A node as the proposer of a change sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Its id, and the weight and zone that it requests.
    pub member: Member,
    /// Its status.
    pub status: Status,
    /// Whether it counts as live.
    pub live: bool,
    /// The dead node that it replaces. Used only while it is [`Status::Replacing`].
    pub replaces: Option<NodeId>,
}

/// Plans the next membership change from the requests of nodes and operators. It has no side
/// effects: all nodes with the same view come to the same result.
///
/// If no change is open, the live member of the current ring with the lowest id proposes one that
/// grants all requests that can be granted. It adds the live nodes that want to join, drops the
/// live ones that leave, removes those whose removal an operator requested, and applies new weights
/// and zones of the others. It never leads to an empty ring. Two nodes that disagree about which
/// nodes are live may both propose; [`RingState`] decides between them.
///
/// Removals that would not leave a [majority](RingMembers::keeps_majority_without) of the current
/// members wait, so the two sides of a network partition never remove each other. All requested
/// removals count together.
#[derive(Clone, Copy, Debug)]
pub struct ChangePlanner<'a> {
    /// The ring state.
    pub ring_state: &'a RingState,
    /// Every known node, once.
    pub candidates: &'a [Candidate],
    /// The nodes whose removal an operator requested.
    pub remove: &'a BTreeSet<NodeId>,
    /// The nodes that left, and those to be removed without regard to the majority.
    pub left: &'a BTreeSet<NodeId>,
}

/// Returns the removals among `asked` that can be granted, so that a majority of the current
/// members remains. If not all can, the highest ids are granted first. Nodes that have `left`, and
/// nodes that are not members, are always included. All nodes that know the same requests get the
/// same result. O(asked * members).
pub(crate) fn removable(
    current: &RingMembers,
    asked: &BTreeSet<NodeId>,
    left: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    if current.keeps_majority_without(asked) {
        return asked.clone();
    }

    let (mut removable, limited): (BTreeSet<NodeId>, BTreeSet<NodeId>) = asked
        .iter()
        .copied()
        .partition(|id| left.contains(id) || !current.contains(*id));
    for id in limited.into_iter().rev() {
        removable.insert(id);
        if !current.keeps_majority_without(&removable) {
            removable.remove(&id);
        }
    }
    removable
}

impl ChangePlanner<'_> {
    /// Returns the change that node `me` should propose now, if any. The proposer makes it durable
    /// before it gossips it. O(candidates * log candidates).
    pub fn change(&self, me: NodeId) -> Option<Change> {
        self.change_keeping(me, &BTreeSet::new())
    }

    /// As [`change`](Self::change), while the removals of `held` wait.
    pub(crate) fn change_keeping(&self, me: NodeId, held: &BTreeSet<NodeId>) -> Option<Change> {
        let current = &self.ring_state.current;
        if self.ring_state.open.is_some() || self.proposer() != Some(me) {
            return None;
        }

        // Start from the current members, and apply each request that need not wait.
        let mut members: BTreeMap<NodeId, Member> = current
            .members
            .iter()
            .map(|member| (member.id, member.clone()))
            .collect();
        for candidate in self.candidates {
            let id = candidate.member.id;
            match self.request_of(candidate) {
                Some(request) if self.wait_reason(candidate, request).is_some() => {}
                Some(MembershipRequest::Leave) => drop(members.remove(&id)),
                Some(
                    MembershipRequest::Join
                    | MembershipRequest::Replace(_)
                    | MembershipRequest::Alter,
                ) => {
                    members.insert(id, candidate.member.clone());
                }
                Some(MembershipRequest::Remove) | None => {}
            }
        }

        // Removals are granted together, since a majority must remain without all of them.
        let removing = &self.removable() - held;
        members.retain(|id, _| !removing.contains(id));

        let members: Vec<Member> = members.into_values().collect();
        if members.is_empty() || members == current.members {
            return None;
        }
        Some(Change {
            proposer: me,
            target: RingMembers {
                number: current.number.checked_add(1)?,
                replicas: current.replicas,
                members,
            },
            removing: removing
                .into_iter()
                .filter(|id| current.contains(*id))
                .collect(),
        })
    }

    /// Returns the members that are down and that live nodes want to replace. The proposer requests
    /// their removal. Empty for every other node. O(candidates * log candidates).
    pub fn replaced(&self, me: NodeId) -> Vec<NodeId> {
        if self.proposer() != Some(me) {
            return Vec::new();
        }
        let dead = |candidate: &Candidate| match self.request_of(candidate)? {
            MembershipRequest::Replace(dead) if candidate.live => Some(dead),
            _ => None,
        };
        let due = |dead: &NodeId| {
            self.ring_state.in_a_ring(*dead)
                && !self.is_live(*dead)
                && !self.remove.contains(dead)
                && self.minority_without(*dead).is_none()
        };
        self.candidates
            .iter()
            .filter_map(dead)
            .filter(due)
            .collect()
    }

    /// Returns the requests that are not part of the open change, by node, and what each waits for.
    /// O(candidates * log candidates).
    pub fn pending(&self) -> Vec<PendingRequest> {
        let requests = self.candidates.iter().filter_map(|candidate| {
            let request = self.request_of(candidate)?;
            let waits_for = self.wait_reason(candidate, request);
            Some((candidate.member.id, request, waits_for))
        });

        // A member that is to be removed is no candidate if this node has never heard from it.
        let unmet = self.removed().filter(|id| self.candidate(*id).is_none());

        let mut pending: Vec<PendingRequest> = requests
            .chain(unmet.map(|id| (id, MembershipRequest::Remove, self.minority_without(id))))
            .map(|(node, request, waits_for)| PendingRequest {
                node,
                wish: request,
                waits_for: waits_for.or(self.turn()),
            })
            .collect();
        pending.sort_by_key(|pending| pending.node);
        pending
    }

    /// Returns the proposer of the next change: the live member of the current ring with the lowest
    /// id, except those to be removed.
    pub fn proposer(&self) -> Option<NodeId> {
        let able = |candidate: &&Candidate| {
            let id = candidate.member.id;
            candidate.live && self.ring_state.current.contains(id) && !self.remove.contains(&id)
        };
        let able = self.candidates.iter().filter(able);
        able.map(|candidate| candidate.member.id).min()
    }

    /// Returns what the node requests that the coming ring does not grant yet.
    fn request_of(&self, candidate: &Candidate) -> Option<MembershipRequest> {
        let id = candidate.member.id;
        let goal = self.goal();
        let replaces = candidate
            .replaces
            .filter(|_| candidate.status == Status::Replacing);

        // A node outside the ring can only ask to enter it.
        let Some(member) = goal.member(id) else {
            let comes = candidate.status.wants_in() && !self.remove.contains(&id);
            return comes
                .then_some(replaces.map_or(MembershipRequest::Join, MembershipRequest::Replace));
        };

        // A node may have joined as an additional member before it was told to replace a dead one.
        // The dead one must still be removed then.
        let still = |dead: &NodeId| goal.contains(*dead) && !self.remove.contains(dead);
        if let Some(dead) = replaces.filter(still) {
            return Some(MembershipRequest::Replace(dead));
        }

        if self.remove.contains(&id) {
            Some(MembershipRequest::Remove)
        } else if candidate.status == Status::Leaving {
            Some(MembershipRequest::Leave)
        } else {
            (*member != candidate.member).then_some(MembershipRequest::Alter)
        }
    }

    /// Returns why the next proposal cannot grant the request.
    fn wait_reason(&self, candidate: &Candidate, request: MembershipRequest) -> Option<WaitReason> {
        let minority = match request {
            MembershipRequest::Remove => self.minority_without(candidate.member.id),
            MembershipRequest::Replace(dead) => self.minority_without(dead),
            _ => None,
        };

        // A replacement waits until the removal of the dead node was requested.
        if let MembershipRequest::Replace(dead) = request {
            let granted = self.remove.contains(&dead) || self.left.contains(&dead);
            if !granted && self.is_live(dead) {
                return Some(WaitReason::StillLive(dead));
            }
            if !granted && !self.ring_state.in_a_ring(dead) {
                return Some(WaitReason::Unknown(dead));
            }
            if !granted && minority.is_none() {
                return Some(WaitReason::Removal(dead));
            }
        }

        if minority.is_some() {
            return minority;
        }
        if !candidate.live && request != MembershipRequest::Remove {
            return Some(WaitReason::Down);
        }
        if let Some(open) = self.ring_state.open_id() {
            return Some(WaitReason::Change(open));
        }
        (request == MembershipRequest::Leave && !self.leaves_members())
            .then_some(WaitReason::Others)
    }

    /// Returns whether there will be members after all those that want to leave are gone, and all
    /// that can join have joined.
    fn leaves_members(&self) -> bool {
        let leaves = |id: NodeId| {
            let candidate = self.candidate(id);
            candidate.is_some_and(|candidate| {
                candidate.live && self.request_of(candidate) == Some(MembershipRequest::Leave)
            })
        };
        let stays = |id: NodeId| !self.remove.contains(&id) && !leaves(id);

        let comes = |candidate: &Candidate| {
            let request = self.request_of(candidate);
            let request = request.filter(|request| {
                matches!(
                    request,
                    MembershipRequest::Join | MembershipRequest::Replace(_)
                )
            });
            request.is_some_and(|request| self.wait_reason(candidate, request).is_none())
        };

        self.ring_state.current.ids().any(stays) || self.candidates.iter().any(comes)
    }

    /// Returns what a request without an obstacle waits for: the open change, or the next proposal.
    fn turn(&self) -> Option<WaitReason> {
        let open = self.ring_state.open_id().map(WaitReason::Change);
        open.or_else(|| self.proposer().map(WaitReason::Proposal))
    }

    /// Returns the members after the open change, or the current ones if none is open.
    fn goal(&self) -> &RingMembers {
        let open = self.ring_state.open.as_ref();
        open.map_or(&self.ring_state.current, |open| &open.target)
    }

    /// See [`removable`].
    fn removable(&self) -> BTreeSet<NodeId> {
        removable(&self.ring_state.current, self.remove, self.left)
    }

    /// Returns that the removal of a node waits for a majority, if too few members would remain
    /// without it and all others whose removal was requested.
    fn minority_without(&self, id: NodeId) -> Option<WaitReason> {
        let current = &self.ring_state.current;
        let mut removed = self.remove.clone();
        removed.insert(id);
        let waits = !removable(current, &removed, self.left).contains(&id);
        waits.then(|| WaitReason::Majority {
            removed: id,
            remaining: current.ids().filter(|id| !removed.contains(id)).count(),
            members: current.members.len(),
        })
    }

    /// Returns the members of the coming ring whose removal an operator requested.
    fn removed(&self) -> impl Iterator<Item = NodeId> + '_ {
        let goal = self.goal();
        self.remove.iter().copied().filter(|id| goal.contains(*id))
    }

    fn candidate(&self, id: NodeId) -> Option<&Candidate> {
        self.candidates
            .iter()
            .find(|candidate| candidate.member.id == id)
    }

    fn is_live(&self, id: NodeId) -> bool {
        self.candidate(id).is_some_and(|candidate| candidate.live)
    }
}

/// A request for a future membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingRequest {
    /// The node that it concerns.
    pub node: NodeId,
    /// What is requested.
    pub wish: MembershipRequest,
    /// What it waits for. `None` only if no node is left that could propose.
    pub waits_for: Option<WaitReason>,
}

/// What is requested of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MembershipRequest {
    /// To become a member.
    Join,
    /// To become a member in the place of a dead one.
    Replace(NodeId),
    /// To leave after its data was transferred.
    Leave,
    /// To be removed, since an operator declared it dead.
    Remove,
    /// To change its weight or zone.
    Alter,
}

impl fmt::Display for MembershipRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MembershipRequest::Join => f.write_str("join"),
            MembershipRequest::Replace(dead) => write!(f, "replace {dead}"),
            MembershipRequest::Leave => f.write_str("leave"),
            MembershipRequest::Remove => f.write_str("be removed"),
            MembershipRequest::Alter => f.write_str("change its weight or zone"),
        }
    }
}

/// Why a request is not carried out yet. Its text is for operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitReason {
    /// Another change is open.
    Change(ChangeId),
    /// This member proposes the next change.
    Proposal(NodeId),
    /// The node is down. The request is handled when it is back.
    Down,
    /// The node to be replaced is live.
    StillLive(NodeId),
    /// The node to be replaced is unknown.
    Unknown(NodeId),
    /// The removal of the node to be replaced is about to be requested.
    Removal(NodeId),
    /// Too few other members would be left to serve the data.
    Others,
    /// Too few members would remain without the node, and the request does not ignore the majority.
    Majority {
        /// The node to be removed.
        removed: NodeId,
        /// Number of members that would remain without all nodes to be removed.
        remaining: usize,
        /// Number of members.
        members: usize,
    },
    /// Data that needs most of its owners would lose them with the node, and the request does not
    /// ignore the majority.
    Owners {
        /// The node to be removed.
        removed: NodeId,
    },
    /// The node gossips, but does not answer calls as a node that can join.
    Silent,
    /// Changes were aborted because of the node. It must answer for some time before the next one.
    Probation,
    /// The replacement of this member has failed or was cancelled.
    Replacement(NodeId),
    /// The node has the address of this member, and would be its former self.
    FormerSelf(NodeId),
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WaitReason::Change(change) => write!(f, "change {change} is open"),
            WaitReason::Proposal(node) => write!(f, "{node} is about to propose it"),
            WaitReason::Down => f.write_str("it is down"),
            WaitReason::Silent => f.write_str("it does not answer calls at its address"),
            WaitReason::Probation => {
                f.write_str("its last join has failed, so it must first stay up for a while")
            }
            WaitReason::Replacement(dead) => write!(f, "{dead} waits for another replacement"),
            WaitReason::FormerSelf(member) => {
                write!(f, "it has the address of the member {member}")
            }
            WaitReason::StillLive(dead) => write!(f, "{dead} is live: stop it first"),
            WaitReason::Unknown(dead) => {
                write!(
                    f,
                    "{dead} is not a member: start without `replace` to join as an additional node"
                )
            }
            WaitReason::Removal(dead) => {
                write!(f, "the removal of {dead} is about to be requested")
            }
            WaitReason::Others => {
                f.write_str("too few members would be left to serve its data: add one")
            }
            WaitReason::Majority {
                remaining, members, ..
            } => write!(
                f,
                "only {remaining} of {members} members would remain, but more than half are \
                 needed, or the half with the lowest id"
            ),
            WaitReason::Owners { removed } => write!(
                f,
                "without {removed} some data would lose most of its replicas, counting other \
                 removed nodes and replicas that have not caught up"
            ),
        }
    }
}
