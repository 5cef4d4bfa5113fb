//! A histogram for metrics that requests update without a lock.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

/// Counts whole numbers by their size. Each costs two atomic additions, so threads never wait for
/// each other. A scrape may see one of the two without the other.
#[derive(Debug)]
pub struct Buckets {
    /// The greatest number of each bucket, and its count.
    counts: Box<[(u64, AtomicU64)]>,
    sum: AtomicU64,
    /// How many of the counted numbers make one unit of the metric.
    per_unit: f64,
}

impl Buckets {
    /// Creates buckets with these ascending upper bounds, and one for all greater numbers. The page
    /// shows bounds and sum divided by `per_unit`: 1e6 for microseconds as seconds.
    pub fn new(bounds: impl IntoIterator<Item = u64>, per_unit: f64) -> Self {
        let bounds = bounds.into_iter().chain([u64::MAX]);
        Self {
            counts: bounds.map(|bound| (bound, AtomicU64::new(0))).collect(),
            sum: AtomicU64::new(0),
            per_unit,
        }
    }

    /// Creates 19 buckets for durations, from 100 µs to 26 s; each is twice as wide as the last.
    pub fn of_durations() -> Self {
        Self::new((0..19).map(|nth| 100 << nth), 1e6)
    }

    /// Counts a duration in buckets [for those](Self::of_durations).
    pub fn observe_duration(&self, took: Duration) {
        self.observe(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
    }

    /// Returns the count of each bucket.
    pub fn counts(&self) -> impl Iterator<Item = u64> {
        self.counts.iter().map(|(_, count)| count.load(Relaxed))
    }

    /// Counts a number.
    pub fn observe(&self, number: u64) {
        if let Some((_, count)) = self.counts.iter().find(|(bound, _)| number <= *bound) {
            count.fetch_add(1, Relaxed);
        }
        self.sum.fetch_add(number, Relaxed);
    }
}

/// Keeps the encoder out of the interface of [`Buckets`].
pub(crate) struct Shown<'a>(pub(crate) &'a Buckets);

impl EncodeMetric for Shown<'_> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let in_units = |number: u64| number as f64 / self.0.per_unit;
        let bucket = |(bound, count): &(u64, AtomicU64)| match *bound {
            // The encoder writes this as `+Inf`.
            u64::MAX => (f64::INFINITY, count.load(Relaxed)),
            bound => (in_units(bound), count.load(Relaxed)),
        };
        let buckets: Vec<_> = self.0.counts.iter().map(bucket).collect();
        let count = buckets.iter().map(|(_, count)| count).sum();
        let sum = in_units(self.0.sum.load(Relaxed));
        encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::histogram::Histogram;

    use super::*;
    use crate::metrics::{Metric, text};

    #[test]
    fn the_page_is_that_of_a_histogram_with_a_lock() {
        const METRIC: Metric = Metric {
            name: "halves",
            kind: MetricType::Histogram,
            help: "Halves",
        };
        let buckets = Buckets::new([0, 3, 8], 2.0);
        let locked = Histogram::new([0.0, 1.5, 4.0]);
        for number in [0, 1, 3, 4, 8, 9, 9, 500] {
            buckets.observe(number);
            locked.observe(number as f64 / 2.0);
        }
        let page = text(move |page| page.buckets(&METRIC, &buckets));
        assert_eq!(page, text(move |page| page.histogram(&METRIC, &locked)));
    }
}
