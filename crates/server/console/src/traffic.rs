//! Sums the request rates and latency histograms of nodes.

use dynamokv_rpc::pb::Traffic;
use serde::Serialize;

/// Requests of clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Rates {
    /// Reads a second.
    pub reads: f64,
    /// Writes and deletes a second.
    pub writes: f64,
    /// Failed requests a second.
    pub errors: f64,
    /// Median of their duration in milliseconds, within a factor of two; `None` without requests.
    pub p50_ms: Option<f64>,
    /// Its 99th percentile.
    pub p99_ms: Option<f64>,
}

impl Rates {
    pub(crate) fn of(traffic: &Traffic) -> Self {
        // More digits would make the curves three times as large.
        let round = |number: f64| (number * 100.0).round() / 100.0;
        Self {
            reads: round(traffic.reads),
            writes: round(traffic.writes),
            errors: round(traffic.errors),
            p50_ms: quantile_ms(&traffic.durations, 0.5).map(round),
            p99_ms: quantile_ms(&traffic.durations, 0.99).map(round),
        }
    }
}

pub(crate) fn add(sum: &mut Traffic, other: &Traffic) {
    sum.reads += other.reads;
    sum.writes += other.writes;
    sum.errors += other.errors;
    let length = sum.durations.len().max(other.durations.len());
    sum.durations.resize(length, 0.0);
    for (sum, other) in sum.durations.iter_mut().zip(&other.durations) {
        *sum += other;
    }
}

/// Returns a quantile of a histogram of durations. Takes the durations in a bucket to be spread
/// evenly, as Prometheus does.
fn quantile_ms(buckets: &[f64], share: f64) -> Option<f64> {
    let mut left = buckets.iter().sum::<f64>() * share;
    // The first bucket ends at 0.1 ms, and each further bound is twice the last.
    let mut from = 0.0;
    let mut to = 0.1;
    for &count in buckets {
        if count > 0.0 && left <= count {
            return Some(from + (to - from) * left / count);
        }
        left -= count;
        from = to;
        to *= 2.0;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_those_of_all_requests() {
        let mut sum = Traffic::default();
        let traffic = |durations: &[f64]| Traffic {
            reads: durations.iter().sum(),
            durations: durations.to_vec(),
            ..Traffic::default()
        };
        assert_eq!(Rates::of(&sum).p50_ms, None);
        add(&mut sum, &traffic(&[0.0, 98.0]));
        add(&mut sum, &traffic(&[0.0, 0.0, 0.0, 0.0, 2.0]));
        let rates = Rates::of(&sum);
        assert_eq!(
            (rates.reads, rates.p50_ms, rates.p99_ms),
            (100.0, Some(0.15), Some(1.2))
        );
    }
}
