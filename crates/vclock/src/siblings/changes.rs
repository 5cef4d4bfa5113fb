//! Brings a replica up to date from its context alone. A *state* is a sibling set, a *dot* is the
//! id of a write, and a *context* is the set of dots that a replica has seen.
//!
//! A state does not record when a value was replaced, so it cannot tell which of the replica's
//! values are outdated. It sends its whole self instead, with each value that the replica has seen
//! reduced to its dot. The replica then removes what it would remove in a join: the values that the
//! context covers and the state no longer has.
//!
//! Invariant: for a replica that has seen all those dots, joining the changes equals joining the
//! state. A join ignores the values that the replica has seen, and reads only their dots.

use alloc::vec::Vec;
use core::mem;

use super::Siblings;
use crate::runs::Runs;
use crate::wire::Format;
use crate::{Actor, ActorId, CausalContext, Dot, Error};

/// What a replica lacks of a state: the answer of [`Siblings::changes_since`], for
/// [`Siblings::join_changes`].
///
/// It has the context of the state, the values that the replica has not seen, and the dots of the
/// *unchanged* values. These dots tell the replica which of its values were replaced or removed.
/// They take about 2 bytes for each run of consecutive counters, also if nothing is new. Each
/// dot without a value splits at most one run, and there are never more runs than values.
#[derive(Clone, Debug)]
pub struct Changes<V, A = ActorId> {
    /// The state without its unchanged values. Joined by itself, it would remove them.
    pub(crate) news: Siblings<V, A>,
    pub(crate) unchanged: Runs<A>,
}

impl<V, A: Ord + Clone> Siblings<V, A> {
    /// Returns what is new for a replica with the context `seen`: the values that it lacks, and
    /// enough to find those that were replaced or removed. The replica may also know writes that
    /// this state does not. O(entries + values), and clones only the new values.
    ///
    /// ```
    /// use dynamokv_vclock::{CausalContext, Dot, Siblings};
    ///
    /// let mut laptop = Siblings::new();
    /// for (counter, task) in (1..).zip(["shop", "cook", "eat"]) {
    ///     laptop.join(Siblings::delta(Dot::new("laptop", counter), task, &CausalContext::new()));
    /// }
    /// let mut phone = laptop.clone();
    ///
    /// // The laptop edits the second task.
    /// let cook = laptop.context().only([Dot::new("laptop", 2)]);
    /// laptop.join(Siblings::delta(Dot::new("laptop", 4), "bake", &cook));
    ///
    /// // The phone sends its context, and receives one value.
    /// let changes = laptop.changes_since(phone.context());
    /// assert_eq!(changes.values().len(), 1);
    /// phone.join_changes(changes)?;
    /// assert_eq!(phone, laptop);
    /// # Ok::<(), dynamokv_vclock::Error>(())
    /// ```
    pub fn changes_since(&self, seen: &CausalContext<A>) -> Changes<V, A>
    where
        V: Clone,
    {
        let mut values = Vec::new();
        let mut unchanged = Vec::new();
        let mut known = seen.cover();
        for (dot, value) in &self.values {
            if known.covers(dot) {
                unchanged.push(dot);
            } else {
                values.push((dot.clone(), value.clone()));
            }
        }

        let context = self.context.clone();
        Changes {
            news: Self { context, values },
            unchanged: Runs::of(&unchanged),
        }
    }

    /// Has the effect of a [`join`](Self::join) of the whole state that gave the changes. Returns
    /// whether anything changed. This replica may have written and joined since it asked, so
    /// answers may arrive late, in any order and more than once. O(entries + values) of both.
    ///
    /// Like `join`, it does not obey [marks](crate::Mark). Replicas that use them exchange states.
    ///
    /// # Errors
    /// [`Error::ForeignChanges`] if the changes leave out a value that this replica has not seen.
    pub fn join_changes(&mut self, changes: Changes<V, A>) -> Result<bool, Error> {
        let Changes { news, unchanged } = changes;
        if !unchanged.is_within(&self.context) {
            return Err(Error::ForeignChanges);
        }

        // The join would take the unchanged values for replaced ones, so they are set aside.
        let mut ranges = unchanged.ranges().peekable();
        let is_unchanged = |(dot, _): &(Dot<A>, V)| {
            let dot = Dot::new(&dot.actor, dot.counter);
            while ranges.next_if(|range| *range.end() < dot).is_some() {}
            ranges.peek().is_some_and(|range| *range.start() <= dot)
        };
        let values = mem::take(&mut self.values).into_iter();
        let (mut kept, others): (Vec<_>, _) = values.partition(is_unchanged);
        self.values = others;

        let has_changed = self.join(news);
        self.values.append(&mut kept);
        self.values.sort_by(|(a, _), (b, _)| a.cmp(b)); // two sorted runs: linear
        Ok(has_changed)
    }
}

impl<V, A: Ord + Clone> Changes<V, A> {
    /// Returns the context of the state that gave the changes. Pass it to
    /// [`Siblings::changes_since`] to send changes back.
    pub fn context(&self) -> &CausalContext<A> {
        self.news.context()
    }

    /// Returns the new values, ascending by dot. Changes without values may still remove some.
    pub fn values(&self) -> impl ExactSizeIterator<Item = (&Dot<A>, &V)> + '_ {
        self.news.values()
    }

    /// Creates changes, if the runs are in canonical form.
    pub(crate) fn from_parts(news: Siblings<V, A>, unchanged: Runs<A>) -> Result<Self, Error> {
        unchanged.check()?;
        if !unchanged.is_within(news.context()) {
            return Err(Error::NotCanonical {
                field: Format::Changes.name(),
                rule: "the context must cover every run",
            });
        }
        Ok(Self { news, unchanged })
    }
}

impl<V, A: Actor> Changes<V, A> {
    /// Appends the canonical encoding, as [`Siblings::encode_with`] does.
    pub fn encode_with(&self, out: &mut Vec<u8>, put_value: impl FnMut(&V, &mut Vec<u8>)) {
        Format::Changes.put(out);
        self.news.encode_with(out, put_value);
        self.unchanged.encode(out);
    }

    /// Reads the output of [`Changes::encode_with`] from the front of `input`.
    ///
    /// # Errors
    /// As for [`Siblings::decode_with`].
    pub fn decode_with<E: From<Error>>(
        input: &mut &[u8],
        take_value: impl FnMut(&mut &[u8]) -> Result<V, E>,
    ) -> Result<Self, E> {
        Format::Changes.take(input)?;
        let news = Siblings::decode_with(input, take_value)?;
        let unchanged = Runs::decode(input)?;
        Ok(Self::from_parts(news, unchanged)?)
    }
}

impl<V: PartialEq, A: Ord + Clone> PartialEq for Changes<V, A> {
    fn eq(&self, other: &Self) -> bool {
        self.news == other.news && self.unchanged == other.unchanged
    }
}

impl<V: Eq, A: Ord + Clone> Eq for Changes<V, A> {}
