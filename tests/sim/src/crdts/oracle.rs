//! Judges each read of a counter, set or map by the calls before it. It knows no dots or totals.
//!
//! What a call has read lies between two bounds. It *must* have seen a write if their strict quorums
//! overlap, or if the cluster was at rest. It *may* have seen one only if messages lead from there.
//!
//! - A write that a read must see is there, unless a call that takes it away may have seen it.
//! - A write is gone if such a call must have seen it, and the read must see that call.
//! - The n-th addition to an element is ±4^n, so a number tells how often each one counts.

use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Element, Kind};

use super::call::{Call, Object};
use super::strings;
use crate::history::History;
use crate::limits::Limit;

/// Each amount is so many times the one before it.
pub(super) const BASE: i64 = 4;
/// Clocks are compared by messages, so a value may be shown for this long after its end.
const EXPIRY_LATE_MAX: Duration = Duration::from_secs(20);
/// Wall clocks count whole milliseconds.
pub(super) const CLOCK_STEP: Duration = Duration::from_millis(2);

/// What the verdicts need to know of the run.
pub(super) struct Oracle<'a> {
    pub(super) history: &'a History,
    /// The greatest N.
    pub(super) copies: usize,
    pub(super) has_right_clocks: bool,
}

impl Oracle<'_> {
    /// Checks all answered reads of an object. The error tells of the first wrong one.
    pub(super) fn check(&self, object: Object, calls: &[Call]) -> Result<(), String> {
        for read in calls.iter().filter(|call| call.is_read()) {
            let Some(response) = read.response() else {
                continue;
            };

            let mut names = object.names();
            names.retain(|name| read.concerns(name));
            let case_of = |name: &Bytes| {
                let writes = calls
                    .iter()
                    .filter(|call| !call.is_read() && call.concerns(name));
                Case {
                    oracle: self,
                    read,
                    writes: writes.collect(),
                }
            };

            if let Action::Size { .. } = read.action {
                let members = Vec::from_iter(names.iter().map(case_of));
                check_size(response.count, &members)
                    .map_err(|wrong| format!("{object} has {wrong} in [{read}]"))?;
                continue;
            }

            for name in &names {
                let case = case_of(name);
                let shown = response.elements.iter().find(|shown| shown.name == name);
                let parts = shown.filter(|_| object.has_strings()).map(strings::split);
                let shown = parts.as_ref().or(shown);
                case.check_number(shown.and_then(|shown| shown.number))
                    .and_then(|()| case.check_bytes(object.kind, shown))
                    .map_err(|wrong| {
                        format!("{name:?} of {object} is {shown:?} in [{read}]: {wrong}")
                    })?;
            }
        }
        Ok(())
    }

    /// Returns why a call may miss an earlier write to a strict majority.
    pub(super) fn excuse(&self, call: &Call) -> Option<Limit> {
        let is_degraded = call.response().is_none_or(|response| response.degraded);
        let is_replacing = !self.history.is_read(call.began(), call.acknowledged());
        let in_motion = Limit::WeakQuorums
            .when(!call.quorum.strict)
            .or(Limit::SmallQuorums.when(!self.is_majority(call)))
            .or(Limit::ChangedMembers.when(is_replacing));

        // A repeat may only complete the first attempt, of whose read nothing is known.
        Limit::DegradedRead
            .when(is_degraded)
            .or(Limit::UnknownOutcome.when(call.is_repeated()))
            .or(in_motion.filter(|_| !call.is_at_rest))
    }

    fn is_majority(&self, call: &Call) -> bool {
        call.quorum.strict && call.quorum.size * 2 > self.copies
    }

    /// Returns whether no attempt of a call, answered or not, can read a state that lacks a write.
    pub(super) fn each_attempt_sees(&self, call: &Call, write: &Call) -> bool {
        let overlaps = self.is_majority(call)
            && self.is_majority(write)
            && self.history.is_read(call.span.start, call.span.end);
        write.acknowledged() <= call.span.start && (overlaps || call.is_at_rest)
    }

    pub(super) fn must_see(&self, call: &Call, write: &Call) -> bool {
        write.acknowledged() <= call.began()
            && (self.is_majority(write) || call.is_at_rest)
            && self.excuse(call).is_none()
    }
}

