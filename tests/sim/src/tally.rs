//! How many requests each checker has judged, and which [limits](Limit) have excused the others.

use std::collections::BTreeMap;

use crate::limits::Limit;

/// The beginning of the names of these counts in a report.
const PREFIX: &str = "checker ";
const JUDGED: &str = "judged";

/// The numbers of requests, by checker and excuse.
#[derive(Default)]
pub(crate) struct Tally(BTreeMap<(&'static str, Option<Limit>), u64>);

impl Tally {
    pub(crate) fn add(&mut self, checker: &'static str, excuse: Option<Limit>) {
        *self.0.entry((checker, excuse)).or_default() += 1;
    }

    /// Returns the numbers as counts of a report, which add up over runs.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (String, u64)> {
        self.0.iter().map(|((checker, excuse), count)| {
            let verdict = excuse.map_or(JUDGED.to_owned(), |limit| format!("{limit:?}"));
            (format!("{PREFIX}{checker}: {verdict}"), *count)
        })
    }
}

/// Returns a line for each count of a report, and then one for each checker, with the share of its
/// requests that it has judged.
pub fn describe_counts(counts: &BTreeMap<String, u64>) -> Vec<String> {
    let mut lines = Vec::new();
    let mut checkers: BTreeMap<&str, BTreeMap<&str, u64>> = BTreeMap::new();
    for (what, count) in counts {
        match what.strip_prefix(PREFIX).and_then(|it| it.split_once(": ")) {
            Some((checker, verdict)) => {
                checkers.entry(checker).or_default().insert(verdict, *count);
            }
            None => lines.push(format!("{count:>12} {what}")),
        }
    }

    for (checker, mut verdicts) in checkers {
        let all: u64 = verdicts.values().sum();
        let percent = 100.0 * verdicts.remove(JUDGED).unwrap_or(0) as f64 / all as f64;
        let mut line = format!("{percent:>10.1} % of {all} judged by {checker}");
        line.extend(
            verdicts
                .iter()
                .map(|(limit, count)| format!(", {count} {limit}")),
        );
        lines.push(line);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_shown_with_the_excuses_for_the_rest() {
        let mut tally = Tally::default();
        for excuse in [None, Some(Limit::Refill), None, None] {
            tally.add("available", excuse);
        }

        let lines = describe_counts(&tally.counts().collect());
        assert_eq!(lines, ["      75.0 % of 4 judged by available, 1 Refill"]);
    }
}
