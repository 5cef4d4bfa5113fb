//! Decides which members the creation of a keyspace waits for, and which it *skips* because they
//! are away. Some keyspaces must begin empty, but clients may have written under the name before.
//! So each member that takes part searches its store for such keys; `membership::keyspace_creation`
//! has the steps.
//!
//! At most W - 1 members are skipped. An earlier write with W copies then has a copy on a member
//! that searches. And the skipped members are too few to acknowledge a new write among themselves.
//!
//! W is the nodes' default, since a keyspace that is not created yet has no quorum of its own.

use std::collections::BTreeSet;

use dynamokv_coordinator::Membership;
use dynamokv_coordinator::quorum::PeerHealth;
use dynamokv_gossip::{RingState, Status};
use dynamokv_ring::NodeId;

use crate::base::Base;
use crate::cluster::catalog::reachable;

/// The members as this node sees them at one moment.
pub(crate) struct Participants {
    /// The members of the current and the next ring, and the live nodes that have left but may
    /// still deliver keys.
    members: BTreeSet<NodeId>,
    /// The nodes that are not away: neither down, nor failing their probes.
    pub(crate) present: BTreeSet<NodeId>,
    /// Whether a node that leaves, is removed or has failed to join may return with keys. It is
    /// never awaited.
    has_lost_holder: bool,
    write_quorum: usize,
}

/// The members that have not taken a step of the creation.
pub(crate) struct Missing {
    pub(crate) awaited: Vec<NodeId>,
    /// Whether further nodes are missing, but not awaited.
    pub(crate) skips_any: bool,
}

impl Participants {
    /// Takes the members from gossip, and their health from the circuit breakers. O(members).
    pub(crate) fn now(base: &Base) -> Self {
        let mut present = reachable(base);
        present.retain(|node| {
            let health = base.cluster.breakers.health(*node);
            !matches!(health, PeerHealth::Impaired | PeerHealth::Unreachable)
        });

        base.cluster.gossip().with(|gossip| {
            // `needed` is the nodes of both rings, without those that are being removed.
            let mut members = gossip
                .ring_state()
                .map(RingState::needed)
                .unwrap_or_default();
            let leaving: BTreeSet<NodeId> = gossip
                .members()
                .filter(|state| state.profile.status == Status::Leaving)
                .map(|state| state.id)
                .collect();
            members.extend(leaving.intersection(&present));

            let removes_any = gossip
                .open_change()
                .is_some_and(|open| !open.removing.is_empty());
            // A node that gossips a stage of a membership change, but is in no ring, took part in a
            // join that did not finish.
            let has_former_joiner = gossip.members().any(|state| {
                state.profile.status.wants_in()
                    && state.stage_mark().is_some()
                    && !members.contains(&state.id)
            });

            Self {
                has_lost_holder: removes_any || has_former_joiner || !leaving.is_subset(&members),
                members,
                present,
                write_quorum: base.write_quorum().get(),
            }
        })
    }

    /// Returns whether no node is away.
    pub(crate) fn is_full(&self) -> bool {
        !self.has_lost_holder && self.members.is_subset(&self.present)
    }

    /// Returns whether `node` is away, and fewer than W members are. No creation then waits for it,
    /// whichever steps the others have taken, so it need not be asked.
    pub(crate) fn skips(&self, node: NodeId) -> bool {
        !self.present.contains(&node)
            && self.members.difference(&self.present).count() < self.write_quorum
    }

    /// Returns the members for which `is_done` does not hold. Those that are away are skipped if
    /// they are fewer than W; otherwise all are awaited.
    pub(crate) fn missing(&self, is_done: impl Fn(NodeId) -> bool) -> Missing {
        let members = self.members.iter().copied();
        let mut awaited: Vec<NodeId> = members.filter(|node| !is_done(*node)).collect();
        let away = awaited.iter().filter(|node| !self.present.contains(node));

        let skips_members = (1..self.write_quorum).contains(&away.count());
        if skips_members {
            awaited.retain(|node| self.present.contains(node));
        }

        Missing {
            awaited,
            skips_any: skips_members || self.has_lost_holder,
        }
    }
}

/// Returns whether this node hears so few members that a keyspace may have been created without
/// it. O(members).
pub(super) fn is_cut_off(base: &Base) -> bool {
    let view = base.cluster.view();
    let members = view.current.members();
    let heard = base.cluster.gossip().with(|gossip| {
        members
            .iter()
            .filter(|member| gossip.is_live(member.id))
            .count()
    });

    // With W = 1 no member is skipped, but a node that is alone may run on an old disk.
    let enough = base.write_quorum().get().max(2);
    heard < enough.min(members.len())
}