/// Returns those of the additions to an element that its number counts.
pub(super) fn counted_in<'a>(
    number: Option<i64>,
    calls: impl IntoIterator<Item = &'a Call>,
) -> Result<Vec<&'a Call>, String> {
    let mut rest = i128::from(number.unwrap_or(0));
    let mut counted = Vec::new();
    for addition in calls {
        let Some(amount) = addition.amount().map(i128::from) else {
            continue;
        };

        let times = (rest / amount).rem_euclid(BASE.into());
        rest -= times * amount;
        match times {
            0 => {}
            1 => counted.push(addition),
            _ => return Err(format!("[{addition}] counts {times} times, modulo {BASE}")),
        }
    }

    // No amounts cancel each other, and a counter without additions does not exist.
    if rest != 0 || number == Some(0) {
        return Err("no additions have that sum".to_owned());
    }
    Ok(counted)
}

/// Checks that a size counts each member of a set that must be there, and none that cannot.
fn check_size(size: u64, members: &[Case<'_>]) -> Result<(), String> {
    let may_exist = |member: &&Case<'_>| {
        [None, Some(0)].into_iter().any(|expires_ms| {
            let mut shown = Element::default();
            shown.expires_ms = expires_ms;
            member.check_bytes(Kind::Set, Some(&shown)).is_ok()
        })
    };
    let must_exist = |member: &&Case<'_>| member.check_bytes(Kind::Set, None).is_err();

    let least = members.iter().filter(must_exist).count() as u64;
    let most = members.iter().filter(may_exist).count() as u64;
    match (least..=most).contains(&size) {
        true => Ok(()),
        false => Err(format!("{size} members instead of {least} to {most}")),
    }
}

/// One read of one element, with all writes of that element.
struct Case<'a> {
    oracle: &'a Oracle<'a>,
    read: &'a Call,
    writes: Vec<&'a Call>,
}

impl Case<'_> {
    fn check_number(&self, number: Option<i64>) -> Result<(), String> {
        let counted = counted_in(number, self.writes.iter().copied())?;

        for addition in self.writes.iter().filter(|call| call.amount().is_some()) {
            if counted.iter().any(|other| std::ptr::eq(*other, *addition)) {
                self.may_show(addition)?;
            } else if self.oracle.must_see(self.read, addition)
                && self.successors(addition).next().is_none()
            {
                return Err(format!("[{addition}] is lost"));
            }
        }
        Ok(())
    }

    fn check_bytes(&self, kind: Kind, shown: Option<&Element>) -> Result<(), String> {
        let puts = || self.writes.iter().filter(|call| call.bytes().is_some());
        let due = puts().rfind(|put| self.oracle.must_see(self.read, put) && self.lasts(put));
        let Some(shown) = shown.filter(|shown| kind == Kind::Set || shown.bytes.is_some()) else {
            return due.map_or(Ok(()), |put| Err(format!("[{put}] is lost")));
        };

        let bytes: Bytes = shown.bytes.clone().unwrap_or_default();
        let is_source = |put: &Call| {
            put.bytes() == Some(&bytes) && put.ttl().is_some() == shown.expires_ms.is_some()
        };

        let mut objections = Vec::new();
        for put in puts().filter(|put| is_source(put)) {
            let winner = due.filter(|due| match kind {
                Kind::Set => put.ttl().is_some(),
                _ => self.is_older(put, due, CLOCK_STEP),
            });
            match (self.may_show(put), winner) {
                (Ok(()), None) => return Ok(()),
                (Ok(()), Some(winner)) => objections.push(format!("[{winner}] beats [{put}]")),
                (Err(objection), _) => objections.push(objection),
            }
        }
        Err(format!("no put explains it: {}", objections.join("; ")))
    }

    /// Checks that the read may show an addition or a put.
    fn may_show(&self, write: &Call) -> Result<(), String> {
        if !self.read.may_have_seen(write) {
            return Err(format!("[{write}] cannot have reached it"));
        }

        let has_expired = |ttl| self.is_older(write, self.read, ttl + EXPIRY_LATE_MAX);
        if write.ttl().is_some_and(has_expired) {
            return Err(format!("[{write}] has expired"));
        }

        match self
            .successors(write)
            .find(|next| self.has_taken(next, write))
        {
            Some(next) => Err(format!("[{write}] is back after [{next}]")),
            None => Ok(()),
        }
    }

    /// Returns the puts and removes that may have replaced a write, as far as the read can know.
    fn successors(&self, write: &Call) -> impl Iterator<Item = &Call> {
        self.writes.iter().copied().filter(move |next| {
            !std::ptr::eq(*next, write)
                && next.amount().is_none()
                && (next.may_have_seen(write) || self.may_hide(next, write))
                && self.read.may_have_seen(next)
        })
    }

    /// Returns whether `next` is a remove that may have read a later string than the write. It then
    /// takes the write unseen, as that string would have.
    fn may_hide(&self, next: &Call, write: &Call) -> bool {
        let mut strings = self.writes.iter().filter(|call| call.is_string());
        next.is_remove()
            && strings.any(|it| next.may_have_seen(it) && !self.is_older(it, write, CLOCK_STEP))
    }

    /// Returns whether a put, or a later one in its place, must still be there. A repeated put is
    /// removed as a whole, by a remove that may have seen only another of its attempts.
    fn lasts(&self, put: &Call) -> bool {
        let may_end = |next: &Call| next.is_remove() || next.ttl().is_some() || next.is_repeated();
        put.ttl().is_none() && !self.successors(put).any(may_end)
    }

    /// Returns whether the read must know that `next` has replaced a write.
    fn has_taken(&self, next: &Call, write: &Call) -> bool {
        // A key remembers only its latest requests, so a further attempt of a put may outlive this.
        let is_single = write.amount().is_some() || write.is_over();
        // A delete skips what is removed already, though perhaps on too few nodes.
        let may_skip = matches!(next.action, Action::Delete { .. })
            && (write.ttl().is_some() || self.successors(write).count() > 1);

        (next.is_at_rest || is_single && !may_skip)
            && self.oracle.must_see(next, write)
            && self.oracle.must_see(self.read, next)
    }

    /// Returns whether all clocks have a put more than `by` before another call.
    fn is_older(&self, put: &Call, call: &Call, by: Duration) -> bool {
        self.oracle.has_right_clocks && put.acknowledged().saturating_add(by) < call.began()
    }
}

