//! Limits the requests a second of a keyspace on this node, by a token bucket.
//!
//! The limit is that of the whole cluster. In each *round* of reports, a node computes its part,
//! the *allowance*, from the demand of the others. Requests that cannot be split may take more
//! tokens than there are, and leave a *debt*. A *validation* is an internal read by which the Redis
//! front end checks that a key has not changed since an earlier read.

use std::num::NonZeroU64;

use tokio::time::Instant;

use crate::cluster::quotas::usage::UsageReport;

/// A debt is paid within so many seconds, so that no transaction stops its keyspace for long.
const DEBT_SECONDS_MAX: f64 = 10.0;
/// So many validations are free for each token. A read needs a second one behind a changed key.
const VALIDATIONS_PER_TOKEN: f64 = 2.0;

/// The requests, or commands of Redis, that are accepted or refused together.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Charge {
    /// They cannot be split, so one token admits them, and the rest is a debt.
    Whole(usize),
    /// Each needs a token. After a refusal they come again one by one.
    Divisible(usize),
    /// As `Whole`, for the retry of a write whose outcome is unknown. It passes despite a debt,
    /// since its own first attempt may have made that.
    Retry(usize),
    /// The validation of a read that was charged. It takes from a bucket of its own, and is a
    /// request like any other when that is empty.
    Validation,
}

#[derive(Debug)]
pub(super) struct Rate {
    limit: NonZeroU64,
    /// Tokens a second. The bucket holds those of one second, and one at least.
    allowance: f64,
    tokens: f64,
    validation_tokens: f64,
    filled_at: Instant,
    /// Requests since the last round, the refused ones too.
    asked: u64,
    asked_since: Instant,
}

impl Rate {
    /// `limit` is that of the whole cluster.
    pub(super) fn new(limit: NonZeroU64, now: Instant) -> Self {
        Self {
            limit,
            allowance: limit.get() as f64,
            tokens: limit.get() as f64,
            validation_tokens: limit.get() as f64,
            filled_at: now,
            asked: 0,
            asked_since: now,
        }
    }

    pub(super) fn limit(&self) -> NonZeroU64 {
        self.limit
    }

    /// Returns whether requests are accepted.
    pub(super) fn take(&mut self, charge: Charge, now: Instant) -> bool {
        let elapsed = now.saturating_duration_since(self.filled_at);
        let added = elapsed.as_secs_f64() * self.allowance;
        for tokens in [&mut self.tokens, &mut self.validation_tokens] {
            *tokens = (*tokens + added).min(self.allowance.max(1.0));
        }
        self.filled_at = self.filled_at.max(now);

        let floor = -self.allowance * DEBT_SECONDS_MAX;
        let (count, needed) = match charge {
            Charge::Validation if self.validation_tokens > 0.0 => {
                self.validation_tokens -= 1.0 / VALIDATIONS_PER_TOKEN;
                return true;
            }
            Charge::Validation => (1, 1.0),
            // A retry passes despite a debt, unless that has reached its limit.
            Charge::Retry(count) if self.tokens < 0.0 => (count, floor + 1.0),
            Charge::Whole(count) | Charge::Retry(count) => (count, 1.0),
            Charge::Divisible(count) => (count, count as f64),
        };
        if self.tokens < needed {
            self.asked += 1;
            return false;
        }

        self.asked += count as u64;
        self.tokens = (self.tokens - count as f64).max(floor);
        true
    }

    /// Computes this node's share of the limit anew, and returns its requests a second since the
    /// last round, capped at the limit. A higher number would tell the others nothing, and change
    /// the report in every round.
    pub(super) fn next_round(&mut self, others: &[UsageReport], now: Instant) -> u64 {
        self.allowance = UsageReport::allowance(self.limit.get(), others);
        let elapsed = now.saturating_duration_since(self.asked_since);
        self.asked_since = now;
        let demand = std::mem::take(&mut self.asked) as f64 / elapsed.as_secs_f64();
        (demand.round() as u64).min(self.limit.get())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Returns the requests that nodes with these steady loads accept in seconds 10 to 20. Reports
    /// take two rounds to arrive.
    fn accepted(limit: u64, loads: &[u64]) -> u64 {
        let start = Instant::now();
        let limit = NonZeroU64::new(limit).unwrap();
        let mut rates: Vec<Rate> = loads.iter().map(|_| Rate::new(limit, start)).collect();
        let mut rounds = vec![vec![UsageReport::default(); loads.len()]; 2];
        let mut accepted = 0;
        for second in 0..20 {
            let began = start + Duration::from_secs(second);
            let mut reports = Vec::new();
            for (me, (rate, load)) in rates.iter_mut().zip(loads).enumerate() {
                for nth in 0..*load {
                    let is_accepted = rate.take(
                        Charge::Whole(1),
                        began + Duration::from_micros(nth * 1_000_000 / load),
                    );
                    accepted += u64::from(is_accepted && second >= 10);
                }
                let mut others = rounds[second as usize].clone();
                others.remove(me);
                reports.push(UsageReport {
                    requests: rate.next_round(&others, began + Duration::from_secs(1)),
                    ..UsageReport::default()
                });
            }
            rounds.push(reports);
        }
        accepted
    }

    #[test]
    fn validations_leave_the_quota_to_commands_and_are_limited_too() {
        let now = Instant::now();
        let mut rate = Rate::new(NonZeroU64::new(10).unwrap(), now);
        let mut accepted = |charge, count| (0..count).filter(|_| rate.take(charge, now)).count();

        assert_eq!(accepted(Charge::Validation, 10), 10);
        assert_eq!(accepted(Charge::Whole(1), 100), 10);
        assert_eq!(accepted(Charge::Validation, 100), 10);
    }

    #[test]
    fn the_cluster_keeps_the_limit_however_the_load_is_spread() {
        for loads in [
            &[5_000, 0, 0][..],
            &[2_000, 2_000, 2_000],
            &[3_000, 100, 10, 0, 700],
            &[20; 100],
        ] {
            let accepted = accepted(1_000, loads);
            assert!(
                (9_900..=10_100).contains(&accepted),
                "{accepted}: {loads:?}"
            );
        }
    }

    #[test]
    fn a_transaction_above_the_limit_is_accepted_and_paid_for_afterwards() {
        let start = Instant::now();
        let mut rate = Rate::new(NonZeroU64::new(10).unwrap(), start);
        for (at_ms, charge, is_accepted) in [
            (0, Charge::Divisible(11), false),
            (0, Charge::Divisible(9), true),
            (0, Charge::Whole(30), true),
            (0, Charge::Retry(1), true),
            (3_000, Charge::Whole(1), false),
            (3_200, Charge::Whole(1_000_000), true),
            (13_200, Charge::Whole(1), false),
            (13_400, Charge::Whole(1), true),
        ] {
            let now = start + Duration::from_millis(at_ms);
            assert_eq!(rate.take(charge, now), is_accepted, "{charge:?} at {at_ms}");
        }
    }

    #[test]
    fn a_load_below_the_limit_is_never_refused() {
        assert_eq!(accepted(1_000, &[900, 50, 0]), 9_500);
    }

    #[test]
    fn a_limit_below_the_number_of_nodes_is_kept() {
        assert!((18..=22).contains(&accepted(2, &[100; 5])));
    }
}
