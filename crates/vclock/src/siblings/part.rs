//! Splits a sibling set that is too large to be sent or read at once.
//!
//! Each value has a *dot*, the id of its write: an *actor* and a counter. The hard part is the
//! *context* of a part, the set of dots that it claims to have seen: a dot in it without a value
//! counts as replaced, so it must leave out the values of the other parts.

use super::Siblings;
use crate::{CausalContext, Dot, VersionVector};
use alloc::vec::Vec;

impl<V, A: Ord + Clone> Siblings<V, A> {
    /// Returns the next part of this state; `before` is the merged context of the previous parts.
    /// It has the next values in the order of dots, until their sizes fill `room`, and at least
    /// one. Returns `None` once `before` covers everything known here.
    ///
    /// Each part is a valid state, which can be joined to any replica in any order; all parts
    /// together are the whole state. The context of a part covers its own values and the replaced
    /// ones, so that a replica that joins it keeps no value beside the one that replaced it. It
    /// never covers a value that is left for another part. So a client that writes with this
    /// context replaces only what it has read.
    ///
    /// There is one exception, which keeps contexts small. After an actor's first value that is
    /// left for another part, its replaced dots must be listed one by one. If they are many, they
    /// are left to the later parts that reach them.
    ///
    /// If the contexts differ in too many dots, this returns the whole state. O(entries + values),
    /// and the replaced writes between two values of one actor.
    ///
    /// ```
    /// use dynamokv_vclock::{CausalContext, Dot, Siblings};
    ///
    /// let nothing_seen = CausalContext::new();
    /// let mut basket = Siblings::delta(Dot::new(1_u64, 1), "milk", &nothing_seen);
    /// basket.join(Siblings::delta(Dot::new(2, 1), "eggs", &nothing_seen));
    ///
    /// let first = basket.part_after(&nothing_seen, 5, |value| value.len()).unwrap();
    /// assert_eq!(first.values().map(|(_, v)| *v).collect::<Vec<_>>(), ["milk"]);
    /// let second = basket.part_after(first.context(), 5, |value| value.len()).unwrap();
    /// assert_eq!(second.values().map(|(_, v)| *v).collect::<Vec<_>>(), ["eggs"]);
    /// ```
    pub fn part_after(
        &self,
        before: &CausalContext<A>,
        room: usize,
        size: impl Fn(&V) -> usize,
    ) -> Option<Self>
    where
        V: Clone,
    {
        if self.context <= *before {
            return None;
        }
        let mut covered = before.cover();
        let mut unsent = self.values.iter().filter(|(dot, _)| !covered.covers(dot));
        let mut values = Vec::new();
        let mut filled = 0_usize;
        let end = loop {
            let Some((dot, value)) = unsent.next() else {
                break None;
            };
            filled = filled.saturating_add(size(value));
            if filled > room && !values.is_empty() {
                break Some(dot);
            }
            values.push((dot.clone(), value.clone()));
        };
        let context = self.context_of_part(end, before, &values);
        Some(context.map_or_else(|| self.clone(), |context| Self { context, values }))
    }

    /// Returns the context of this state without the values that belong to another part; `end` is
    /// the first value of the next one. `None` if it takes too many dots.
    fn context_of_part(
        &self,
        end: Option<&Dot<A>>,
        before: &CausalContext<A>,
        values: &[(Dot<A>, V)],
    ) -> Option<CausalContext<A>> {
        let mut vector = VersionVector::new();
        let mut beyond = Vec::new();
        let mut dots = 0_u64;

        for (actor, known) in self.context.vector().iter() {
            // `known` is the actor's counter in the whole state's version vector. The part's vector
            // can go only up to `contiguous`, just before the first value of another part. Each
            // later dot must be listed on its own.
            let elsewhere = self.first_elsewhere(&actor, values);
            let contiguous = elsewhere.map_or(known, |first| known.min(first - 1));
            vector.advance(Dot::new(actor.clone(), contiguous));

            // `told` is the last counter that this part's vector or the earlier parts cover, and
            // `due` the last that this part lists. That is `known`, unless the stretch is long:
            // then the dots from `end` on are left to later parts.
            let told = contiguous.max(before.vector().get(&actor));
            let is_short = known.saturating_sub(told) <= DOTS_AHEAD_MAX;
            let due = match end {
                Some(end) if end.actor < actor && !is_short => told,
                Some(end) if end.actor == actor && !is_short => known.min(end.counter - 1),
                _ => known,
            };

            dots = dots.saturating_add(due.saturating_sub(told));
            if dots > DOTS_MAX {
                return None;
            }
            beyond.extend((told + 1..=due).map(|counter| Dot::new(actor.clone(), counter)));
        }

        beyond.extend(self.context.gaps());
        let is_value = |dot: &Dot<A>| self.values.binary_search_by_key(&dot, |(at, _)| at).is_ok();
        let is_later = |dot: &Dot<A>| end.is_some_and(|end| dot >= end) && is_value(dot);
        beyond.retain(|dot| !before.covers(dot) && !is_later(dot));

        let mut context = CausalContext::from(vector);
        context.extend(beyond);
        // *Marks* are what a context records besides dots, to replace writes that it has not seen:
        // for last-writer-wins and for retries. Each part carries those that apply to it.
        Some(context.with_marks_of(&self.context))
    }

    /// Returns the counter of the first value of `actor` that is not among `values`.
    fn first_elsewhere(&self, actor: &A, values: &[(Dot<A>, V)]) -> Option<u64> {
        let from = self.values.partition_point(|(dot, _)| dot.actor < *actor);
        let own = self.values[from..].iter().map(|(dot, _)| dot);
        own.take_while(|dot| dot.actor == *actor)
            .find(|dot| values.binary_search_by_key(dot, |(at, _)| at).is_err())
            .map(|dot| dot.counter)
    }
}

/// Replaced values of one actor that a part names one by one before it is their turn.
const DOTS_AHEAD_MAX: u64 = 64;
/// More dots than this take 24 MiB, more than most values.
const DOTS_MAX: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_whose_parts_need_too_many_dots_stays_whole() {
        let nothing_seen = CausalContext::new();
        let mut state = Siblings::delta(Dot::new(1_u64, 1), 'a', &nothing_seen);
        state.join(Siblings::delta(Dot::new(1, 2), 'b', &nothing_seen));
        let seen = VersionVector::from_iter([Dot::new(1, 1 << 60)]);
        state.context.merge(&CausalContext::from(seen));

        let first = state.part_after(&nothing_seen, 1, |_| 1);
        assert_eq!(first.as_ref().map(Siblings::len), Some(1));
        let before = first.unwrap_or_default().context().clone();
        assert_eq!(state.part_after(&before, 1, |_| 1), Some(state));
    }
}
