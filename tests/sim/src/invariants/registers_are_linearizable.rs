//! The calls on a linearizable key have an order that respects real time, in which each call sees
//! the last write and versions grow. A write with an unknown outcome takes effect once or never.
//!
//! Versions fix the order of the known writes. So the search only chooses where the deletes with an
//! unknown outcome go.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(crate) const NAME: &str = "registers_are_linearizable";

/// A request, and when its client sent it and stopped waiting.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Call {
    pub(crate) began: Duration,
    pub(crate) ended: Duration,
    pub(crate) event: Event,
}

/// Each put has a value of its own. `None` and version 0 stand for a key that does not exist.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Event {
    Read {
        version: u64,
        value: Option<u64>,
    },
    Write {
        value: Option<u64>,
        if_version: Option<u64>,
        outcome: Outcome,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Applied(u64),
    Refused(u64),
    NotApplied,
    Unknown,
}

/// A call as the search sees it.
#[derive(Debug, Clone, Copy)]
struct Step {
    began: Duration,
    ended: Duration,
    /// The present version before it.
    needs: Option<u64>,
    /// The present version after it.
    leaves: u64,
}

#[derive(Default)]
struct Steps {
    /// Reads and refused writes.
    looks: Vec<Step>,
    /// Writes that took effect, by their versions.
    writes: BTreeMap<u64, Step>,
    /// Deletes that may have taken effect.
    deletes: Vec<Step>,
}

/// Returns what no order explains.
pub(crate) fn check(calls: &[Call]) -> Result<(), String> {
    let Steps {
        looks,
        writes,
        deletes,
    } = steps(calls)?;
    let writes: Vec<Step> = writes.into_values().collect();
    let all = |steps: &[Step]| (0..steps.len()).collect::<Vec<_>>();

    let mut open = vec![(0, 0, all(&looks), all(&deletes))];
    let mut tried = BTreeSet::new();
    let mut furthest = Duration::ZERO;

    while let Some((present, written, mut unseen, unused)) = open.pop() {
        let fits = |step: &Step, until| {
            step.began <= until && step.needs.is_none_or(|version| version == present)
        };

        // A call that changes nothing is best placed at once.
        let until = loop {
            let left = unseen
                .iter()
                .map(|at| &looks[*at])
                .chain(&writes[written..]);
            let Some(until) = left.map(|step| step.ended).min() else {
                return Ok(());
            };
            let before = unseen.len();
            unseen.retain(|at| !fits(&looks[*at], until));
            if unseen.len() == before {
                break until;
            }
        };
        furthest = furthest.max(until);

        // A delete with a condition fits nowhere else, and those without one are alike.
        let fitting = unused
            .iter()
            .filter(|at| present > 0 && fits(&deletes[**at], until));
        let deleted = fitting
            .min_by_key(|at| deletes[**at].needs.is_none())
            .map(|used| {
                let rest = unused.iter().copied().filter(|at| at != used);
                (0, written, unseen.clone(), rest.collect())
            });
        let next = writes
            .get(written)
            .filter(|step| fits(step, until))
            .map(|step| {
                let rest = unused.iter().copied().filter(|at| {
                    deletes[*at]
                        .needs
                        .is_none_or(|version| version >= step.leaves)
                });
                (step.leaves, written + 1, unseen.clone(), rest.collect())
            });
        open.extend(
            deleted
                .into_iter()
                .chain(next)
                .filter(|state| tried.insert(state.clone())),
        );
    }

    let stuck = calls.iter().filter(|call| call.ended == furthest);
    Err(format!("no order explains {:?}", stuck.collect::<Vec<_>>()))
}