#[cfg(test)]
mod tests {
    use dynamokv::api::crdt::{Elements, Entry};

    use super::super::call::{Attempt, Life};
    use super::*;
    use crate::history::{Moment, Quorum};

    /// An acknowledged strict call at a node that hears of the other one only if not `is_cut_off`.
    fn call(second: u64, action: Action, is_cut_off: bool) -> Call {
        let sent = Moment::from_secs(second);
        let heard = if is_cut_off { Moment::ZERO } else { sent };
        let quorum = Quorum {
            size: 2,
            strict: !is_cut_off,
        };

        let mut call = Call::new(action, quorum);
        call.attempts.push(Attempt {
            place: usize::from(is_cut_off),
            sent,
            horizon: Some(vec![heard, sent]),
        });
        call.answer = Some((sent, Elements::default()));
        call
    }

    fn add(second: u64, amount: i64) -> Call {
        let name = "both".into();
        call(second, Action::Add { name, amount }, false)
    }

    fn remove(second: u64, is_cut_off: bool) -> Call {
        call(second, Action::Remove(vec!["both".into()]), is_cut_off)
    }

    fn allows(writes: &[Call], number: Option<i64>, bytes: Option<&'static str>) -> bool {
        let mut field = Element::default();
        field.name = "both".into();
        field.number = number;
        field.bytes = bytes.map(Bytes::from);

        let mut read = call(9, Action::Get(vec!["both".into()]), false);
        read.answer.as_mut().unwrap().1.elements.push(field);

        let oracle = Oracle {
            history: &History::remembering(None),
            copies: 3,
            has_right_clocks: true,
        };
        let map = Object {
            round: 0,
            kind: Kind::Map,
            life: Life::Endless,
            is_local: false,
        };
        oracle.check(map, &[writes, &[read]].concat()).is_ok()
    }

    fn sums(writes: &[Call]) -> Vec<i64> {
        (-99..99)
            .filter(|sum| allows(writes, Some(*sum), None))
            .collect()
    }

    #[test]
    fn an_addition_counts_once_at_most_once_or_never() {
        let unknown = Call {
            answer: None,
            ..add(2, -4)
        };
        let refused = Call {
            answer: None,
            attempts: Vec::new(),
            ..add(3, 16)
        };
        assert_eq!(sums(&[add(1, 1), unknown, refused]), [-3, 1]);
    }

    #[test]
    fn a_remove_takes_what_it_has_seen_and_no_more() {
        assert_eq!(sums(&[add(1, 1), remove(2, false), add(3, 4)]), [4]);
        assert_eq!(sums(&[add(1, 1), remove(2, true), add(3, 4)]), [5]);
    }

    #[test]
    fn a_put_wins_over_a_later_remove_that_is_concurrent() {
        for is_cut_off in [false, true] {
            let entries = vec![Entry::field("both", "tea")];
            let put = call(1, Action::Put { entries, ttl: None }, false);
            let writes = [put, remove(2, is_cut_off)];

            assert_eq!(allows(&writes, None, Some("tea")), is_cut_off);
            assert_eq!(allows(&writes, None, None), !is_cut_off);
        }
    }
}
