//! Counts requests and measures their duration.

use std::fmt;
use std::time::Duration;

use dynamokv_api::{Method, Outcome};
use dynamokv_proto::pb::ErrorKind;
use prometheus_client::metrics::counter::Counter;

use super::{Buckets, Metric, Page};

/// Counters and latencies of requests by operation. Recording a request costs a few atomic
/// additions.
#[derive(Debug)]
pub struct Requests<const N: usize> {
    rows: [Row; N],
}

/// The counters of one operation.
#[derive(Debug)]
struct Row {
    name: &'static str,
    outcomes: [Counter; OUTCOMES.len()],
    micros: Buckets,
}

impl<const N: usize> Requests<N> {
    /// Creates counters for operations with these names.
    pub fn new(operations: [&'static str; N]) -> Self {
        let row = |name| Row {
            name,
            outcomes: Default::default(),
            micros: Buckets::of_durations(),
        };
        Self {
            rows: operations.map(row),
        }
    }

    /// Records a request of the operation with this index; `failed` is `None` if it succeeded.
    pub fn note(&self, operation: usize, failed: Option<ErrorKind>, took: Duration) {
        let Some(row) = self.rows.get(operation) else {
            return;
        };
        row.micros.observe_duration(took);
        if let Some(counter) = row.outcomes.get(outcome_index(failed)) {
            counter.inc();
        }
    }

    /// Writes the counts by `operation` and `outcome`, and the latencies by `operation`.
    ///
    /// # Errors
    /// Fails if the format cannot express it.
    pub fn write(&self, page: &mut Page<'_>, counts: &Metric, seconds: &Metric) -> fmt::Result {
        let cells = self.rows.iter().flat_map(|row| {
            let cells = OUTCOMES.iter().zip(&row.outcomes);
            cells.map(|(outcome, count)| {
                let labels = [("operation", row.name), ("outcome", *outcome)];
                (labels, count.get())
            })
        });
        page.counters(counts, cells)?;
        let rows = self.rows.iter();
        page.labelled_buckets(
            seconds,
            rows.map(|row| ([("operation", row.name)], &row.micros)),
        )
    }
}

/// [`Requests`] with a row for each [`Method`], as nodes and gateways count them.
#[derive(Debug)]
pub struct MethodRequests(Requests<{ Method::ALL.len() }>);

impl Default for MethodRequests {
    fn default() -> Self {
        Self(Requests::new(std::array::from_fn(|at| {
            Method::ALL[at].name()
        })))
    }
}

impl MethodRequests {
    /// Records a request.
    pub fn note(&self, method: Method, outcome: &Outcome, took: Duration) {
        let failed = outcome.as_ref().err().map(|failure| failure.kind.into());
        self.0.note(method as usize, failed, took);
    }

    /// As [`Requests::write`].
    ///
    /// # Errors
    /// Fails if the format cannot express it.
    pub fn write(&self, page: &mut Page<'_>, counts: &Metric, seconds: &Metric) -> fmt::Result {
        self.0.write(page, counts, seconds)
    }
}

/// The index in [`OUTCOMES`].
fn outcome_index(failed: Option<ErrorKind>) -> usize {
    match failed {
        None => 0,
        Some(ErrorKind::Invalid) => 1,
        Some(ErrorKind::Precondition) => 2,
        Some(ErrorKind::NotApplied) => 3,
        Some(ErrorKind::Unknown | ErrorKind::Unspecified) => 4,
        Some(ErrorKind::Overloaded) => 5,
        Some(ErrorKind::Damaged) => 6,
        Some(ErrorKind::Internal) => 7,
        Some(ErrorKind::Denied) => 8,
    }
}

const OUTCOMES: [&str; 9] = [
    "ok",
    "invalid",
    "precondition",
    "not_applied",
    "unknown",
    "overloaded",
    "damaged",
    "internal",
    "denied",
];

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::MetricType;

    use super::*;
    use crate::metrics::text;

    #[test]
    fn a_request_counts_once_by_operation_and_outcome() {
        let metric = |name, kind| Metric {
            name,
            kind,
            help: "help",
        };
        let requests = Requests::new(["get", "put"]);
        let kinds = (1..=8).map(|kind| ErrorKind::try_from(kind).unwrap());
        for kind in kinds.clone() {
            requests.note(1, Some(kind), Duration::from_millis(3));
        }
        requests.note(0, None, Duration::from_millis(3));
        requests.note(0, None, Duration::from_millis(3));
        let page = text(move |page| {
            let counts = metric("requests", MetricType::Counter);
            requests.write(page, &counts, &metric("seconds", MetricType::Histogram))
        });
        let page = page.unwrap();
        let has = |line: &str| assert!(page.lines().any(|at| at == line), "{line} in {page}");
        has("requests_total{operation=\"get\",outcome=\"ok\"} 2");
        has("requests_total{operation=\"put\",outcome=\"ok\"} 0");
        for kind in kinds {
            // The names of the protocol, in lower case.
            let name = kind.as_str_name().strip_prefix("ERROR_KIND_").unwrap();
            let outcome = name.to_lowercase();
            has(&format!(
                "requests_total{{operation=\"put\",outcome=\"{outcome}\"}} 1"
            ));
        }
        has("seconds_count{operation=\"put\"} 8");
    }
}
