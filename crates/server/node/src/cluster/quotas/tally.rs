//! Estimates the keys and bytes of a keyspace in the whole cluster, for its quota. In each *round*,
//! about one gossip interval, every member *reports* what it has counted in its partitions.
//!
//! The reports of the members are exact, but seconds old. This node's own partitions are up to
//! date, but only a *sample*. So the estimate is the sample, scaled to the whole ring. If the
//! reported total lies outside of the range of the last few samples, its distance from that range
//! is the error of the sample, and is added.

use std::collections::{BTreeMap, VecDeque};

use dynamokv_ring::{Token, TokenRange};
use dynamokv_storage::Usage;

use crate::cluster::quotas::usage::UsageReport;

/// Rounds that the reports may be behind.
const ROUNDS_BEHIND: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The counted partitions by their last token, each with its first one.
    partitions: BTreeMap<Token, (Token, Usage)>,
    sum: Usage,
    /// Their part of the ring, as in a report.
    share: u64,
    /// Whether all owned partitions are counted. Fewer may be a poor sample, and are not reported.
    is_complete: bool,
    /// The sample in the last rounds.
    recent: VecDeque<Usage>,
    /// The total of all reports in the last round.
    reported: Option<Usage>,
}

impl Tally {
    pub(super) fn has(&self, partition: TokenRange) -> bool {
        self.partitions.contains_key(&partition.last)
    }

    /// Begins to follow the changes of a partition, from zero. The caller adds its existing data by
    /// [`change`](Self::change).
    pub(super) fn insert(&mut self, partition: TokenRange) {
        self.partitions
            .insert(partition.last, (partition.first, Usage::default()));
        self.share += share_of(partition);
    }

    pub(super) fn remove(&mut self, partition: TokenRange) {
        if let Some((_, usage)) = self.partitions.remove(&partition.last) {
            self.sum -= usage;
            self.share -= share_of(partition);
            self.set_complete(false);
        }
    }

    pub(super) fn set_complete(&mut self, is_complete: bool) {
        if self.is_complete != is_complete {
            self.is_complete = is_complete;
            self.recent = [self.sample()].into();
        }
    }

    /// Applies the change of a key. Partitions that are not counted get it when they are.
    pub(super) fn change(&mut self, token: Token, change: Usage) {
        if let Some((_, (first, usage))) = self.partitions.range_mut(token..).next()
            && *first <= token
        {
            *usage += change;
            self.sum += change;
        }
    }

    /// Takes the reports of the other members, and returns that of this node.
    pub(super) fn next_round(&mut self, mut reports: Vec<UsageReport>) -> UsageReport {
        reports.push(self.report());
        self.reported = total(&reports);
        self.recent.push_front(self.sample());
        self.recent.truncate(ROUNDS_BEHIND);
        self.report()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// The total of all reports in the last round.
    pub(super) fn reported(&self) -> Option<Usage> {
        self.reported
    }

    /// Returns the usage of one copy of the keyspace.
    pub(super) fn estimate(&self) -> Usage {
        let is_exact = self.report().share == UsageReport::WHOLE_RING;
        let Some(reported) = self.reported.filter(|_| !is_exact) else {
            return self.sample();
        };
        // A report within the range of the recent samples may only be old, and corrects nothing.
        let correction = |of: fn(&Usage) -> i64| {
            let recent = || self.recent.iter().map(of);
            let reported = of(&reported);
            reported - reported.clamp(recent().min().unwrap_or(0), recent().max().unwrap_or(0))
        };
        self.sample()
            + Usage {
                keys: correction(|usage| usage.keys),
                bytes: correction(|usage| usage.bytes),
            }
    }

    /// Returns this node's own counts, scaled to the whole ring.
    fn sample(&self) -> Usage {
        total(&[self.report()]).unwrap_or_default()
    }

    fn report(&self) -> UsageReport {
        if !self.is_complete {
            return UsageReport::default();
        }
        UsageReport {
            share: self.share,
            keys: self.sum.keys.try_into().unwrap_or(0),
            bytes: self.sum.bytes.try_into().unwrap_or(0),
            requests: 0,
        }
    }
}

fn total(reports: &[UsageReport]) -> Option<Usage> {
    // The bound keeps later sums from overflowing, whatever a peer reports.
    let bounded = |number: u64| number.min(1 << 60) as i64;
    UsageReport::total(reports).map(|(keys, bytes)| Usage {
        keys: bounded(keys),
        bytes: bounded(bytes),
    })
}

/// Returns the part of the ring that a partition covers, in the unit of `UsageReport::share`.
fn share_of(partition: TokenRange) -> u64 {
    let tokens_a_share = u64::MAX / UsageReport::WHOLE_RING + 1;
    (partition.last.0 - partition.first.0) / tokens_a_share + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOWER: TokenRange = TokenRange {
        first: Token(0),
        last: Token(u64::MAX / 2),
    };
    const UPPER: TokenRange = TokenRange {
        first: Token(u64::MAX / 2 + 1),
        last: Token(u64::MAX),
    };

    fn keys(keys: i64) -> Usage {
        Usage { keys, bytes: 0 }
    }

    fn other(keys: u64) -> Vec<UsageReport> {
        vec![UsageReport {
            share: UsageReport::WHOLE_RING / 2,
            keys,
            ..UsageReport::default()
        }]
    }

    fn of_upper_half(count: i64) -> Tally {
        let mut tally = Tally::default();
        tally.insert(UPPER);
        tally.change(UPPER.first, keys(count));
        tally.set_complete(true);
        tally
    }

    #[test]
    fn growth_counts_before_it_is_reported() {
        let mut tally = of_upper_half(0);
        for round in 1..=10 {
            tally.change(UPPER.first, keys(100));
            tally.change(LOWER.last, keys(7));
            assert_eq!(tally.estimate(), keys(round * 200));
            tally.next_round(other((round as u64).saturating_sub(2) * 100));
            assert_eq!(tally.estimate(), keys(round * 200));
        }
    }

    #[test]
    fn reports_correct_a_sample_that_misleads() {
        for (own, others) in [(1_000, 0), (0, 1_000)] {
            let mut tally = of_upper_half(own);
            tally.next_round(other(others));
            assert_eq!(tally.estimate(), keys(1_000));
        }
    }

    #[test]
    fn only_reports_count_while_partitions_are_missing() {
        let mut tally = of_upper_half(300);
        tally.remove(UPPER);
        tally.insert(LOWER);
        tally.change(LOWER.first, keys(100));
        assert_eq!(tally.next_round(other(300)), UsageReport::default());
        assert_eq!(tally.estimate(), keys(600));
        tally.set_complete(true);
        assert_eq!(tally.next_round(other(300)).keys, 100);
    }

    #[test]
    fn a_node_that_owns_everything_needs_no_reports() {
        let mut tally = of_upper_half(300);
        tally.insert(LOWER);
        tally.next_round(other(9));
        assert_eq!(tally.estimate(), keys(300));
    }
}
