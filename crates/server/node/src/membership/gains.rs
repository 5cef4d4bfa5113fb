//! Finds the partitions that this node *gains*, which means that it becomes a replica of them, and
//! the nodes to copy them from. It gains them by the open membership change, or by changes that it
//! has missed.
//!
//! The *open* change is the one in progress. A node is *absent* if changes go on without it (see
//! `absence`), and a *register* is a linearizable key. `planted::is` enables a deliberate bug, in
//! tests only.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use dynamokv_coordinator::{Membership, View};
use dynamokv_gossip::RingState;
use dynamokv_handoff::repair::node::positions;
use dynamokv_handoff::{GainedPartition, Position, Positions, gained_partitions};
use dynamokv_ring::{NodeId, PartitionId, Placement};
use dynamokv_storage::planted;

use crate::Error;
use crate::base::Base;
use crate::cluster::catalog::Catalog;
use crate::local::problems::Kind;
use crate::local::problems::gossiped::reports;
use crate::membership::choice;

/// The nodes that a transfer cannot read.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Unreadable {
    /// The nodes that are being removed.
    pub(super) given_up: BTreeSet<NodeId>,
    /// Those that are absent, or too full to end their refill.
    pub(super) absent: BTreeSet<NodeId>,
}

impl Unreadable {
    pub(super) fn now(base: &Base) -> Self {
        Self {
            given_up: base.cluster.given_up(),
            absent: base.cluster.gossip().with(|gossip| {
                let is_incomplete = |id: &NodeId| {
                    reports(gossip, *id, Kind::DiskFull) && reports(gossip, *id, Kind::Refill)
                };
                let mut absent = gossip.absent();
                if gossip.is_chosen() {
                    absent.extend(gossip.members().map(|state| state.id).filter(is_incomplete));
                }
                absent
            }),
        }
    }
}

/// Returns whether a node gains any partition by the open change. O(partitions).
pub(crate) fn is_receiver(view: &View, id: NodeId) -> bool {
    view.next.as_ref().is_some_and(|next| {
        let is_gained = |partition| next.owns(id, partition) && !view.current.owns(id, partition);
        next.partition_ids().any(is_gained)
    })
}

/// Returns whether the open change takes at least as many partitions from a member as it gives it,
/// or only adds members. A full disk then gains nothing by holding the change up. O(partitions).
pub(crate) fn is_relieved(view: &View, id: NodeId) -> bool {
    let current = view.current.as_ref();
    let is_comparable =
        |next: &&dyn Placement| next.replication_factor() == current.replication_factor();
    let Some(next) = view.next.as_deref().filter(is_comparable) else {
        return false;
    };

    let owned = |ring: &dyn Placement| ring.partition_ids().filter(|at| ring.owns(id, *at)).count();
    let mut members = current.members().iter();
    let only_adds = members.all(|member| next.member(member.id) == Some(member));
    current.contains(id) && (only_adds || owned(next) <= owned(current))
}

