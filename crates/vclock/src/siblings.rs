//! Sibling sets: the concurrent values of a key on one replica.
//!
//! A *dot* names one write, by its writer (the *actor*) and a counter. A *context* is a set of
//! dots, and *covers* those that it contains. To *join* two sets is to merge them. *Marks* are
//! metadata in a context for last-writer-wins, expiry and retries; see `marked`.

mod changes;
mod marked;
mod part;

use crate::context::Cover;
use crate::sorted::Walk;
use crate::wire::{self, Format};
use crate::{Actor, ActorId, CausalContext, Dot, Error, Mark, varint};
use alloc::vec;
use alloc::vec::Vec;
use core::borrow::Borrow;

pub use changes::Changes;

/// The concurrent values of a key, each with the dot of its write, and the context of all known
/// writes.
///
/// A value stays until a write is joined whose context covers its dot. So [`Siblings::join`] needs
/// no tombstones: if the context covers a dot without a value, that value was replaced. This is a
/// dotted causal container, the optimized OR-set of Bieniusa et al. (2012) with the deltas of
/// Almeida et al. ("Delta State Replicated Data Types", 2018).
///
/// Two states with **different** values for one dot cannot be joined correctly.
/// [`issue_dot`](crate::issue_dot) ensures that this never happens.
///
/// ```
/// use dynamokv_vclock::{CausalContext, Dot, Siblings};
///
/// let mut replica = Siblings::new();
/// let nothing_seen = CausalContext::new();
/// replica.join(Siblings::delta(Dot::new(1_u64, 1), "milk", &nothing_seen));
/// replica.join(Siblings::delta(Dot::new(2, 1), "eggs", &nothing_seen));
/// assert_eq!(replica.len(), 2); // concurrent: both are kept
///
/// let seen = replica.context().clone();
/// replica.join(Siblings::delta(Dot::new(1, 2), "milk, eggs", &seen));
/// assert_eq!(replica.values().map(|(_, v)| *v).collect::<Vec<_>>(), ["milk, eggs"]);
/// ```
///
/// # Read, resolve and send a value
///
/// This example sends states as bytes, for which it needs this crate's `serde` feature and a format
/// such as `postcard` (with its `alloc` feature):
///
/// ```
/// use dynamokv_vclock::{Dot, Siblings};
///
/// type Device = u64;
/// type Note = Siblings<String, Device>;
///
/// /// Replaces all values that this copy of the note holds. If a state can arrive while the user
/// /// is editing, pass the context from when the text was shown, so that no unseen edit is lost.
/// fn write(note: &mut Note, device: Device, text: &str) {
///     let dot = Dot::new(device, note.context().highest(&device) + 1);
///     note.join(Siblings::delta(dot, text.to_owned(), note.context()));
/// }
///
/// fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let (laptop_id, phone_id) = (1, 2);
///     let (mut laptop, mut phone) = (Note::new(), Note::new());
///     write(&mut laptop, laptop_id, "milk");
///     write(&mut phone, phone_id, "eggs");
///
///     // The phone sends its state to the laptop.
///     let bytes = postcard::to_vec(&phone)?;
///     laptop.join(postcard::from_bytes(&bytes)?);
///
///     // `values` yields pairs of dot and value. More than one value means a conflict.
///     let texts: Vec<&str> = laptop.values().map(|(_dot, text)| text.as_str()).collect();
///     assert_eq!(texts, ["milk", "eggs"]);
///
///     let merged = texts.join(" and ");
///     write(&mut laptop, laptop_id, &merged);
///     phone.join_ref(&laptop);
///     assert_eq!(phone.len(), 1);
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug)]
pub struct Siblings<V, A = ActorId> {
    context: CausalContext<A>,
    /// Sorted by dot. `context` covers each dot.
    values: Vec<(Dot<A>, V)>,
}

impl<V, A: Ord + Clone> Siblings<V, A> {
    /// Returns the state of a key that was never written.
    pub const fn new() -> Self {
        Self {
            context: CausalContext::new(),
            values: Vec::new(),
        }
    }

    /// Returns the change of one write: its value, and a context with everything that the client
    /// had seen and the write itself. Joined to any replica, in any order and any number of times,
    /// it has the effect of the write.
    ///
    /// `dot` must be new: `client` must not cover it, and it must never have been used for another
    /// value (see [`issue_dot`](crate::issue_dot)).
    pub fn delta(dot: Dot<A>, value: V, client: &CausalContext<A>) -> Self {
        if client.is_marked() {
            return Self::marked_delta(dot, value, client, &Mark::default());
        }
        let mut context = client.clone();
        context.insert(dot.clone());
        Self {
            context,
            values: vec![(dot, value)],
        }
    }

