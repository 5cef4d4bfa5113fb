//! The partitions that a node gains by a membership change, and the nodes to read them from.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use dynamokv_ring::{NodeId, PartitionId, PartitionRing, Placement, diff};

/// A partition that this node will own, and the sources to read it from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GainedPartition {
    partition: PartitionId,
    sources: Vec<NodeId>,
    needed: usize,
    /// A near owner that is read before the sources, but does not count as one.
    pub(crate) optional: Option<NodeId>,
}

impl GainedPartition {
    /// The node takes the partition over from `replaced`, which still has it. Reading only that
    /// owner, in full, keeps each write on as many owners as before.
    pub fn of_replaced(partition: PartitionId, replaced: NodeId) -> Self {
        Self {
            partition,
            sources: vec![replaced],
            needed: 1,
            optional: None,
        }
    }

    /// No node hands the partition over: the list of owners grows, or the replaced owner is lost. A
    /// write that `write_quorum` of the `owners` acknowledged is then certain to be found only in
    /// any `owners - write_quorum + 1` of them. Nodes in `gone` are not read. If fewer than that
    /// number remain, all of them are read; if none remains, nothing is.
    pub fn of_quorum(
        partition: PartitionId,
        owners: &[NodeId],
        write_quorum: NonZeroUsize,
        gone: &BTreeSet<NodeId>,
    ) -> Self {
        let remaining = owners.iter().copied().filter(|owner| !gone.contains(owner));
        let sources: Vec<NodeId> = remaining.collect();
        let covering = owners.len().saturating_sub(write_quorum.get()) + 1;
        let needed = covering.min(sources.len());
        Self {
            partition,
            sources,
            needed,
            optional: None,
        }
    }

    /// The ring keeps fewer copies from now on. Each of its owners reads all that no longer own the
    /// partition, so that no write is left on fewer of them than acknowledged it. `None` if there
    /// is nothing to read.
    fn of_fewer_copies(
        partition: PartitionId,
        before: &[NodeId],
        after: &[NodeId],
        node: NodeId,
        write_quorum: NonZeroUsize,
        gone: &BTreeSet<NodeId>,
    ) -> Option<Self> {
        let dropped = before
            .iter()
            .copied()
            .filter(|owner| !after.contains(owner));
        let dropped: Vec<NodeId> = dropped.collect();
        if dropped.is_empty() && before.contains(&node) {
            return None;
        }
        // The dropped owners cannot supply the data, so enough of the other previous owners are
        // read to find every acknowledged write.
        if dropped.is_empty() || dropped.iter().any(|owner| gone.contains(owner)) {
            let mut gone = gone.clone();
            gone.insert(node);
            return Some(Self::of_quorum(partition, before, write_quorum, &gone));
        }
        Some(Self {
            partition,
            needed: dropped.len(),
            sources: dropped,
            optional: None,
        })
    }

    /// Prefers the sources among the `near` owners, such as those in this node's zone. If none is a
    /// source, the first one is read in addition, unless it fails. The far sources then need to
    /// send only what it lacked.
    #[doc(hidden)]
    #[must_use]
    pub fn beginning_with(mut self, near: &[NodeId]) -> Self {
        self.sources.sort_by_key(|source| !near.contains(source));
        if !self.sources.iter().any(|source| near.contains(source)) {
            self.optional = near.first().copied();
        }
        self
    }

    /// The partition.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Nodes to read from, preferred ones first.
    pub fn sources(&self) -> &[NodeId] {
        &self.sources
    }

    /// Number of sources that must be read to the end; at most the number of sources.
    pub fn needed(&self) -> usize {
        self.needed
    }
}

/// Lists the partitions that `node` gains from one ring to the next. `gone` are the nodes whose
/// data is lost, since they are being removed. If the next ring keeps fewer copies, this includes
/// the partitions that the node keeps, since others may have writes that it lacks. O(partitions x
/// N^2).
///
/// # Errors
/// [`dynamokv_ring::Error::PartitionsDiffer`] if the rings have different numbers of partitions.
pub fn gained_partitions(
    current: &PartitionRing,
    next: &PartitionRing,
    node: NodeId,
    write_quorum: NonZeroUsize,
    gone: &BTreeSet<NodeId>,
) -> Result<Vec<GainedPartition>, dynamokv_ring::Error> {
    if next.replication_factor() < current.replication_factor() {
        // The difference is computed only to fail if the rings cannot be compared.
        diff(current, next)?;
        let owned = next.partition_ids().filter(|id| next.owns(node, *id));
        let gained = owned.filter_map(|id| {
            let before = current.owners_of(id);
            let after = next.owners_of(id);
            GainedPartition::of_fewer_copies(id, before, after, node, write_quorum, gone)
        });
        return Ok(gained.collect());
    }
    let mine = diff(current, next)?.into_iter().filter(|mv| mv.to == node);
    let gain = |partition, from: Option<NodeId>| match from.filter(|from| !gone.contains(from)) {
        Some(replaced) => GainedPartition::of_replaced(partition, replaced),
        None => {
            GainedPartition::of_quorum(partition, current.owners_of(partition), write_quorum, gone)
        }
    };
    Ok(mine.map(|mv| gain(mv.partition, mv.from)).collect())
}