fn steps(calls: &[Call]) -> Result<Steps, String> {
    let mut read = BTreeMap::new();
    for call in calls {
        if let Event::Read { version, value } = call.event {
            let expected = value.map_or(0, |value| *read.entry(value).or_insert(version.max(1)));
            if version != expected {
                return Err(format!("the value has version {expected} too: {call:?}"));
            }
        }
    }

    let mut steps = Steps::default();
    let mut unread = Vec::new();
    for call in calls {
        let step = |ended, needs, leaves| Step {
            began: call.began,
            ended,
            needs,
            leaves,
        };

        let (value, if_version, outcome) = match call.event {
            Event::Read { version, .. } => (None, Some(!version), Outcome::Refused(version)),
            Event::Write {
                value,
                if_version,
                outcome,
            } => (value, if_version, outcome),
        };
        let mut applied = |version, ended| {
            let step = step(ended, if_version, value.map_or(0, |_| version));
            let former_self = steps.writes.insert(version, step);
            former_self.map_or(Ok(()), |_| {
                Err(format!("two writes have version {version}"))
            })
        };
        match (outcome, value.and_then(|value| read.remove(&value))) {
            (Outcome::Applied(version), seen) if seen.is_none_or(|seen| seen == version) => {
                applied(version, call.ended)?
            }
            (Outcome::Unknown, Some(version)) => applied(version, Duration::MAX)?,
            (Outcome::Unknown, None) if value.is_some() => unread.push(call.began),
            (Outcome::Unknown, None) => steps.deletes.push(step(Duration::MAX, if_version, 0)),
            (Outcome::Refused(present), None)
                if if_version.is_some_and(|wanted| wanted != present) =>
            {
                steps.looks.push(step(call.ended, Some(present), present));
            }
            (Outcome::NotApplied, None) => {}
            (_, seen) => return Err(format!("{call:?} was read as version {seen:?}")),
        }
    }
    if let Some(version) = read.values().next() {
        return Err(format!("no client wrote the value of version {version}"));
    }

    // A version that only a refusal shows belongs to some put whose value was never read.
    unread.sort_unstable();
    let mut unread = unread.into_iter();
    let shown: BTreeSet<u64> = steps.looks.iter().map(|look| look.leaves).collect();
    for version in shown {
        if version > 0 && !steps.writes.contains_key(&version) {
            let began = unread
                .next()
                .ok_or_else(|| format!("no write made version {version}"))?;
            steps.writes.insert(
                version,
                Step {
                    began,
                    ended: Duration::MAX,
                    needs: None,
                    leaves: version,
                },
            );
        }
    }
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Applied, NotApplied, Refused, Unknown};
    use super::*;

    fn put(value: u64, if_version: Option<u64>, outcome: Outcome) -> Event {
        Event::Write {
            value: Some(value),
            if_version,
            outcome,
        }
    }

    /// The value of each version is that number.
    fn read(version: u64) -> Event {
        Event::Read {
            version,
            value: (version > 0).then_some(version),
        }
    }

    /// Each call overlaps the next `overlap` ones.
    fn holds(overlap: u64, events: &[Event]) -> bool {
        let calls = (0..).zip(events).map(|(at, event)| Call {
            began: Duration::from_secs(at),
            ended: Duration::from_secs(at + overlap),
            event: *event,
        });
        check(&calls.collect::<Vec<_>>()).is_ok()
    }

    #[test]
    fn only_concurrent_calls_may_change_their_order() {
        let first = put(1, None, Applied(1));
        let second = put(2, None, Applied(2));
        for events in [
            [first, second, read(1)],
            [second, first, read(2)],
            [first, read(0), read(1)],
        ] {
            assert!(holds(1, &events) && !holds(0, &events), "{events:?}");
        }
    }

    #[test]
    fn one_client_wins() {
        let winner = put(1, Some(0), Applied(1));
        assert!(holds(1, &[winner, put(2, Some(0), Refused(1))]));
        assert!(!holds(1, &[winner, put(2, Some(0), Applied(2))]));
        assert!(!holds(1, &[winner, put(2, Some(0), Unknown), read(2)]));
        assert!(!holds(1, &[put(1, None, NotApplied), read(1)]));
    }

    #[test]
    fn an_unknown_write_takes_effect_at_any_later_time_but_once() {
        let delete = Event::Write {
            value: None,
            if_version: None,
            outcome: Unknown,
        };
        let events = [
            delete,
            put(1, None, Unknown),
            read(0),
            read(1),
            read(0),
            put(2, None, Applied(2)),
            read(0),
        ];
        assert!(holds(0, &events[..6]));
        assert!(!holds(0, &events));
        assert!(!holds(0, &events[1..6]));
    }
}
