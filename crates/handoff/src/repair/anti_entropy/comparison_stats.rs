//! Statistics of anti-entropy, for operators: when each *pair* (a partition and another replica of
//! it) was last compared, since when it differs, and how much data was moved. They cover the
//! exchanges that this node *leads*, which are those in which it sends the requests.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_ring::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Pair;

/// The last comparison of each pair of replicas, and the transferred data since the start.
#[derive(Default)]
pub(in crate::repair) struct ComparisonStats {
    rows: Mutex<BTreeMap<Pair, PairStats>>,
    moved: Mutex<BTreeMap<NodeId, TransferCounts>>,
}

/// The state of one partition and one peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PairStats {
    /// When the whole partition was last compared.
    pub compared: Option<Instant>,
    /// Since when all comparisons have found a difference.
    pub differs_since: Option<Instant>,
}

/// Data transferred by exchanges.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransferCounts {
    /// Objects that peers have sent.
    pub objects_pulled: u64,
    /// Their size.
    pub bytes_pulled: u64,
    /// Objects sent to peers.
    pub objects_pushed: u64,
    /// Their size.
    pub bytes_pushed: u64,
}

impl TransferCounts {
    pub(super) fn pulled(&mut self, bytes: usize) {
        self.objects_pulled += 1;
        self.bytes_pulled += bytes as u64;
    }

    pub(super) fn pushed(&mut self, bytes: usize) {
        self.objects_pushed += 1;
        self.bytes_pushed += bytes as u64;
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes_pulled + self.bytes_pushed
    }

    pub(super) fn is_nothing(&self) -> bool {
        self.objects_pulled + self.objects_pushed == 0
    }

    fn add(&mut self, other: Self) {
        self.objects_pulled += other.objects_pulled;
        self.bytes_pulled += other.bytes_pulled;
        self.objects_pushed += other.objects_pushed;
        self.bytes_pushed += other.bytes_pushed;
    }
}

impl ComparisonStats {
    /// Records that both replicas are equal.
    pub(super) fn same(&self, pair: Pair, now: Instant) {
        let row = PairStats {
            compared: Some(now),
            differs_since: None,
        };
        self.rows.lock().insert(pair, row);
    }

    /// Records a difference. It counts until a later comparison finds none.
    pub(super) fn differs(&self, pair: Pair, now: Instant) {
        let mut rows = self.rows.lock();
        rows.entry(pair)
            .or_default()
            .differs_since
            .get_or_insert(now);
    }

    /// Records that the whole partition was compared, key by key.
    pub(super) fn compared(&self, pair: Pair, now: Instant) {
        self.rows.lock().entry(pair).or_default().compared = Some(now);
    }

    /// Records that a difference is repaired, although no comparison has found the replicas equal.
    pub(super) fn repaired(&self, pair: Pair) {
        self.rows.lock().entry(pair).or_default().differs_since = None;
    }

    pub(super) fn moved(&self, peer: NodeId, moved: TransferCounts) {
        self.moved.lock().entry(peer).or_default().add(moved);
    }

    /// Returns the state of these pairs, also of those that were never compared, and forgets all
    /// others.
    pub(super) fn of(&self, pairs: impl Iterator<Item = Pair>) -> BTreeMap<Pair, PairStats> {
        let mut rows = self.rows.lock();
        let row = |pair: Pair| (pair, rows.get(&pair).copied().unwrap_or_default());
        let wanted: BTreeMap<Pair, PairStats> = pairs.map(row).collect();
        rows.retain(|pair, _| wanted.contains_key(pair));
        wanted
    }

    /// The data transferred since the start, with all peers.
    pub(super) fn total(&self) -> TransferCounts {
        let mut total = TransferCounts::default();
        self.moved
            .lock()
            .values()
            .for_each(|moved| total.add(*moved));
        total
    }
}

impl PairStats {
    /// Returns for how long the replicas have differed.
    pub fn age(&self, now: Instant) -> Option<Duration> {
        self.differs_since
            .map(|since| now.saturating_duration_since(since))
    }
}

#[cfg(test)]
mod tests {
    use dynamokv_ring::PartitionId;

    use super::*;

    #[test]
    fn a_difference_ages_until_the_replicas_are_equal() {
        let stats = ComparisonStats::default();
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let pair = |partition| Pair {
            partition: PartitionId(partition),
            peer: NodeId(2),
        };
        let ages = |now| -> Vec<Option<u64>> {
            let rows = stats.of([pair(1), pair(2)].into_iter());
            let ages = rows.values().map(|row| row.age(now));
            ages.map(|age| age.map(|age| age.as_secs())).collect()
        };
        stats.differs(pair(1), at(1));
        stats.compared(pair(1), at(2));
        stats.differs(pair(1), at(3));
        stats.same(pair(2), at(3));
        assert_eq!(ages(at(5)), [Some(4), None]);
        stats.same(pair(1), at(6));
        assert_eq!(ages(at(7)), [None, None]);
        let others = stats.of([pair(2), pair(3)].into_iter());
        assert_eq!(others[&pair(3)], PairStats::default(), "never compared");
        assert_eq!(stats.rows.lock().len(), 1, "the other is forgotten");
    }
}
