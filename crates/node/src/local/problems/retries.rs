//! Items that have failed. Each is retried separately after growing pauses, so that it does not
//! delay the others, and is reported as a problem until it succeeds.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use dynamokv_handoff::Backoff;
use dynamokv_ring::PartitionId;
use tokio::time::Instant;

use crate::local::problems::{Kind, Problems};

/// Names a partition as an item. Formatted only when it is needed: nearly always nothing has failed.
pub(crate) struct PartitionName(pub(crate) PartitionId);

impl Display for PartitionName {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "partition {}", self.0)
    }
}

/// Greatest number of failed items kept for one subject. Others are retried without a pause.
const ITEMS_MAX: usize = 1_024;

/// Failures after which an item is reported. One that succeeds at the second attempt is not.
const TOLD_FROM: u32 = 2;

/// Failed items by subject, such as keys by the node that they are sent to. A subject is one of the
/// node's [`Problems`] while one of its items fails.
pub(crate) struct Retries {
    kind: Kind,
    /// Text before the subject in messages, such as "hints for".
    of: &'static str,
    pauses: Backoff,
    problems: Arc<Problems>,
    subjects: BTreeMap<String, BTreeMap<String, Failure>>,
}

struct Failure {
    times: u32,
    due: Instant,
    reason: String,
}

impl Retries {
    pub(crate) fn new(
        kind: Kind,
        of: &'static str,
        pauses: Backoff,
        problems: &Arc<Problems>,
    ) -> Self {
        Self {
            kind,
            of,
            pauses,
            problems: Arc::clone(problems),
            subjects: BTreeMap::new(),
        }
    }

    /// Returns whether the last attempt for the item has failed.
    pub(crate) fn has_failed(&self, subject: impl Display, item: impl Display) -> bool {
        self.find(subject, item).is_some()
    }

    /// Returns whether the item may be tried now.
    pub(crate) fn is_due(&self, subject: impl Display, item: impl Display) -> bool {
        let failure = self.find(subject, item);
        failure.is_none_or(|failure| failure.due <= Instant::now())
    }

    pub(crate) fn failed(
        &mut self,
        subject: impl Display,
        item: impl Display,
        reason: impl Display,
    ) {
        let subject = subject.to_string();
        let items = self.subjects.entry(subject.clone()).or_default();
        let item = item.to_string();
        if items.len() >= ITEMS_MAX && !items.contains_key(&item) {
            return;
        }
        let failure = items.entry(item).or_insert_with(|| Failure {
            times: 0,
            due: Instant::now(),
            reason: String::new(),
        });
        failure.times = failure.times.saturating_add(1);
        failure.due = Instant::now() + self.pauses.after(failure.times);
        failure.reason = reason.to_string();
        self.tell(&subject);
    }

    pub(crate) fn worked(&mut self, subject: impl Display, item: impl Display) {
        if self.subjects.is_empty() {
            return;
        }
        let subject = subject.to_string();
        let Some(items) = self.subjects.get_mut(&subject) else {
            return;
        };
        if items.remove(&item.to_string()).is_some() {
            self.tell(&subject);
        }
    }

    /// Removes the item from all subjects: it has succeeded, or is no longer needed.
    pub(crate) fn done(&mut self, item: impl Display) {
        if self.subjects.is_empty() {
            return;
        }
        let item = item.to_string();
        let subjects: Vec<String> = self.subjects.keys().cloned().collect();
        for subject in subjects {
            self.worked(subject, &item);
        }
    }

    /// Removes a subject with all of its items.
    pub(crate) fn forget(&mut self, subject: impl Display) {
        let subject = subject.to_string();
        if self.subjects.remove(&subject).is_some() {
            self.clear(&subject);
        }
    }

    fn clear(&self, subject: &str) {
        let subject = format_args!("{} {subject}", self.of);
        self.problems.clear(self.kind, subject);
    }

    fn find(&self, subject: impl Display, item: impl Display) -> Option<&Failure> {
        // Usually nothing has failed, and no name needs formatting.
        if self.subjects.is_empty() {
            return None;
        }
        let items = self.subjects.get(&subject.to_string())?;
        items.get(&item.to_string())
    }

    /// Reports the item that has failed most often.
    fn tell(&mut self, subject: &str) {
        let Some(items) = self.subjects.get(subject) else {
            return;
        };
        let worst = items.iter().max_by_key(|(_, failure)| failure.times);
        match worst.filter(|(_, failure)| failure.times >= TOLD_FROM) {
            Some((item, Failure { reason, .. })) => {
                let others = match items.len() - 1 {
                    0 => String::new(),
                    others => format!(" (and {others} more)"),
                };
                let told = format!("{item}{others}: {reason}");
                let subject = format_args!("{} {subject}", self.of);
                self.problems.set(self.kind, subject, told);
            }
            None => self.clear(subject),
        }
        if items.is_empty() {
            self.subjects.remove(subject);
        }
    }
}

impl Drop for Retries {
    fn drop(&mut self) {
        for subject in self.subjects.keys() {
            self.clear(subject);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const PAUSES: Backoff = Backoff {
        min: Duration::from_secs(1),
        max: Duration::from_secs(3),
    };

    fn told(problems: &Problems) -> Vec<String> {
        let problems = problems.all().into_iter();
        let told = problems.map(|problem| format!("{}: {}", problem.subject, problem.reason));
        told.collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_item_waits_longer_each_time_and_delays_no_other() {
        let problems = Arc::default();
        let mut retries = Retries::new(Kind::Hints, "hints for", PAUSES, &problems);
        for pause in [1, 2, 3, 3] {
            assert!(retries.is_due("n2", "k"));
            retries.failed("n2", "k", "too large");
            assert!(!retries.is_due("n2", "k") && retries.has_failed("n2", "k"));
            assert!(retries.is_due("n2", "other") && retries.is_due("n3", "k"));
            tokio::time::advance(Duration::from_secs(pause)).await;
        }
        retries.worked("n2", "k");
        assert!(!retries.has_failed("n2", "k"));
        retries.failed("n2", "k", "too large");
        retries.forget("n2");
        assert!(retries.is_due("n2", "k"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_subject_is_a_problem_while_one_of_its_items_keeps_failing() {
        let problems = Arc::default();
        let mut retries = Retries::new(Kind::Hints, "hints for", PAUSES, &problems);
        retries.failed("n2", "a", "busy");
        retries.failed("n2", "k", "busy");
        assert_eq!(told(&problems), [""; 0], "it may work the next time");
        retries.failed("n2", "k", "damaged");
        assert_eq!(told(&problems), ["hints for n2: k (and 1 more): damaged"]);
        retries.worked("n2", "a");
        assert_eq!(told(&problems), ["hints for n2: k: damaged"]);
        retries.done("k");
        assert_eq!(told(&problems), [""; 0]);
        (0..3).for_each(|_| retries.failed("n3", "k", "damaged"));
        assert_eq!(told(&problems).len(), 1);
        drop(retries);
        assert_eq!(told(&problems), [""; 0], "nobody tries it any more");
    }
}
