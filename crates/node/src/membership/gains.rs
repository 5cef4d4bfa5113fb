//! The partitions that this node gains: by the open change, or by changes that it has missed.

use std::collections::BTreeSet;

use dynamokv_gossip::ClusterFacts;
use dynamokv_handoff::{GainedPartition, gained_partitions};
use dynamokv_ring::{NodeId, PartitionId, Placement};

use crate::Error;
use crate::base::Base;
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

/// Returns the partitions that this node gains by the open change, with their sources. An absent
/// owner is left out if the others are a majority.
pub(super) fn with_sources(
    base: &Base,
    facts: &ClusterFacts,
    unreadable: &Unreadable,
) -> Result<Vec<GainedPartition>, Error> {
    let current = facts.current_ring()?;
    let Some(next) = facts.next_ring()? else {
        return Ok(Vec::new());
    };

    let write_quorum = base
        .config
        .quorums()
        .acknowledged_of(facts.current.replicas);
    let without =
        |gone: &BTreeSet<NodeId>| gained_partitions(&current, &next, base.me, write_quorum, gone);
    let away = &unreadable.given_up | &unreadable.absent;

    let choose = |(of_present, of_all): (GainedPartition, GainedPartition)| {
        let owners = current.owners_of(of_all.partition());
        let present = owners.iter().filter(|owner| !away.contains(owner));
        if present.count() * 2 > owners.len() {
            of_present
        } else {
            of_all
        }
    };
    let plans = without(&away)?
        .into_iter()
        .zip(without(&unreadable.given_up)?);
    Ok(plans.map(choose).collect())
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
    /// Those of them that it had given up in between. Its registers there are outdated.
    pub(super) regained: BTreeSet<PartitionId>,
}

/// Follows the changes from the last ring whose data this node has, to the present one. If the
/// catalog lacks one of them, every partition counts as gained.
pub(super) fn missed(
    base: &Base,
    catalog: &Catalog,
    complete: &ClusterFacts,
    now: &ClusterFacts,
) -> Result<Missed, Error> {
    let mut missed = Missed::default();
    let first = complete.current_ring()?;
    let mut facts = complete.clone();
    let mut ring = first.clone();

    while facts.current.number < now.current.number {
        let target = if facts.current.number + 1 == now.current.number {
            Some(now.current.clone())
        } else {
            choice::chosen(catalog, &facts).and_then(|chosen| Some(chosen.open?.target))
        };
        let Some(target) = target else {
            missed.gained.extend(ring.partition_ids());
            break;
        };

        let next = facts.ring_of(&target)?;
        let write_quorum = base.config.quorums().acknowledged_of(target.replicas);
        let gains = gained_partitions(&ring, &next, base.me, write_quorum, &BTreeSet::new())?;
        for id in gains.iter().map(GainedPartition::partition) {
            missed.gained.insert(id);
            if first.owns(base.me, id) && !ring.owns(base.me, id) {
                missed.regained.insert(id);
            }
        }

        facts.current = target;
        ring = next;
    }

    let present = now.current_ring()?;
    missed.gained.retain(|id| present.owns(base.me, *id));
    missed.regained.retain(|id| present.owns(base.me, *id));
    Ok(missed)
}
