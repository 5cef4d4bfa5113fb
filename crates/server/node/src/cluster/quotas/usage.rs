//! What each node gossips about keyspaces with quotas, and what follows for the whole cluster.

use std::collections::BTreeMap;

/// Gossip key of a node's [`UsageReport`]s.
pub const KEY_USAGE: &str = "keyspace-usage";

/// One node's part in the usage of a keyspace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsageReport {
    /// The part of the ring that the node owns and has counted; [`Self::WHOLE_RING`] is all of it.
    pub share: u64,
    /// Keys in that part.
    pub keys: u64,
    /// Bytes in that part.
    pub bytes: u64,
    /// Requests a second that clients send to the node, the refused ones too.
    pub requests: u64,
}

impl UsageReport {
    /// The share of a node that has counted every partition.
    pub const WHOLE_RING: u64 = 1 << 32;

    /// Returns the value of [`KEY_USAGE`] for the reports of a node, by keyspace.
    pub fn format_all(reports: &BTreeMap<String, Self>) -> String {
        let lines = reports.iter().map(|(keyspace, report)| {
            let Self {
                share,
                keys,
                bytes,
                requests,
            } = report;
            format!("{keyspace} {share} {keys} {bytes} {requests}")
        });
        lines.collect::<Vec<_>>().join("\n")
    }

    /// Returns the report on a keyspace in a value of [`KEY_USAGE`].
    pub fn find(text: &str, keyspace: &str) -> Option<Self> {
        Self::parse_all(text).find_map(|(name, report)| (name == keyspace).then_some(report))
    }

    /// Returns all reports in a value of [`KEY_USAGE`], each with its keyspace.
    pub fn parse_all(text: &str) -> impl Iterator<Item = (&str, Self)> {
        text.lines().filter_map(|line| {
            let (keyspace, numbers) = line.split_once(' ')?;
            let mut numbers = numbers.split(' ').map(|number| number.parse().ok());
            let report = Self {
                share: numbers.next()??,
                keys: numbers.next()??,
                bytes: numbers.next()??,
                requests: numbers.next()??,
            };
            Some((keyspace, report))
        })
    }

    /// Returns the keys and bytes of one copy of the keyspace; `None` if nothing was counted. They
    /// are exact if all members report, and otherwise extrapolated from the shares that do.
    pub fn total(reports: &[Self]) -> Option<(u64, u64)> {
        let sum = |of: fn(&Self) -> u64| -> u128 { reports.iter().map(of).map(u128::from).sum() };
        // With N replicas the shares add up to N rings, so the division yields one copy.
        let share = sum(|report| report.share);
        let scaled = |sum: u128| {
            let scaled = (sum * u128::from(Self::WHOLE_RING) + share / 2).checked_div(share)?;
            Some(u64::try_from(scaled).unwrap_or(u64::MAX))
        };
        scaled(sum(|report| report.keys)).zip(scaled(sum(|report| report.bytes)))
    }

    /// Returns the requests a second that a node may accept of `limit`, given the reports of the
    /// others. The division is max-min fair: nodes that ask for less than an equal part get what they
    /// ask for, and the others share the rest.
    pub fn allowance(limit: u64, others: &[Self]) -> f64 {
        let mut demands: Vec<u64> = others.iter().map(|report| report.requests).collect();
        demands.sort_unstable();
        let mut left = limit as f64;
        let mut nodes = demands.len() as f64 + 1.0;
        for demand in demands {
            left -= (demand as f64).min(left / nodes);
            nodes -= 1.0;
        }
        left
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn counted(share: u64, keys: u64) -> UsageReport {
        UsageReport {
            share,
            keys,
            bytes: keys * 10,
            requests: 7,
        }
    }

    #[test]
    fn a_report_is_found_by_its_whole_name() {
        let reports = [("a", counted(1, 2)), ("ab", counted(3, 4))];
        let text = UsageReport::format_all(&reports.map(|(name, of)| (name.into(), of)).into());
        for (name, report) in reports {
            assert_eq!(UsageReport::find(&text, name), Some(report));
        }
        assert_eq!(UsageReport::find(&text, "b"), None);
        assert_eq!(UsageReport::find("a 1 2 x 4", "a"), None);
        assert!(UsageReport::find("a 1 2 3 4 of a later release", "a").is_some());
    }

    #[test]
    fn copies_count_once_and_missing_shares_are_extrapolated() {
        let half = UsageReport::WHOLE_RING / 2;
        let two_copies = [40, 60, 40, 60].map(|keys| counted(half, keys));
        assert_eq!(UsageReport::total(&two_copies), Some((100, 1_000)));
        assert_eq!(UsageReport::total(&two_copies[..1]), Some((80, 800)));
        assert_eq!(UsageReport::total(&[counted(0, 0)]), None);
    }

    proptest! {
        #[test]
        fn together_the_nodes_accept_the_limit_or_all_that_is_asked(
            limit in 1_u64..10_000,
            demands in prop::collection::vec(0_u64..5_000, 1..12),
        ) {
            let accepted = (0..demands.len()).map(|me| {
                let report = |requests| UsageReport { requests, ..UsageReport::default() };
                let mut others: Vec<_> = demands.iter().copied().map(report).collect();
                let own = others.remove(me).requests;
                UsageReport::allowance(limit, &others).min(own as f64)
            });
            let expected = limit.min(demands.iter().sum());
            prop_assert!((accepted.sum::<f64>() - expected as f64).abs() < 1e-6);
        }
    }
}
