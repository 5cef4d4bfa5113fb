//! Orders a write among the others of its key: chooses its time, and what it replaces.
//!
//! To *place* a write is to make these choices. They are recorded in a [`Mark`], by which a write
//! can also replace values that it has not seen: all before a time (its *cut*), for
//! last-writer-wins, or the other *attempts* of a retried request.
//!
//! A *dot* is the unique id of a write, and the *delta* is the write in the form that replicas
//! merge.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

#[cfg(test)]
mod tests;

use std::borrow::Cow;

use dynamokv_vclock::{Attempt, CausalContext, Dot, HybridTime, Mark};

use crate::objects::value::{State, Value};
use crate::planted;

/// How a write is ordered. By default it replaces what its context covers, and nothing else.
///
/// Any other order needs [marks](Mark), which earlier releases cannot read: see
/// [`ObjectStore::begin_marks`](crate::ObjectStore::begin_marks).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WriteOrder {
    /// The write replaces all earlier values, seen or not.
    pub last_writer: bool,
    /// The write takes the place of the value with this time, which its context must cover. It is
    /// then earlier than all that is later than that value.
    pub place_of: Option<HybridTime>,
    /// The request, if it may be retried. Its time is that of the value.
    pub attempt: Option<Attempt>,
}

/// A write that only lacks its dot.
pub(crate) struct Placed<'a> {
    pub(crate) value: Value,
    /// What it replaces.
    pub(crate) seen: Cow<'a, CausalContext>,
    mark: Option<Mark>,
}

impl WriteOrder {
    /// Returns the delta that [`ObjectStore::put_ordered`](crate::ObjectStore::put_ordered) makes on
    /// a key without a record, in a store that writes marks or not.
    #[must_use]
    pub fn delta(&self, dot: Dot, value: Value, client: &CausalContext, has_marks: bool) -> State {
        let placed = self.place(&State::new(), value, client, has_marks);
        placed.into_delta(dot)
    }

    /// Places a write. `value` comes with the time of the clock, which may be moved past all that
    /// `record` and `client` know.
    pub(crate) fn place<'a>(
        &self,
        record: &State,
        mut value: Value,
        client: &'a CausalContext,
        has_marks: bool,
    ) -> Placed<'a> {
        let mut seen = Cow::Borrowed(client);
        // Earlier releases cannot read marks, so the write gets none unless the store has begun to
        // write them, or this write needs one.
        if !(has_marks || self.last_writer || client.is_marked()) {
            let mark = None;
            return Placed { value, seen, mark };
        }
        // Where time decides, a write must be later than all that it knows, even on a slow clock.
        let known = [record.context(), client];
        if self.last_writer || known.iter().any(|context| context.cut().is_some()) {
            let values = record.values().map(|(_, value)| value.time);
            let latest = values.chain(known.iter().filter_map(|context| context.latest()));
            let latest = latest.max().filter(|_| !planted::is("clock-trusted"));
            value.time = after(value.time, latest);
        }

        let mut mark = Mark::default();
        mark.attempt = self.attempt.map(|mut attempt| {
            attempt.time = value.time;
            attempt
        });
        let is_replaced = |attempt| known.iter().any(|context| context.has_replaced(attempt));
        if mark.attempt.as_ref().is_some_and(is_replaced) {
            // A later write has replaced this request, so its value will be removed. It gets an
            // empty context, or it could remove that later write too.
            seen = Cow::Owned(CausalContext::new());
            mark.attempt.iter_mut().for_each(|own| own.is_retry = true);
        } else if self.last_writer && self.place_of.is_none() {
            seen.to_mut().merge(record.context());
            // A retried request may have taken effect earlier, and been replaced since. So it must
            // not remove values that its coordinator does not have. The cut 0 removes none of them,
            // but still lets readers take only the last write.
            let is_retry = self.attempt.is_some_and(|attempt| attempt.is_retry);
            let cuts = !is_retry && !planted::is("cut-left-out");
            mark.cut = Some(if cuts { value.time } else { HybridTime(0) });
        }
        if let Some(time) = self.place_of {
            value.time = just_after(time);
        }
        mark.expires_ms = match value.is_tombstone() {
            true => Some(value.time.millis()),
            false => value.expires_ms,
        };
        if planted::is("attempt-not-marked") {
            mark.attempt = None;
        }
        let mark = Some(mark);
        Placed { value, seen, mark }
    }
}

impl Placed<'_> {
    /// Marks a value without a ttl as one that readers do not get after this time.
    pub(crate) fn end_by(&mut self, end_ms: Option<u64>) {
        if let Some(mark) = &mut self.mark {
            mark.expires_ms = mark.expires_ms.or(end_ms);
        }
    }

    pub(crate) fn into_delta(self, dot: Dot) -> State {
        match &self.mark {
            Some(mark) => State::marked_delta(dot, self.value, &self.seen, mark),
            None => State::delta(dot, self.value, &self.seen),
        }
    }
}

/// Joins two states, and removes the values that their marks replace. Returns whether `state`
/// changed. [`State::join`] alone keeps such values.
pub fn join_states(state: &mut State, other: &State) -> bool {
    state.join_marked(other, |value| value.time)
}

/// Returns the first even time from `clock` on that is later than `latest`. The odd ones are left
/// for writes that take the place of another.
fn after(clock: HybridTime, latest: Option<HybridTime>) -> HybridTime {
    let before = HybridTime(clock.0.saturating_sub(1)).max(latest.unwrap_or_default());
    HybridTime(just_after(before).0.saturating_add(1))
}

fn just_after(time: HybridTime) -> HybridTime {
    HybridTime(time.0 | 1)
}