    /// Returns the change of a write without a value. It removes the values that `client` covers,
    /// and keeps concurrent ones. `dot` must be new, as for [`Siblings::delta`]: by it, a context
    /// shows whether the removal has arrived.
    ///
    /// [`Siblings::join_marked`] never removes the last value of a state with marks. With marks,
    /// write a value that stands for the deletion instead.
    ///
    /// ```
    /// use dynamokv_vclock::{CausalContext, Dot, Siblings};
    ///
    /// let milk = Dot::new("ann", 1);
    /// let mut basket = Siblings::delta(milk, "milk", &CausalContext::new());
    /// basket.join(Siblings::delta(Dot::new("bob", 1), "eggs", &CausalContext::new()));
    ///
    /// // Ann removes one value, and then all that she has seen.
    /// basket.join(Siblings::removal(Dot::new("ann", 2), &basket.context().only([milk])));
    /// assert_eq!(basket.values().map(|(_, v)| *v).collect::<Vec<_>>(), ["eggs"]);
    /// basket.join(Siblings::removal(Dot::new("ann", 3), basket.context()));
    /// assert!(basket.is_empty());
    /// ```
    pub fn removal(dot: Dot<A>, client: &CausalContext<A>) -> Self {
        Self {
            context: Siblings::delta(dot, (), client).context,
            values: Vec::new(),
        }
    }

    /// Returns the context of all known writes, including those whose values were replaced.
    pub fn context(&self) -> &CausalContext<A> {
        &self.context
    }

    /// Returns the values, ascending by dot.
    pub fn values(&self) -> impl ExactSizeIterator<Item = (&Dot<A>, &V)> + '_ {
        self.values.iter().map(|(dot, value)| (dot, value))
    }

    /// Returns the number of values.
    pub fn len(&self) -> usize {
        self.values.len()
    }

    /// Returns whether there are no values.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns whether no write is known.
    pub fn is_unknown(&self) -> bool {
        self.context.is_empty()
    }

    /// Returns whether both have the same context and the same dots. The values are equal then,
    /// since a dot names one value, so they are not compared. O(entries + values).
    pub fn is_same(&self, other: &Self) -> bool {
        let dots = self.values.iter().map(|(dot, _)| dot);
        dots.eq(other.values.iter().map(|(dot, _)| dot)) && self.has_same_context(other)
    }

    /// Returns whether the contexts have the same dots and the same marks.
    pub fn has_same_context(&self, other: &Self) -> bool {
        self.context == other.context && self.context.marks() == other.context.marks()
    }

    /// Merges another state into this one. A value stays if both sides have it, or if the context
    /// of the other side does not cover it. The contexts are merged. Commutative, associative and
    /// idempotent. Returns whether anything changed.
    ///
    /// O(entries + values) of both sides. Allocates only if something grows.
    pub fn join(&mut self, other: Self) -> bool {
        let superseded = self.drop_superseded(&other);
        let mut incoming = other.values;
        let mut known = self.context.cover();
        incoming.retain(|(dot, _)| !known.covers(dot));
        let kept = self.values.len();
        if kept == 0 {
            self.values = incoming;
        } else {
            self.values.extend(incoming);
        }
        self.take_in(kept, &other.context) || superseded
    }

    /// Does the same as [`Siblings::join`] by reference, and clones only the values that are new
    /// here.
    pub fn join_ref(&mut self, other: &Self) -> bool
    where
        V: Clone,
    {
        let superseded = self.drop_superseded(other);
        let mut known = self.context.cover();
        let incoming = other.values.iter().filter(|(dot, _)| !known.covers(dot));
        let kept = self.values.len();
        self.values.extend(incoming.cloned());
        self.take_in(kept, &other.context) || superseded
    }

    /// Returns the least that brings `replica` up to this state, for a repair. This state must
    /// include everything that `replica` knows. Values that both have are left out. Like every part
    /// of a state, the result can be joined to any other replica too. If only the context of the
    /// replica is at hand, use [`Siblings::changes_since`].
    ///
    /// If the difference of the contexts takes too many dots, this returns the whole state.
    /// O(entries + values) of both.
    pub fn missing_in(&self, replica: &Self) -> Self
    where
        V: Clone,
    {
        // Take the values that the replica has not seen.
        let held = |dot: &Dot<A>| replica.context.covers(dot);
        let mut context = self
            .context
            .without(self.values.iter().map(|(dot, _)| dot.clone()).filter(held));
        let values: Vec<_> = self
            .values
            .iter()
            .filter(|(dot, _)| !held(dot))
            .cloned()
            .collect();
        for (dot, _) in &values {
            context.insert(dot.clone());
        }

        // Cover the values that it must remove.
        let superseded =
            |dot: &&Dot<A>| self.values.binary_search_by_key(dot, |(at, _)| at).is_err();
        for dot in replica.values.iter().map(|(dot, _)| dot).filter(superseded) {
            context.insert(dot.clone());
        }

        // Send the whole state if this part would not bring its context up to date.
        let mut reached = replica.context.clone();
        reached.merge(&context);
        // An empty context cannot carry marks, so the whole state goes then too.
        if reached == self.context && !(context.is_empty() && self.context.is_marked()) {
            let context = context.with_marks_of(&self.context);
            Self { context, values }
        } else {
            self.clone()
        }
    }

    /// Deletes the dots of `actor` from the context. Returns whether any were deleted. None are
    /// while a value of the actor is left: replace it by a write of another actor first.
    /// O(entries + values).
    ///
    /// This is safe once the actor writes no more, and **no state or delta that will be joined has
    /// a value of it**, in messages and on disks too. Else that value comes back, as a sibling of
    /// the one that replaced it. Replicas need not forget at the same time: a join with one that
    /// has not keeps the right values, and only brings the entry back.
    pub fn forget<Q: Eq + ?Sized>(&mut self, actor: &Q) -> bool
    where
        A: Borrow<Q>,
    {
        let is_replaced = self.values().all(|(dot, _)| dot.actor.borrow() != actor);
        is_replaced && self.context.forget(actor)
    }

    /// Replaces each value.
    pub fn map<W>(self, mut change: impl FnMut(&Dot<A>, V) -> W) -> Siblings<W, A> {
        let values = self
            .values
            .into_iter()
            .map(|(dot, value)| {
                let changed = change(&dot, value);
                (dot, changed)
            })
            .collect();
        Siblings {
            context: self.context,
            values,
        }
    }

    /// Returns the context, and the values ascending by dot.
    pub fn into_parts(self) -> (CausalContext<A>, Vec<(Dot<A>, V)>) {
        (self.context, self.values)
    }

    /// Creates a set, if the context and the values are in canonical form.
    #[cfg(feature = "serde")]
    pub(crate) fn from_parts(
        context: CausalContext<A>,
        values: Vec<(Dot<A>, V)>,
    ) -> Result<Self, Error> {
        if !values.is_sorted_by(|(a, _), (b, _)| a < b) {
            return Err(Error::NotCanonical {
                field: Format::Siblings.name(),
                rule: "values must ascend by dot",
            });
        }
        let mut cover = context.cover();
        values
            .iter()
            .try_for_each(|(dot, _)| covered(&mut cover, dot))?;
        Ok(Self { context, values })
    }

    /// Removes the values that `other` has seen and no longer has.
    fn drop_superseded(&mut self, other: &Self) -> bool {
        let before = self.values.len();
        let mut seen = other.context.cover();
        let mut held = Walk::new(&other.values);
        self.values.retain(|(dot, _)| {
            !seen.covers(dot)
                || held
                    .seek(|(at, _)| at < dot)
                    .is_some_and(|(at, _)| at == dot)
        });
        self.values.len() < before
    }

    /// Sorts the new values, which follow the first `kept`, into place, and merges their context.
    /// Returns whether that has grown.
    fn take_in(&mut self, kept: usize, context: &CausalContext<A>) -> bool {
        if (1..self.values.len()).contains(&kept) {
            self.values.sort_by(|(a, _), (b, _)| a.cmp(b)); // two sorted runs: linear
        }
        self.context.merge(context) // news if a value was: its dot was not covered
    }
}

