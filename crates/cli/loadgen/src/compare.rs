//! Compares the throughput and latency of two benchmark results, for each run and each *action* (a
//! kind of operation, such as a read or an update).

use serde::Serialize;

use crate::mix::Action;
use crate::results::{Results, RunResult};

/// The change of one action of a run.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Difference {
    /// The run.
    pub run: String,
    /// The action.
    pub action: Action,
    /// Throughput.
    pub throughput: Ratio,
    /// Median latency in microseconds.
    pub p50_us: Ratio,
    /// 99th percentile of the latency.
    pub p99_us: Ratio,
    /// 99.9th percentile of the latency.
    pub p99_9_us: Ratio,
}

/// A value before and after.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Ratio {
    /// The baseline.
    pub before: f64,
    /// The new value.
    pub after: f64,
    /// `after / before`; `None` if `before` is 0.
    pub ratio: Option<f64>,
}

impl Ratio {
    fn new(before: f64, after: f64) -> Self {
        Self {
            before,
            after,
            ratio: (before > 0.0).then(|| after / before),
        }
    }
}

/// Compares runs of the same name and actions of the same kind, in the order of `after`.
pub fn compare(before: &Results, after: &Results) -> Vec<Difference> {
    let pairs = after
        .runs
        .iter()
        .filter_map(|run| Some((before.run(&run.name)?, run)));
    pairs
        .flat_map(|(before, after)| of_run(before, after))
        .collect()
}

fn of_run(before: &RunResult, after: &RunResult) -> Vec<Difference> {
    let pairs = after
        .actions
        .iter()
        .filter_map(|action| Some((before.of(action.action)?, action)));
    let difference = pairs.map(|(old, new)| {
        let us = |old: u64, new: u64| Ratio::new(old as f64, new as f64);
        let was = &old.latency;
        let is = &new.latency;
        Difference {
            run: after.name.clone(),
            action: new.action,
            throughput: Ratio::new(old.throughput, new.throughput),
            p50_us: us(was.p50_us, is.p50_us),
            p99_us: us(was.p99_us, is.p99_us),
            p99_9_us: us(was.p99_9_us, is.p99_9_us),
        }
    });
    difference.collect()
}