/// Returns the partitions that this node gains by the open change, with their sources, near ones
/// first. If a majority of the old owners is present, they take the place of an absent source.
pub(super) fn with_sources(
    base: &Base,
    ring_state: &RingState,
    unreadable: &Unreadable,
) -> Result<Vec<GainedPartition>, Error> {
    let current = ring_state.current_ring()?;
    let (Some(change), Some(next)) = (ring_state.open_id(), ring_state.next_ring()?) else {
        return Ok(Vec::new());
    };

    let Unreadable { given_up, absent } = unreadable;
    let view = base.cluster.view();
    let write_quorum = base.smallest_write_quorum(&current);
    let is_present = |id: &NodeId| !absent.contains(id) && !given_up.contains(id);

    let avoid_absent = |gain: GainedPartition| {
        let id = gain.partition();
        let mut owners = current.owners_of(id).to_vec();
        let majority = NonZeroUsize::MIN.saturating_add(owners.len() / 2);
        let present = owners.iter().filter(|id| is_present(id)).count();
        let should_switch =
            present >= majority.get() && gain.sources().iter().any(|id| absent.contains(id));

        // A source that comes and goes must not make the transfer begin again each time. An owner
        // that is nearer than the sources is read in either case, so it is no sign of a switch.
        let Positions(reached) = positions::load(&base.store, change, id);
        let is_far = !gain.sources().iter().any(|id| view.shares_zone(*id));
        let has_switched = reached
            .keys()
            .filter(|id| !(is_far && view.shares_zone(**id)))
            .any(|id| !gain.sources().contains(id) && !given_up.contains(id));
        let read = gain
            .sources()
            .iter()
            .filter(|id| reached.get(id) == Some(&Position::Complete));
        if read.count() >= gain.needed() || !(should_switch || has_switched) {
            return gain;
        }

        // The present owners are certain to have only the writes with at least `findable` copies.
        // One with fewer may be on absent owners only, which pass it on at their return. So the
        // transfer reads enough owners to find each write with `covered` copies.
        let findable = NonZeroUsize::MIN.saturating_add(owners.len() - present);
        let covered = write_quorum.max(findable).min(majority);
        owners.sort_by_key(|id| absent.contains(id));
        GainedPartition::of_quorum(id, &owners, covered, given_up)
    };

    let near_sources = base.cluster.near_sources();
    // Begin with sources in this node's zone. The others then send only what differs.
    let prefer_near = |gain: GainedPartition| {
        let mut near = current.owners_of(gain.partition()).to_vec();
        let is_near = |id: &NodeId| view.shares_zone(*id);
        if near.contains(&base.me) || gain.sources().iter().all(is_near) {
            return gain;
        }

        near.retain(|id| is_present(id) && near_sources.contains(id));
        match near.first() {
            Some(only) if planted::is("other-sources-skipped") => {
                GainedPartition::of_replaced(gain.partition(), *only)
            }
            _ => gain.beginning_with(&near),
        }
    };

    let mut gains = gained_partitions(&current, &next, base.me, write_quorum, given_up)?;
    if current.replication_factor() == next.replication_factor() {
        gains = gains.into_iter().map(avoid_absent).collect();
    }
    Ok(gains.into_iter().map(prefer_near).collect())
}

/// Returns the partitions that this node gains by the open change.
pub(super) fn partitions(
    base: &Base,
    ring_state: &RingState,
) -> Result<BTreeSet<PartitionId>, Error> {
    let gains = with_sources(base, ring_state, &Unreadable::default())?;
    Ok(gains.iter().map(GainedPartition::partition).collect())
}

/// What changes that have finished without this node mean for the partitions that it owns now.
#[derive(Default)]
pub(super) struct Missed {
    /// The partitions whose data it may lack.
    pub(super) gained: BTreeSet<PartitionId>,
    /// Those that it has gained by a change that it never announced. Any registers that it has of
    /// them are from an earlier ownership.
    pub(super) outdated: BTreeSet<PartitionId>,
    /// Whether the catalog lacks one of the changes, so that every partition counts as gained.
    pub(super) lacks_changes: bool,
}

/// Follows the changes from the last ring whose data this node has, to the present one.
pub(super) fn missed(
    base: &Base,
    catalog: &Catalog,
    complete: &RingState,
    now: &RingState,
) -> Result<Missed, Error> {
    let mut missed = Missed::default();
    let mut ring_state = complete.clone();
    let mut ring = complete.current_ring()?;

    while ring_state.current.number < now.current.number {
        // Without the next ring, the node cannot tell what it has gained.
        let Some(target) = choice::ring(catalog, now, ring_state.current.number + 1) else {
            missed.gained.extend(ring.partition_ids());
            missed.lacks_changes = true;
            break;
        };

        let next = ring_state.ring_of(&target)?;
        let write_quorum = base.smallest_write_quorum(&ring);
        let gains = gained_partitions(&ring, &next, base.me, write_quorum, &BTreeSet::new())?;
        for id in gains.iter().map(GainedPartition::partition) {
            missed.gained.insert(id);
            if ring_state.open.is_none() && !ring.owns(base.me, id) {
                missed.outdated.insert(id);
            }
        }

        ring_state.current = target;
        ring_state.open = None;
        ring = next;
    }

    // A later change may have taken a gained partition away again.
    let present = now.current_ring()?;
    missed.gained.retain(|id| present.owns(base.me, *id));
    missed.outdated.retain(|id| present.owns(base.me, *id));
    Ok(missed)
}
