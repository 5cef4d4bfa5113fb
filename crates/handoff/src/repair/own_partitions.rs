//! Caches which partitions this node owns, and which it shares with each peer. The lists are built
//! once for each ring, so that periodic repair need not walk all partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use dynamokv_coordinator::View;
use dynamokv_ring::{NodeId, PartitionId};
use parking_lot::Mutex;

/// The partitions that a node owns. All lists are ascending.
#[derive(Default)]
pub struct OwnPartitions {
    in_any_ring: Vec<PartitionId>,
    by_peer: BTreeMap<NodeId, Vec<PartitionId>>,
}

impl OwnPartitions {
    /// Walks all partitions of the rings.
    fn of(view: &View) -> Self {
        let mut own = Self::default();
        for id in view.current.partition_ids() {
            let owners = view.current.owners_of(id);
            if owners.contains(&view.me) {
                own.in_any_ring.push(id);
                for peer in owners.iter().filter(|owner| **owner != view.me) {
                    own.by_peer.entry(*peer).or_default().push(id);
                }
            } else if view.next.iter().any(|next| next.owns(view.me, id)) {
                own.in_any_ring.push(id);
            }
        }
        own
    }

    /// Returns the partitions that the node owns in the current ring or in the next one.
    pub fn in_any_ring(&self) -> impl Iterator<Item = PartitionId> {
        self.in_any_ring.iter().copied()
    }

    /// Returns the nodes that share a partition of the current ring with this one.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.by_peer.keys().copied()
    }

    /// Returns the partitions of the current ring that `peer` owns too.
    pub fn shared_with(&self, peer: NodeId) -> &[PartitionId] {
        self.by_peer.get(&peer).map_or(&[], Vec::as_slice)
    }
}

/// Keeps the [`OwnPartitions`] of the rings that were asked for last.
#[derive(Default)]
pub struct OwnPartitionsCache(Mutex<Option<(Fingerprints, Arc<OwnPartitions>)>>);

#[derive(PartialEq, Eq)]
struct Fingerprints {
    current: u64,
    next: Option<u64>,
}

impl OwnPartitionsCache {
    /// Returns the node's partitions under a view. O(1), unless the rings have changed.
    pub fn under(&self, view: &View) -> Arc<OwnPartitions> {
        let rings = Fingerprints {
            current: view.current.fingerprint(),
            next: view.next.as_ref().map(|next| next.fingerprint()),
        };

        let mut cached = self.0.lock();
        cached.take_if(|(listed, _)| *listed != rings);
        let (_, own) = cached.get_or_insert_with(|| (rings, Arc::new(OwnPartitions::of(view))));
        Arc::clone(own)
    }
}

#[cfg(test)]
mod tests {
    use dynamokv_ring::{Member, PartitionRing, Placement};

    use super::*;

    fn ring(nodes: u64) -> Arc<dyn Placement> {
        let members = (1..=nodes).map(|id| Member::new(NodeId(id)));
        Arc::new(PartitionRing::new(256, 3, members).unwrap())
    }

    #[test]
    fn all_peers_together_cost_two_visits_of_each_own_partition() {
        for nodes in [3, 100] {
            let own = OwnPartitions::of(&View::fixed(NodeId(1), ring(nodes)));
            let visits: usize = own.peers().map(|peer| own.shared_with(peer).len()).sum();

            assert_eq!(visits, 2 * own.in_any_ring().count());
            assert!(own.in_any_ring().count().abs_diff(768 / nodes as usize) <= 2);
        }
    }

    #[test]
    fn the_partitions_are_listed_again_only_for_other_rings() {
        let cache = OwnPartitionsCache::default();
        let mut view = View::fixed(NodeId(1), ring(6));
        let before = cache.under(&view);
        assert!(Arc::ptr_eq(&before, &cache.under(&view)));

        view.next = Some(ring(3));
        assert_eq!(cache.under(&view).in_any_ring().count(), 256);
        assert_eq!(cache.under(&view).by_peer, before.by_peer);

        view.current = ring(3);
        assert_eq!(cache.under(&view).shared_with(NodeId(2)).len(), 256);
    }
}
