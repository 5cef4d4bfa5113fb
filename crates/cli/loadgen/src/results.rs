//! The results of benchmark runs: plain data, stored as JSON and comparable.
//!
//! An *action* is one operation of the workload, such as a read or an update. The *timeline*
//! divides a run into equal intervals, called *windows*.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cpu::CpuUse;
use crate::mix::Action;
use crate::plan::Plan;
use crate::record::{Latencies, Measurements};
use crate::target::FailureKind;

/// The results of several runs, and a description of the setup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Results {
    /// The version of the format: [`FORMAT`](Self::FORMAT).
    pub format: u32,
    /// A description of the setup, for people.
    pub about: BTreeMap<String, String>,
    /// The runs in their order.
    pub runs: Vec<RunResult>,
}

/// The results of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunResult {
    /// Unique among the runs; comparisons match runs by it.
    pub name: String,
    /// The plan.
    pub plan: Plan,
    /// Measured seconds: until the last action ended that was planned within the duration.
    pub elapsed_s: f64,
    /// Successful actions.
    pub operations: u64,
    /// Successful actions per second.
    pub throughput: f64,
    /// Failed actions.
    pub failed: u64,
    /// The kinds of failures.
    pub failures: Vec<FailureCount>,
    /// Actions of an open loop that could not start until long after the end. More than 0 means
    /// that the rate exceeds the capacity.
    pub unsent: u64,
    /// Accesses to missing records.
    pub missing: u64,
    /// Writes and deletes that had to read first, because the context of their key was unknown.
    pub read_first: u64,
    /// The greatest number of concurrent values of a key.
    pub values_max: usize,
    /// Delay of the starts of actions. In an open loop, latencies include it.
    pub lag: Distribution,
    /// Latencies of successful actions, by action.
    pub actions: Vec<ActionResult>,
    /// Length of a window of the timeline, in seconds.
    pub window_s: f64,
    /// Successful actions by the window in which they ended. The last window may be shorter.
    pub timeline: Vec<Window>,
    /// CPU time, if it was measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<CpuUse>,
}

/// Failures of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureCount {
    /// The kind.
    pub kind: FailureKind,
    /// Their number.
    pub count: u64,
    /// The error message of one of them.
    pub example: String,
}

/// The latencies of one action.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ActionResult {
    /// The action.
    pub action: Action,
    /// Successful actions per second.
    pub throughput: f64,
    /// Their latency.
    pub latency: Distribution,
}

/// A distribution of microseconds with three significant digits.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Distribution {
    /// Number of samples.
    pub count: u64,
    /// Mean.
    pub mean_us: f64,
    /// Least value.
    pub min_us: u64,
    /// Median.
    pub p50_us: u64,
    /// 90th percentile.
    pub p90_us: u64,
    /// 99th percentile.
    pub p99_us: u64,
    /// 99.9th percentile.
    pub p99_9_us: u64,
    /// 99.99th percentile.
    pub p99_99_us: u64,
    /// Greatest value.
    pub max_us: u64,
    /// Pairs of a quantile (0 to 1) and its value, denser towards 1.
    pub curve: Vec<(f64, u64)>,
}

/// The actions that ended within a time window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Window {
    /// Start of the window in seconds after the warm-up.
    pub at_s: f64,
    /// Successful actions.
    pub operations: u64,
    /// Median of their latencies.
    pub p50_us: u64,
    /// 99th percentile of their latencies.
    pub p99_us: u64,
}

impl Results {
    /// The version of the JSON format.
    pub const FORMAT: u32 = 1;

    /// Creates results without runs.
    pub fn new(about: BTreeMap<String, String>) -> Self {
        Self {
            format: Self::FORMAT,
            about,
            runs: Vec::new(),
        }
    }

    /// Returns the run with this name.
    pub fn run(&self, name: &str) -> Option<&RunResult> {
        self.runs.iter().find(|run| run.name == name)
    }
}

impl RunResult {
    pub(crate) fn new(
        name: String,
        plan: Plan,
        record: &Measurements,
        window: Duration,
        unsent: u64,
    ) -> Self {
        // A sequential run ends early at its last record.
        let elapsed = match plan.pattern {
            crate::Pattern::Sequential if !record.last.is_zero() => record.last,
            _ => record.last.max(plan.duration),
        };
        let elapsed_s = elapsed.as_secs_f64();
        let rate = |count: u64| count as f64 / elapsed_s;
        let actions: Vec<ActionResult> = record
            .latencies
            .iter()
            .map(|(action, latencies)| ActionResult {
                action: *action,
                throughput: rate(latencies.0.len()),
                latency: Distribution::of(latencies),
            })
            .collect();
        let operations = actions.iter().map(|action| action.latency.count).sum();
        let failures = record
            .failures
            .iter()
            .map(|(kind, (count, example))| FailureCount {
                kind: *kind,
                count: *count,
                example: example.clone(),
            });
        let timeline = record.timeline.iter().map(|(at, latencies)| Window {
            at_s: *at as f64 * window.as_secs_f64(),
            operations: latencies.0.len(),
            p50_us: latencies.0.value_at_quantile(0.5),
            p99_us: latencies.0.value_at_quantile(0.99),
        });
        Self {
            name,
            plan,
            elapsed_s,
            operations,
            throughput: rate(operations),
            failed: record.failures.values().map(|(count, _)| count).sum(),
            failures: failures.collect(),
            unsent,
            missing: record.missing,
            read_first: record.read_first,
            values_max: record.values_max,
            lag: Distribution::of(&record.lag),
            actions,
            window_s: window.as_secs_f64(),
            timeline: timeline.collect(),
            cpu: None,
        }
    }

    /// Returns the results of an action; `None` if it did not occur.
    pub fn of(&self, action: Action) -> Option<&ActionResult> {
        self.actions.iter().find(|result| result.action == action)
    }
}

impl Distribution {
    /// Returns the quantiles that a table shows, from the median to the greatest value.
    #[doc(hidden)]
    pub fn quantiles_us(&self) -> [u64; 6] {
        [
            self.p50_us,
            self.p90_us,
            self.p99_us,
            self.p99_9_us,
            self.p99_99_us,
            self.max_us,
        ]
    }

    fn of(latencies: &Latencies) -> Self {
        let histogram = &latencies.0;
        if histogram.is_empty() {
            return Self::default();
        }
        let at = |quantile| histogram.value_at_quantile(quantile);
        let curve = histogram.iter_quantiles(CURVE_TICKS);
        Self {
            count: histogram.len(),
            mean_us: histogram.mean(),
            min_us: histogram.min(),
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            p99_9_us: at(0.999),
            p99_99_us: at(0.9999),
            max_us: histogram.max(),
            curve: curve
                .map(|step| (step.quantile_iterated_to(), step.value_iterated_to()))
                .collect(),
        }
    }
}

/// Points of a curve for each halving of the distance to 1.
const CURVE_TICKS: u32 = 5;
