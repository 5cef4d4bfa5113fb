//! Counts the requests of clients for the Prometheus metrics: by method and keyspace, by the reason
//! of a missed quorum, and by key, to find the hottest ones.

use std::fmt;
use std::time::Duration;

use dynamokv_api::{AnswerKind, Failure, Method, Operation, Outcome, Reason, Request, Response};
use dynamokv_serve::metrics::{Buckets, MethodRequests, Page};
use prometheus_client::metrics::counter::Counter;

use super::catalogue as metric;
use super::hottest::Hottest;
use super::traffic::{Label, Traffic};

/// The counters of one node. Each request costs a few atomic additions.
#[derive(Debug)]
pub(crate) struct Requests {
    all: MethodRequests,
    failures: [[Counter; REASONS.len()]; Method::ALL.len()],
    missing: [Counter; MISSING.len()],
    siblings: Buckets,
    pub(crate) traffic: Traffic,
    pub(crate) hottest: Hottest,
}

impl Default for Requests {
    fn default() -> Self {
        Self {
            all: MethodRequests::default(),
            failures: Default::default(),
            missing: Default::default(),
            siblings: Buckets::new(SIBLINGS, 1.0),
            traffic: Traffic::default(),
            hottest: Hottest::default(),
        }
    }
}

impl Requests {
    /// Counts the key of a request, and returns the label of its keyspace, which `note` needs. The
    /// names in an unauthorized request are not recorded.
    pub(crate) fn arrived(&self, request: &Request, is_authorized: bool) -> Label {
        let keyspace = request.keyspace();
        let key = &request.key;
        let is_key = !key.is_empty() && !matches!(request.operation, Operation::ListKeys(_));
        // A validation only asks whether a key has changed since a read that was counted already.
        if is_authorized
            && is_key
            && key.len() + keyspace.len() <= HOT_BYTES_MAX
            && !dynamokv_redis::keyspace_query::is_validation(request)
        {
            self.hottest.note(keyspace, key);
        }
        self.traffic.label(keyspace, is_authorized)
    }

    /// Counts a request.
    pub(crate) fn note(&self, label: Label, method: Method, outcome: &Outcome, took: Duration) {
        self.all.note(method, outcome, took);
        self.traffic.note(label, method, outcome, took);
        match outcome {
            Ok(Response::Values(read)) if method == Method::Get => {
                self.siblings.observe(read.siblings.into());
            }
            Ok(_) => {}
            Err(failure) => self.note_missed_quorum(method, failure),
        }
    }

    fn note_missed_quorum(&self, method: Method, failure: &Failure) {
        let Some(reason) = quorum_failure(failure.reason) else {
            return;
        };
        if let Some(failures) = self.failures.get(method as usize) {
            count(&REASONS, failures, reason);
        }
        for answer in &failure.answers {
            if let Some(why) = missing(&answer.kind) {
                count(&MISSING, &self.missing, why);
            }
        }
    }

    /// Writes all counters to the page.
    pub(crate) fn write(&self, page: &mut Page<'_>) -> fmt::Result {
        self.all
            .write(page, &metric::REQUESTS, &metric::REQUEST_SECONDS)?;
        self.traffic.write(page)?;
        let failures = self.failures().map(|(operation, reason, count)| {
            ([("operation", operation), ("reason", reason)], count)
        });
        page.counters(&metric::QUORUM_FAILURES, failures)?;
        let missing = self.missing().map(|(why, count)| ([("why", why)], count));
        page.counters(&metric::QUORUM_MISSING, missing)?;
        page.buckets(&metric::READ_SIBLINGS, &self.siblings)
    }

    /// Returns operation, reason and number of the failures.
    fn failures(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> {
        let rows = Method::ALL
            .iter()
            .map(|method| method.name())
            .zip(&self.failures);
        rows.flat_map(|(operation, failures)| {
            let cells = REASONS.into_iter().zip(failures);
            cells.map(move |(reason, count)| (operation, reason, count.get()))
        })
    }

    /// Returns why replicas did not count towards a quorum, and how often.
    fn missing(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.missing.iter().map(Counter::get);
        MISSING.into_iter().zip(counts)
    }
}

/// Increments the counter that has the same position in `counts` as `name` has in `names`.
fn count(names: &[&str], counts: &[Counter], name: &str) {
    let at = names.iter().position(|known| *known == name);
    if let Some(counter) = at.and_then(|at| counts.get(at)) {
        counter.inc();
    }
}

/// Returns why a quorum was missed, if that is the reason.
fn quorum_failure(reason: Reason) -> Option<&'static str> {
    match reason {
        Reason::Unavailable => Some("unavailable"),
        Reason::Unacknowledged => Some("unknown"),
        Reason::Unreadable => Some("unreadable"),
        Reason::NotMember => Some("not_member"),
        Reason::Refused => Some("refused"),
        _ => None,
    }
}

/// Returns why the answer of a replica did not count towards the quorum; `None` for any other
/// answer.
fn missing(kind: &AnswerKind) -> Option<&'static str> {
    match kind {
        AnswerKind::Down => Some("down"),
        AnswerKind::Silent => Some("silent"),
        AnswerKind::Failed(_) => Some("failed"),
        _ => None,
    }
}

const REASONS: [&str; 5] = [
    "unavailable",
    "unknown",
    "unreadable",
    "not_member",
    "refused",
];
const MISSING: [&str; 3] = ["down", "silent", "failed"];

/// Longest key that is tracked. Requests are counted before they are checked; a longer key is
/// invalid.
const HOT_BYTES_MAX: usize = dynamokv_storage::KEY_BYTES_MAX + 64;

/// The buckets of the histogram of siblings per read.
const SIBLINGS: [u64; 9] = [0, 1, 2, 4, 8, 16, 32, 64, 256];

#[cfg(test)]
mod tests {
    use dynamokv_coordinator::{Answer, Error};
    use dynamokv_ring::NodeId;

    use super::*;

    #[test]
    fn a_missed_quorum_counts_by_reason_and_by_missing_replica() {
        let requests = Requests::default();
        let took = Duration::from_millis(3);
        let kinds = [
            AnswerKind::Down,
            AnswerKind::Silent,
            AnswerKind::Silent,
            AnswerKind::Replica,
        ];
        let answers = kinds.map(|kind| Answer {
            node: NodeId(1),
            kind,
        });
        let answers = answers.to_vec();
        for (method, error) in [
            (Method::Get, Error::Unreadable { needed: 2, answers }),
            (Method::Delete, Error::ContextRequired),
            (Method::Put, Error::NotMember),
        ] {
            requests.note(
                requests.traffic.label("carts", true),
                method,
                &Err(error.into()),
                took,
            );
        }

        let seen = |cells: Vec<(&'static str, &'static str, u64)>| -> Vec<_> {
            cells
                .into_iter()
                .filter(|(_, _, count)| *count > 0)
                .collect()
        };
        assert_eq!(
            seen(requests.failures().collect()),
            [("get", "unreadable", 1), ("put", "not_member", 1)]
        );
        let missing: Vec<_> = requests.missing().collect();
        assert_eq!(missing, [("down", 1), ("silent", 2), ("failed", 0)]);
    }
}
