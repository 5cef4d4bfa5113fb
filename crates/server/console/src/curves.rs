//! Keeps the load of the whole cluster in the last hour, for the charts of the console. Each node
//! reports samples of its own load, and those of the same time are added up.

use std::collections::BTreeMap;

use dynamokv_rpc::pb::{Sample, Traffic};

use crate::traffic::{self, Rates};

const KEPT_MS: u64 = 3_600_000;

/// The sums of the nodes' traffic and hints, by the time of the samples. Those of a node that has
/// died stay.
#[derive(Debug, Default)]
pub(crate) struct Curves(BTreeMap<u64, (Traffic, u64)>);

/// Time, reads, writes, errors, median, 99th percentile and hints.
pub(crate) type Point = (u64, f64, f64, f64, Option<f64>, Option<f64>, u64);

impl Curves {
    pub(crate) fn add(&mut self, samples: Vec<Sample>, now_ms: u64) {
        for sample in samples {
            let (sum, hints) = self.0.entry(sample.time_ms).or_default();
            traffic::add(sum, &sample.traffic.unwrap_or_default());
            *hints += sample.hints;
        }
        self.0 = self.0.split_off(&now_ms.saturating_sub(KEPT_MS));
    }

    /// Returns the points up to `time_ms`. Later ones still lack the samples of some nodes.
    pub(crate) fn until(&self, time_ms: u64) -> Vec<Point> {
        let point = |(time_ms, (sum, hints)): (&u64, &(Traffic, u64))| {
            let of = Rates::of(sum);
            (
                *time_ms, of.reads, of.writes, of.errors, of.p50_ms, of.p99_ms, *hints,
            )
        };
        self.0.range(..=time_ms).map(point).collect()
    }
}
