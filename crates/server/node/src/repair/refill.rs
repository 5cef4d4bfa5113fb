//! Decides when the refill of a node is finished. A refill follows if the node may lack writes that
//! it has acknowledged. Its copy of a partition does not count in reads until anti-entropy has
//! compared it with enough other replicas (*owners*) that one of them has every acknowledged write,
//! or with all of them.
//!
//! The owners in this node's zone get the first attempt, so that other zones send only the rest.
//!
//! `View::forgotten` has the partitions that still await their refill. An owner is *whole*, or
//! complete, if it is not being refilled itself.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::sync::Arc;

use dynamokv_coordinator::{Membership, View};
use dynamokv_handoff::GainedPartition;
use dynamokv_handoff::repair::node::Refill;
use dynamokv_ring::{NodeId, PartitionId, ReadRing};

use crate::base::{Base, saved_state};
use crate::local::problems::{Kind, LOST_WRITES};

/// The owners with which each partition was compared since the start.
pub(crate) struct RefillProgress {
    base: Arc<Base>,
    /// For each owner, whether it was itself complete.
    compared: BTreeMap<PartitionId, BTreeMap<NodeId, bool>>,
    /// The peers with which a comparison has ended during this refill, even by a failure.
    attempted: BTreeSet<NodeId>,
    unsaved: bool,
}

impl Refill for RefillProgress {
    fn attempted(&mut self, peer: NodeId, began: &View) {
        if began.forgotten.is_empty() {
            self.attempted.remove(&peer);
        } else {
            self.attempted.insert(peer);
        }
    }

    /// Returns the partitions whose repair with `peer` waits for the attempt of a nearer owner.
    /// O(partitions to refill).
    fn deferred(&self, peer: NodeId, view: &View) -> BTreeSet<PartitionId> {
        if view.forgotten.is_empty() || view.shares_zone(peer) {
            return BTreeSet::new();
        }

        let awaited = &self.base.cluster.near_sources() - &self.attempted;
        let waits = |partition: &PartitionId| {
            let mut owners = view.current.owners_of(*partition).iter();
            !self.compared.contains_key(partition) && owners.any(|owner| awaited.contains(owner))
        };
        view.forgotten.iter().copied().filter(waits).collect()
    }

    /// Records that partitions were compared with another owner to the last key. O(partitions to
    /// refill).
    ///
    /// `began` is the view when the comparison began: one that began before the refill proves
    /// nothing.
    fn compared(&mut self, peer: NodeId, partitions: &[PartitionId], began: &View) {
        let base = &Arc::clone(&self.base);
        let view = base.cluster.view();
        if view.forgotten.is_empty() {
            return;
        }
        let refilled = |partition: &&PartitionId| {
            view.forgotten.contains(partition) && began.forgotten.contains(partition)
        };
        let is_whole = !base.cluster.is_recovering(peer);
        let gone = gone(base);
        let write_quorum = base.smallest_write_quorum(view.current.as_ref());
        let mut complete = BTreeSet::new();
        for partition in partitions.iter().filter(refilled) {
            let compared = self.compared.entry(*partition).or_default();
            *compared.entry(peer).or_default() |= is_whole;
            if self.is_complete(&view, write_quorum, &gone, *partition) {
                complete.insert(*partition);
            }
        }
        if !complete.is_empty() {
            self.finish(&complete);
        }
    }

    /// Checks all partitions again, since the ring may have changed, and saves which are left.
    /// O(partitions to refill).
    fn review(&mut self) {
        let base = &Arc::clone(&self.base);
        let view = base.cluster.view();
        if view.forgotten.is_empty() && !self.unsaved {
            return;
        }
        let gone = gone(base);
        let write_quorum = base.smallest_write_quorum(view.current.as_ref());
        let complete = |partition: &&PartitionId| {
            view.current.owns(base.me, **partition)
                && self.is_complete(&view, write_quorum, &gone, **partition)
        };
        let complete: BTreeSet<PartitionId> =
            view.forgotten.iter().filter(complete).copied().collect();
        if !complete.is_empty() {
            self.finish(&complete);
        }

        // A list of many partitions must not use up the free space that deletes need.
        if self.unsaved && base.store.engine().check_free_space().is_ok() {
            self.save(&base.cluster.view().forgotten);
        }
    }
}

impl RefillProgress {
    pub(crate) fn new(base: Arc<Base>) -> Self {
        Self {
            base,
            compared: BTreeMap::new(),
            attempted: BTreeSet::new(),
            unsaved: false,
        }
    }

    fn finish(&mut self, partitions: &BTreeSet<PartitionId>) {
        let base = &Arc::clone(&self.base);
        let view = base.cluster.view();
        let left: BTreeSet<PartitionId> = &*view.forgotten - partitions;
        let owned = |partition: &PartitionId| view.current.owns(base.me, *partition);
        let is_last = !left.iter().any(owned);
        self.unsaved = true;
        // Saved before the refill ends visibly. Otherwise a stop right afterwards would start all
        // of it again.
        if is_last {
            self.save(&left);
        }
        base.cluster.end_refill(partitions);
        self.compared
            .retain(|partition, _| !partitions.contains(partition));
        if is_last {
            base.problems.clear(Kind::Disk, LOST_WRITES);
            tracing::info!("refill finished: this node counts in all reads");
        }
    }

    fn save(&mut self, left: &BTreeSet<PartitionId>) {
        match saved_state::save_refill(&self.base.store, left) {
            Ok(()) => self.unsaved = false,
            Err(error) => tracing::warn!(%error, "progress of the refill not saved"),
        }
    }

    /// Returns whether a partition was compared with enough complete owners, or with all that are
    /// left. Nodes in `gone` do not count as owners.
    fn is_complete(
        &self,
        view: &View,
        write_quorum: NonZeroUsize,
        gone: &BTreeSet<NodeId>,
        partition: PartitionId,
    ) -> bool {
        // The rule is that of a transfer: as if this node gained the partition from its other
        // owners.
        let owners = view.current.owners_of(partition);
        let copies = view.current.replication_factor();
        let gain = GainedPartition::of_quorum(partition, owners, write_quorum, gone);

        // While N grows from 1, the new owners have the data once reads use the next ring. Wait to
        // compare with them when the change has finished. Before that stage, waiting would block
        // the change: they copy from this node, which must count as complete for that.
        if gain.sources().is_empty() && copies == 1 && view.reads == ReadRing::Next {
            return false;
        }

        let compared = self.compared.get(&partition);
        let of = |owner| compared?.get(owner).copied();
        let compared: Vec<bool> = gain.sources().iter().filter_map(of).collect();
        let whole = compared.iter().filter(|is_whole| **is_whole).count();
        compared.len() == gain.sources().len() || whole >= gain.needed()
    }
}

/// The nodes whose copies are not compared: this one, and those that an operator has asked to
/// remove.
fn gone(base: &Base) -> BTreeSet<NodeId> {
    let mut gone = base.cluster.gossip().with(|gossip| gossip.removals());
    gone.insert(base.me);
    gone
}
