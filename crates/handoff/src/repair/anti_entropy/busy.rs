//! Spaces out the repairs of partitions that keep changing.
//!
//! Replicas of such a partition differ at almost any moment, by the writes in flight. After a
//! repair to the last key, the partition is therefore left out of comparisons for a while.
//!
//! Invariant: a pause ends after [`INTERVALS_MAX`] intervals at the latest, and with the first
//! interval in which this node's copy has not changed.
//!
//! A *pair* is a partition and another replica of it. An *interval* is the time between two rounds
//! of anti-entropy.

use std::collections::BTreeMap;

use dynamokv_antientropy::{HashTrees, Prefix, SubtreeHash};

use super::Pair;

/// Limits of a pause, in exchange intervals.
const INTERVALS_MIN: usize = 4;
const INTERVALS_MAX: usize = 30;

/// A pause is one interval longer for so many items that the repair had to read.
const ITEMS_PER_INTERVAL: usize = 4_000;

/// The pairs of replicas whose comparison pauses.
#[derive(Default)]
pub(super) struct BusyPairs(BTreeMap<Pair, Pause>);

struct Pause {
    prefix: Prefix,
    /// The hash of this node's copy when it was last looked at.
    hash: SubtreeHash,
    intervals_left: usize,
}

impl BusyPairs {
    /// Begins a pause after a repair that has read so many items. `hash` is that of this node's
    /// copy before the repair.
    pub(super) fn repaired(&mut self, pair: Pair, prefix: Prefix, hash: SubtreeHash, items: usize) {
        let pause = Pause {
            prefix,
            hash,
            intervals_left: (INTERVALS_MIN + items / ITEMS_PER_INTERVAL).min(INTERVALS_MAX),
        };
        self.0.insert(pair, pause);
    }

    /// Ends the pauses that are over, and those of copies that have not changed. Returns the pairs
    /// that still pause. O(pauses).
    pub(super) fn next_interval(&mut self, trees: &HashTrees) -> Vec<Pair> {
        self.0.retain(|_, pause| {
            let before = std::mem::replace(&mut pause.hash, trees.hash_of(pause.prefix));
            pause.intervals_left -= 1;
            pause.hash != before && pause.intervals_left > 0
        });
        self.0.keys().copied().collect()
    }

    pub(super) fn contains(&self, pair: Pair) -> bool {
        self.0.contains_key(&pair)
    }
}

#[cfg(test)]
mod tests {
    use dynamokv_ring::{NodeId, PartitionId, Token};

    use super::*;

    /// Returns the interval of the next comparison, if there are writes for some intervals.
    fn next_comparison(items: usize, busy_intervals: u128) -> Option<u128> {
        let trees = HashTrees::new(true);
        let pair = Pair {
            partition: PartitionId(0),
            peer: NodeId(2),
        };
        let mut busy = BusyPairs::default();
        busy.repaired(pair, Prefix::ROOT, trees.hash_of(Prefix::ROOT), items);

        (1..100).find(|interval| {
            if *interval <= busy_intervals {
                trees.change(Token(0), None, Some(*interval));
            }
            busy.next_interval(&trees);
            !busy.contains(pair)
        })
    }

    #[test]
    fn a_pause_grows_with_the_items_up_to_a_limit() {
        assert_eq!(next_comparison(0, 100), Some(4));
        assert_eq!(next_comparison(30_000, 100), Some(11));
        assert_eq!(next_comparison(usize::MAX, 100), Some(30));
    }

    #[test]
    fn a_pause_ends_with_the_writes() {
        assert_eq!(next_comparison(30_000, 0), Some(1));
        assert_eq!(next_comparison(30_000, 5), Some(6));
    }
}
