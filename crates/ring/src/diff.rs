//! Compares two rings: which replicas a membership change must copy, and which it must delete.

use crate::{Error, NodeId, PartitionId, PartitionRing, Placement, Result};
use alloc::vec::Vec;

/// A replica to copy to a node that owns the partition in the next ring and not in the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub struct Move {
    /// The partition.
    pub partition: PartitionId,
    /// The owner that `to` replaces; `None` if the list grows.
    pub from: Option<NodeId>,
    /// The new owner.
    pub to: NodeId,
}

/// A replica to delete from a node that owns the partition in the current ring and not in the next
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub struct Release {
    /// The partition.
    pub partition: PartitionId,
    /// The former owner.
    pub node: NodeId,
}

/// Returns exactly the replicas that must be copied to get from one ring to the next, ordered by
/// partition. If a partition loses and gains owners, they are paired in the order of preference.
///
/// For each partition, as sets, `next = current - releases + moves`: a different order within a
/// list moves no data. O(partitions x N^2). For other placements, use
/// [`diff_ranges`](crate::diff_ranges).
///
/// # Errors
/// [`Error::PartitionsDiffer`] if the rings have different numbers of partitions.
pub fn diff(current: &PartitionRing, next: &PartitionRing) -> Result<Vec<Move>> {
    comparable(current, next)?;
    let moves = current.partition_ids().flat_map(|partition| {
        let before = current.owners_of(partition);
        let after = next.owners_of(partition);
        let mut losers = without(before, after);
        without(after, before).map(move |to| Move {
            partition,
            from: losers.next(),
            to,
        })
    });
    Ok(moves.collect())
}

/// Returns the replicas that are no longer needed in the next ring, ordered by partition: each
/// `from` of [`diff`], and the owners that are not replaced because the list shrinks. O(partitions
/// x N^2).
///
/// # Errors
/// [`Error::PartitionsDiffer`] if the rings have different numbers of partitions.
pub fn releases(current: &PartitionRing, next: &PartitionRing) -> Result<Vec<Release>> {
    comparable(current, next)?;
    let released = current.partition_ids().flat_map(|partition| {
        without(current.owners_of(partition), next.owners_of(partition))
            .map(move |node| Release { partition, node })
    });
    Ok(released.collect())
}

fn comparable(current: &PartitionRing, next: &PartitionRing) -> Result<()> {
    let current = current.partitions();
    let next = next.partitions();
    if current == next {
        Ok(())
    } else {
        Err(Error::PartitionsDiffer { current, next })
    }
}

/// Returns the nodes of `list` that are not in `other`, in order.
pub(crate) fn without<'a>(
    list: &'a [NodeId],
    other: &'a [NodeId],
) -> impl Iterator<Item = NodeId> + 'a {
    list.iter().copied().filter(|node| !other.contains(node))
}
