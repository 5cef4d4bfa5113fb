//! The partitions that this node gains: by the open change, or by changes that it has missed.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use dynamokv_gossip::ClusterFacts;
use dynamokv_handoff::{GainedPartition, Position, Positions, gained_partitions};
use dynamokv_ring::{NodeId, PartitionId, Placement};

use crate::Error;
use crate::base::{Base, saved_state};
use crate::cluster::catalog::Catalog;
use crate::membership::choice;

/// The nodes that a transfer cannot read.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Unreadable {
    /// The nodes that are being removed.
    pub(super) given_up: BTreeSet<NodeId>,
    pub(super) absent: BTreeSet<NodeId>,
}

impl Unreadable {
    pub(super) fn now(base: &Base) -> Self {
        Self {
            given_up: base.cluster.given_up(),
            absent: base.cluster.gossip().with(|gossip| gossip.absent()),
        }
    }
}

/// Returns the partitions that this node gains by the open change, with their sources. Any majority
/// of the old owners takes the place of a source that is absent.
pub(super) fn with_sources(
    base: &Base,
    facts: &ClusterFacts,
    unreadable: &Unreadable,
) -> Result<Vec<GainedPartition>, Error> {
    let current = facts.current_ring()?;
    let (Some(change), Some(next)) = (facts.open_id(), facts.next_ring()?) else {
        return Ok(Vec::new());
    };

    let Unreadable { given_up, absent } = unreadable;
    let write_quorum = base
        .config
        .quorums()
        .acknowledged_of(facts.current.replicas);
    let gains = gained_partitions(&current, &next, base.me, write_quorum, given_up)?;
    if current.replicas_wanted() != next.replicas_wanted() {
        return Ok(gains);
    }

    let avoid_absent = |gain: GainedPartition| {
        let id = gain.partition();
        let mut owners = current.owners_of(id).to_vec();
        let majority = NonZeroUsize::MIN.saturating_add(owners.len() / 2);
        let present = owners
            .iter()
            .filter(|id| !absent.contains(id) && !given_up.contains(id));
        let should_switch = present.count() >= majority.get()
            && gain.sources().iter().any(|id| absent.contains(id));

        // A source that comes and goes must not make the transfer begin again each time.
        let Positions(reached) = saved_state::load_transfer_progress(&base.store, change, id);
        let has_switched = reached
            .keys()
            .any(|id| !gain.sources().contains(id) && !given_up.contains(id));
        let read = gain
            .sources()
            .iter()
            .filter(|id| reached.get(id) == Some(&Position::Complete));
        if read.count() >= gain.needed() || !(should_switch || has_switched) {
            return gain;
        }

        owners.sort_by_key(|id| absent.contains(id));
        GainedPartition::of_quorum(id, &owners, majority, given_up)
    };
    Ok(gains.into_iter().map(avoid_absent).collect())
}

/// Returns the partitions that this node gains by the open change.
pub(super) fn partitions(
    base: &Base,
    facts: &ClusterFacts,
) -> Result<BTreeSet<PartitionId>, Error> {
    let gains = with_sources(base, facts, &Unreadable::default())?;
    Ok(gains.iter().map(GainedPartition::partition).collect())
}

/// What changes that have finished without this node mean for the partitions that it owns now.
#[derive(Default)]
pub(super) struct Missed {
    /// The partitions whose data it may lack.
    pub(super) gained: BTreeSet<PartitionId>,
    /// Those that it has gained by a change that it never announced. Any registers that it has of them are
    /// from an earlier ownership.
    pub(super) outdated: BTreeSet<PartitionId>,
    /// Whether the catalog lacks one of the changes, so that every partition counts as gained.
    pub(super) lacks_changes: bool,
}

/// Follows the changes from the last ring whose data this node has, to the present one.
pub(super) fn missed(
    base: &Base,
    catalog: &Catalog,
    complete: &ClusterFacts,
    now: &ClusterFacts,
) -> Result<Missed, Error> {
    let mut missed = Missed::default();
    let mut facts = complete.clone();
    let mut ring = complete.current_ring()?;

    while facts.current.number < now.current.number {
        let Some(target) = choice::ring(catalog, now, facts.current.number + 1) else {
            missed.gained.extend(ring.partition_ids());
            missed.lacks_changes = true;
            break;
        };

        let next = facts.ring_of(&target)?;
        let write_quorum = base.config.quorums().acknowledged_of(target.replicas);
        let gains = gained_partitions(&ring, &next, base.me, write_quorum, &BTreeSet::new())?;
        for id in gains.iter().map(GainedPartition::partition) {
            missed.gained.insert(id);
            if facts.open.is_none() && !ring.owns(base.me, id) {
                missed.outdated.insert(id);
            }
        }

        facts.current = target;
        facts.open = None;
        ring = next;
    }

    let present = now.current_ring()?;
    missed.gained.retain(|id| present.owns(base.me, *id));
    missed.outdated.retain(|id| present.owns(base.me, *id));
    Ok(missed)
}
