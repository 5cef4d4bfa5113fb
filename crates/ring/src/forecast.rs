//! Previews a membership change without making it: which replicas would move, and how well the next
//! ring would be balanced and spread over the zones.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::{
    Balance, Move, NodeId, PartitionId, PartitionRing, Placement, Release, Result, Zone, diff,
    releases,
};

/// What moves from one ring to the next, and the balance of the next one.
///
/// ```
/// # use dynamokv_ring::{Forecast, Member, NodeId, PartitionRing};
/// let nodes = |count| (1..=count).map(|id| Member::new(NodeId(id)));
/// let four = PartitionRing::new(64, 1, [])?.next(3, nodes(4))?;
/// let forecast = Forecast::of(&four, &four.next(3, nodes(5))?)?;
/// assert_eq!(forecast.moves.len(), 38, "a fifth of the 192 replicas");
/// assert_eq!(forecast.least, 38);
/// # Ok::<(), dynamokv_ring::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct Forecast {
    /// The replicas to copy to new owners.
    pub moves: Vec<Move>,
    /// The replicas that are no longer needed.
    pub releases: Vec<Release>,
    /// Lower bound for the number of moves: no ring of the next members in which every member has
    /// its share needs fewer. Zones are not considered.
    pub least: usize,
    /// The greatest part that a node of the next ring holds, divided by its feasible share: see
    /// [`Balance::excess`].
    pub excess: f64,
    /// Number of partitions of the next ring with fewer than N copies. With fewer than N members,
    /// these are all partitions.
    pub short: usize,
    /// The zones that have more than one copy of a partition in the next ring, with these
    /// partitions.
    pub crowded: BTreeMap<Zone, BTreeSet<PartitionId>>,
}

impl Forecast {
    /// Previews a change from one ring to the next. O(partitions x N^2).
    ///
    /// # Errors
    /// [`Error::PartitionsDiffer`](crate::Error::PartitionsDiffer) if the rings have different
    /// numbers of partitions.
    pub fn of(current: &PartitionRing, next: &PartitionRing) -> Result<Self> {
        let wanted = next.replication_factor();
        let short = |partition: &PartitionId| next.owners_of(*partition).len() < wanted;
        Ok(Self {
            moves: diff(current, next)?,
            releases: releases(current, next)?,
            least: least_moves(current, next),
            excess: Balance::of(next).excess(),
            short: next.partition_ids().filter(short).count(),
            crowded: crowded(next),
        })
    }

    /// Returns the number of replicas that each node gains.
    pub fn gained(&self) -> BTreeMap<NodeId, usize> {
        count(self.moves.iter().map(|mv| mv.to))
    }

    /// Returns the number of replicas that each node loses.
    pub fn lost(&self) -> BTreeMap<NodeId, usize> {
        count(self.releases.iter().map(|release| release.node))
    }
}

fn count(nodes: impl Iterator<Item = NodeId>) -> BTreeMap<NodeId, usize> {
    let mut counts = BTreeMap::new();
    for node in nodes {
        *counts.entry(node).or_default() += 1;
    }
    counts
}

/// Returns the greater of two lower bounds: the number of positions in lists that are new or whose
/// owner is gone, and the number of replicas that members lack to their shares, rounded down.
fn least_moves(current: &PartitionRing, next: &PartitionRing) -> usize {
    let held = |ring: &PartitionRing| {
        count(
            ring.partition_ids()
                .flat_map(|partition| ring.owners_of(partition).iter().copied()),
        )
    };
    let before = held(current);
    let places: usize = held(next).values().sum();
    let stay = |(id, held): (&NodeId, &usize)| next.member(*id).map_or(0, |_| *held);
    let vacant = places.saturating_sub(before.iter().map(stay).sum());
    let partitions = f64::from(next.partitions());
    let lacking = Balance::of(next).nodes.into_iter().map(|node| {
        // A share may be a whole number minus a rounding error.
        let share = (node.feasible * partitions + 1e-6) as usize;
        share.saturating_sub(before.get(&node.id).copied().unwrap_or_default())
    });
    vacant.max(lacking.sum())
}

/// Returns the zones that have several copies of a partition, with these partitions.
fn crowded(ring: &PartitionRing) -> BTreeMap<Zone, BTreeSet<PartitionId>> {
    let mut crowded: BTreeMap<Zone, BTreeSet<PartitionId>> = BTreeMap::new();
    for partition in ring.partition_ids() {
        let mut taken = BTreeSet::new();
        let zones = ring.owners_of(partition).iter();
        for zone in zones.filter_map(|id| Some(&ring.member(*id)?.zone)) {
            if !taken.insert(zone) {
                crowded.entry(zone.clone()).or_default().insert(partition);
            }
        }
    }
    crowded
}
