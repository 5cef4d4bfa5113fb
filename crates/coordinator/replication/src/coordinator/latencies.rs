//! How fast the other nodes have answered reads, and which of them a read asks first.
//!
//! Each node has an estimate of its round trip. Among equally near *owners* (replicas of the key),
//! a read asks the slow ones last. They would then never be measured again, so once a second a read
//! asks such a node in addition to its R: a *probe*. The order changes only the speed of a read,
//! never its quorum.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::RwLock;
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::{NodeId, View};

/// A node is slow if it takes more than twice the time of the fastest plus this many microseconds.
const NOISE_US: u64 = 2_000;
/// Interval in milliseconds at which a slow node is asked as well, to learn whether it still is.
const PROBE_EVERY_MS: u64 = 1_000;

/// The round trips to the other nodes.
#[derive(Default)]
pub(super) struct Latencies {
    /// Written only for the first answer of a node.
    nodes: RwLock<BTreeMap<NodeId, Latency>>,
}

struct Latency {
    micros: AtomicU64,
    known_since: Instant,
    /// The time of the last probe, in milliseconds after `known_since`.
    probed_ms: AtomicU64,
}

/// An owner that a read may ask.
struct Candidate {
    node: NodeId,
    distance: Distance,
    /// Its estimated round trip; 0 once it counts as fast.
    micros: u64,
}

/// Sorts this node first, then its zone, then the others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Distance {
    is_other_node: bool,
    is_other_zone: bool,
}

impl Latencies {
    /// Notes the time of an answer. The estimate falls at once and rises slowly, so that only a
    /// node that is slow again and again counts as slow. Samples of one moment may overwrite each
    /// other.
    pub(super) fn note(&self, node: NodeId, took: Duration) {
        let sample = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        if let Some(Latency { micros, .. }) = self.nodes.read().get(&node) {
            let before = micros.load(Relaxed);
            let risen = before + sample.saturating_sub(before) / 8;
            return micros.store(risen.min(sample), Relaxed);
        }

        let latency = Latency {
            micros: sample.into(),
            known_since: Instant::now(),
            probed_ms: 0.into(),
        };
        self.nodes.write().insert(node, latency);
    }

    /// Sorts the live owners of a key: this node, those of its zone, the others; slow ones last
    /// within each group. A node that has never answered counts as fast.
    ///
    /// If this node is an owner, it orders the fast ones by id, beginning after its own and
    /// wrapping around. Its reads thus go to the same few nodes, in fewer and larger messages. Each
    /// node begins at another id, so the load stays even.
    ///
    /// Returns whether the read should ask one more than `quorum`: a slow node whose probe is due.
    pub(super) fn order(&self, view: &View, owners: &mut [NodeId], quorum: usize) -> bool {
        let nodes = self.nodes.read();
        let candidate = |&node: &NodeId| Candidate {
            node,
            micros: nodes.get(&node).map_or(0, |to| to.micros.load(Relaxed)),
            distance: Distance {
                is_other_node: node != view.me,
                is_other_zone: !view.shares_zone(node),
            },
        };
        let mut ranked: SmallVec<_, 5> = owners.iter().map(candidate).collect();

        // Group the owners by distance.
        let is_owner = owners.contains(&view.me);
        let turn = |node: NodeId| is_owner.then(|| node.0.wrapping_sub(view.me.0));
        ranked.sort_by_key(|it| (it.distance, turn(it.node)));

        // Move the slow ones to the end of their group. The fast ones tie, and so keep their order.
        for group in ranked.chunk_by_mut(|a, b| a.distance == b.distance) {
            let fastest = group.iter().map(|it| it.micros).min();
            let usual = fastest.unwrap_or(0).saturating_mul(2) + NOISE_US;
            for fast in group.iter_mut().filter(|it| it.micros <= usual) {
                fast.micros = 0;
            }
            group.sort_by_key(|it| it.micros);
        }
        for (owner, candidate) in owners.iter_mut().zip(&ranked) {
            *owner = candidate.node;
        }

        // Probe a node that is left out for being slow, by placing it right after the first R.
        let Some([last_asked, spare @ ..]) = ranked.get(quorum.saturating_sub(1)..) else {
            return false;
        };
        let due = spare.iter().position(|it| {
            it.distance == last_asked.distance
                && it.micros > 0
                && nodes.get(&it.node).is_some_and(Latency::begin_probe)
        });
        due.inspect(|at| owners.swap(quorum, quorum + at)).is_some()
    }
}

impl Latency {
    /// Returns whether a probe is due, and if so counts it as made.
    fn begin_probe(&self) -> bool {
        let now = u64::try_from(self.known_since.elapsed().as_millis()).unwrap_or(u64::MAX);
        let begin = |probed| (now >= probed + PROBE_EVERY_MS).then_some(now);
        self.probed_ms.try_update(Relaxed, Relaxed, begin).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dynamokv_ring::{Member, PartitionRing};

    use super::*;

    /// The view of node 1, with a zone for each node from 1 on.
    fn view(zones: &[&str]) -> View {
        let members = (1..).zip(zones);
        let members = members.map(|(id, zone)| Member::new(NodeId(id)).with_zone(*zone));
        let ring = PartitionRing::new(8, zones.len(), members).unwrap();
        View::fixed(NodeId(1), Arc::new(ring))
    }

    fn order<const N: usize>(
        latencies: &Latencies,
        view: &View,
        ids: [u64; N],
    ) -> ([u64; N], bool) {
        let mut owners = ids.map(NodeId);
        let probes = latencies.order(view, &mut owners, 2);
        (owners.map(|owner| owner.0), probes)
    }

    fn note(latencies: &Latencies, node: u64, ms: u64) {
        latencies.note(NodeId(node), Duration::from_millis(ms));
    }

    #[tokio::test(start_paused = true)]
    async fn the_own_zone_comes_first_however_slow_and_other_zones_are_not_probed() {
        let latencies = Latencies::default();
        let view = view(&["a", "b", "b", "a"]);
        assert_eq!(
            order(&latencies, &view, [3, 2, 4, 1]),
            ([1, 4, 2, 3], false)
        );
        for (node, ms) in [(4, 90), (3, 10), (2, 80)] {
            note(&latencies, node, ms);
        }
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(
            order(&latencies, &view, [3, 2, 4, 1]),
            ([1, 4, 3, 2], false)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_is_asked_last_and_probed_once_a_second_until_it_is_fast() {
        let latencies = Latencies::default();
        let view = view(&[""; 4]);
        let asked = || order(&latencies, &view, [2, 3, 4, 1]);
        for (node, ms) in [(2, 3), (3, 1), (4, 1), (2, 9)] {
            note(&latencies, node, ms);
        }
        assert_eq!(asked(), ([1, 2, 3, 4], false), "noise");
        note(&latencies, 2, 80);
        assert_eq!(asked(), ([1, 3, 4, 2], false));
        for _ in 0..3 {
            tokio::time::advance(Duration::from_secs(1)).await;
            assert_eq!(asked(), ([1, 3, 2, 4], true));
            assert_eq!(asked(), ([1, 3, 4, 2], false));
        }
        note(&latencies, 2, 1);
        assert_eq!(asked(), ([1, 2, 3, 4], false));
        assert_eq!(order(&latencies, &view, [2]), ([2], false));
        assert_eq!(order(&latencies, &view, [4, 2, 3]), ([4, 2, 3], false));
    }
}