impl<V, A: Actor> Siblings<V, A> {
    /// Appends the canonical encoding. Equal states have equal bytes if `put_value` writes equal
    /// bytes for equal values.
    pub fn encode_with(&self, out: &mut Vec<u8>, mut put_value: impl FnMut(&V, &mut Vec<u8>)) {
        self.context.encode_as(Format::Siblings, out);
        varint::put(out, self.values.len() as u64);
        let mut previous = None;
        for (dot, value) in &self.values {
            dot.encode_after(previous, out);
            put_value(value, out);
            previous = Some(dot);
        }
    }

    /// Reads the output of [`Siblings::encode_with`] from the front of `input`. `take_value` must
    /// read exactly what `put_value` wrote.
    ///
    /// # Errors
    /// [`Error::Truncated`], [`Error::UnknownFormat`] or [`Error::NotCanonical`], or an error of
    /// `take_value`.
    pub fn decode_with<E: From<Error>>(
        input: &mut &[u8],
        mut take_value: impl FnMut(&mut &[u8]) -> Result<V, E>,
    ) -> Result<Self, E> {
        let context = CausalContext::decode_as(Format::Siblings, input)?;
        let count = wire::take_count(input)?;
        // The count is not trusted with more memory than the first push would take.
        let mut values: Vec<(Dot<A>, V)> = Vec::with_capacity(count.min(4));
        let mut cover = context.cover();
        for _ in 0..count {
            let dot = Dot::decode_after(values.last().map(|(dot, _)| dot), input)?;
            covered(&mut cover, &dot)?;
            values.push((dot, take_value(input)?));
        }
        Ok(Self { context, values })
    }
}

impl<V, A: Ord + Clone> Default for Siblings<V, A> {
    fn default() -> Self {
        Self::new()
    }
}

impl<V: PartialEq, A: Ord + Clone> PartialEq for Siblings<V, A> {
    fn eq(&self, other: &Self) -> bool {
        self.has_same_context(other) && self.values == other.values
    }
}

impl<V: Eq, A: Ord + Clone> Eq for Siblings<V, A> {}

fn covered<A: Ord + Clone>(context: &mut Cover<'_, A>, dot: &Dot<A>) -> Result<(), Error> {
    if context.covers(dot) {
        Ok(())
    } else {
        Err(Error::NotCanonical {
            field: Format::Siblings.name(),
            rule: "the context must cover every value",
        })
    }
}
