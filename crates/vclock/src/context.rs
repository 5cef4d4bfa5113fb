//! Causal contexts: exact sets of dots, stored as a version vector and the dots beyond it.
//!
//! A *dot* names one write, by its writer (the *actor*) and a counter. The *tip* of an actor is its
//! entry in the vector: the dot up to which all its dots are known. *Marks* are metadata of the
//! writes for last-writer-wins, expiry and retries; see `marks`.

mod marked;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};

use crate::inline::InlineVec;
use crate::marks::Marks;
use crate::sorted::{self, Walk};
use crate::vector::causal_order;
use crate::wire::{self, Format};
use crate::{Actor, ActorId, Dot, Error, VersionVector};

/// A set of dots: what a client has seen, or what a replica knows of a key.
///
/// It consists of a version vector and **gaps**: dots that come after a missing dot of their actor.
/// It is always compact: a dot that becomes contiguous moves into the vector, so equal sets are
/// equal values with equal bytes. `PartialOrd` is the subset order; `None` means concurrent.
/// (Malkhi and Terry, "Concise Version Vectors in WinFS", 2005.)
///
/// A context also carries the [marks](crate::Mark) of its writes, if they have any. They count in
/// every encoding, but not in comparisons.
///
/// ```
/// use dynamokv_vclock::{CausalContext, Dot};
///
/// let mut seen = CausalContext::from(Dot::new(7_u64, 3));
/// assert_eq!(seen.gaps().count(), 1);
/// seen.insert(Dot::new(7, 1));
/// seen.insert(Dot::new(7, 2));
/// assert_eq!((seen.gaps().count(), seen.vector().get(&7)), (0, 3));
/// ```
#[derive(Clone, Debug)]
pub struct CausalContext<A = ActorId> {
    vector: VersionVector<A>,
    /// Sorted. Each counter is at least two greater than that of the vector.
    gaps: InlineVec<Dot<A>, INLINE_GAPS>,
    marks: Option<Box<Marks<A>>>,
}

impl<A: Ord + Clone> CausalContext<A> {
    /// Returns the empty set.
    pub const fn new() -> Self {
        Self {
            vector: VersionVector::new(),
            gaps: InlineVec::new(),
            marks: None,
        }
    }

    /// Returns whether the set contains `dot`. O(log entries).
    pub fn covers(&self, dot: &Dot<A>) -> bool {
        self.vector.covers(dot) || self.gaps.binary_search(dot).is_ok()
    }

    /// Adds a dot. Returns whether it was new. O(entries) if a list grows or a gap closes, O(log
    /// entries) otherwise.
    pub fn insert(&mut self, dot: Dot<A>) -> bool {
        let is_new = self.insert_dot(dot);
        // The new write has no mark, so it is unknown whether it expires.
        if is_new && self.is_marked() {
            self.change_marks(|marks| marks.expires_by_ms = None);
        }
        is_new
    }

    /// As [`CausalContext::insert`], without a change of the marks.
    pub(crate) fn insert_dot(&mut self, dot: Dot<A>) -> bool {
        let known = self.vector.get(&dot.actor);
        if dot.counter <= known {
            return false;
        }
        if dot.counter - 1 == known {
            self.vector.advance(dot);
            if !self.gaps.is_empty() {
                self.compact();
            }
            return true;
        }
        match self.gaps.binary_search(&dot) {
            Ok(_) => false,
            Err(at) => {
                self.gaps.insert(at, dot);
                true
            }
        }
    }

    /// Adds all dots of `other`. Returns whether one was new. O(entries of both). Allocates only if
    /// a list grows.
    pub fn merge(&mut self, other: &Self) -> bool {
        if self.is_marked() || other.is_marked() {
            self.merge_marks(other);
        }
        let advanced = self.vector.merge(&other.vector);
        if self.gaps.is_empty() && other.gaps.is_empty() {
            return advanced;
        }
        self.merge_gaps(other, advanced)
    }

    /// Deletes all dots of `actor`. Returns whether there were any. O(entries).
    ///
    /// Two sets compare and merge as before if they had the same dots of the actor and both forget
    /// it. [`VersionVector::forget`] says when that is so.
    pub fn forget<Q: Eq + ?Sized>(&mut self, actor: &Q) -> bool
    where
        A: Borrow<Q>,
    {
        let before = self.len();
        self.vector.forget(actor);
        self.gaps.retain(|gap| gap.actor.borrow() != actor);
        if self.is_empty() {
            self.marks = None;
        } else if self.is_marked() {
            self.change_marks(|marks| marks.live.retain(|(dot, _)| dot.actor.borrow() != actor));
        }
        self.len() < before
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.vector.is_empty() && self.gaps.is_empty()
    }

    /// Returns the number of entries, including gaps. This measures the size in memory and on the
    /// wire, not the number of dots.
    pub fn len(&self) -> usize {
        self.vector.len() + self.gaps.len()
    }

    /// Returns the contiguous part.
    pub fn vector(&self) -> &VersionVector<A> {
        &self.vector
    }

    /// Returns the dots beyond the contiguous part, ascending.
    pub fn gaps(&self) -> impl ExactSizeIterator<Item = Dot<A>> + '_ {
        self.gaps.iter().cloned()
    }

    /// Returns the greatest counter of `actor`, including gaps, or 0 if there is none. O(log
    /// entries).
    pub fn highest(&self, actor: &A) -> u64 {
        let end = self.gaps.partition_point(|gap| gap.actor <= *actor);
        match self.gaps[..end].last() {
            Some(gap) if gap.actor == *actor => gap.counter,
            _ => self.vector.get(actor),
        }
    }

    /// Returns all actors with at least one dot, ascending.
    pub fn actors(&self) -> impl Iterator<Item = A> + '_ {
        let mut tips = self.vector.tips();
        let mut gaps = &self.gaps[..];
        core::iter::from_fn(move || {
            let next = [tips.first(), gaps.first()]
                .into_iter()
                .flatten()
                .map(|dot| &dot.actor)
                .min()?;
            for list in [&mut tips, &mut gaps] {
                while let Some((_, rest)) =
                    list.split_first().filter(|(first, _)| first.actor == *next)
                {
                    *list = rest;
                }
            }
            Some(next.clone())
        })
    }

    /// Returns a subset without any of `dots`, which must ascend. It has the dots of each actor
    /// before the first of `dots`, and the gaps.
    pub(crate) fn without(&self, dots: impl Iterator<Item = Dot<A>>) -> Self {
        let mut left_out: Vec<Dot<A>> = dots.collect();
        let first_of = |left_out: &[Dot<A>], actor: &A| {
            let at = left_out.partition_point(|dot| dot.actor < *actor);
            left_out
                .get(at)
                .filter(|dot| dot.actor == *actor)
                .map(|dot| dot.counter)
        };
        let mut subset = Self::new();
        for (actor, counter) in self.vector.iter() {
            let before =
                first_of(&left_out, &actor).map_or(counter, |first| counter.min(first - 1));
            if before > 0 {
                subset.vector.advance(Dot::new(actor, before));
            }
        }
        left_out.dedup();
        for gap in self.gaps() {
            if left_out.binary_search(&gap).is_err() {
                subset.insert(gap);
            }
        }
        subset
    }

    /// Returns a view that checks ascending dots as [`CausalContext::covers`] does, all of them in
    /// O(entries + dots).
    pub(crate) fn cover(&self) -> Cover<'_, A> {
        Cover {
            tips: Walk::new(self.vector.tips()),
            gaps: Walk::new(&self.gaps),
        }
    }

    /// Creates a context, if the vector and the gaps are in canonical form.
    pub(crate) fn from_parts(
        vector: VersionVector<A>,
        gaps: InlineVec<Dot<A>, INLINE_GAPS>,
    ) -> Result<Self, Error> {
        let mut tips = Walk::new(vector.tips());
        let rule = if !gaps.is_sorted_by(|a, b| a < b) {
            "gaps must ascend"
        } else if !gaps.iter().all(|gap| is_gap(gap, &mut tips)) {
            "contiguous dots must be in the vector"
        } else {
            let marks = None;
            return Ok(Self {
                vector,
                gaps,
                marks,
            });
        };
        Err(Error::NotCanonical {
            field: Format::Context.name(),
            rule,
        })
    }

    /// Merges the gaps, after the vectors were merged.
    fn merge_gaps(&mut self, other: &Self, advanced: bool) -> bool {
        let grown = self.missing_gaps(other) > 0;
        if !(advanced || grown) {
            return false;
        }
        // The gaps of either side that now directly follow a tip move into the vector.
        self.vector.follow(sorted::merged(&self.gaps, &other.gaps));
        self.drop_covered();
        // Dots that went into the vector do not count as new.
        let known = self.gaps.len();
        let missing = self.missing_gaps(other);
        if let Some(filler) = other.gaps.first().filter(|_| missing > 0) {
            // Make room at the end, and merge the other gaps in from there.
            self.gaps.grow(missing, filler.clone());
            let beyond = other
                .gaps
                .iter()
                .rev()
                .filter(|gap| !self.vector.covers(gap));
            sorted::interleave(&mut self.gaps, known, beyond, Ord::cmp);
        }
        true
    }

    fn missing_gaps(&self, other: &Self) -> usize {
        let mut cover = self.cover();
        other.gaps.iter().filter(|gap| !cover.covers(gap)).count()
    }

    /// Moves gaps that have become contiguous into the vector.
    fn compact(&mut self) {
        self.vector.follow(self.gaps.iter());
        self.drop_covered();
    }

    fn drop_covered(&mut self) {
        let mut tips = Walk::new(self.vector.tips());
        self.gaps.retain(|gap| is_gap(gap, &mut tips));
    }
}

impl<A: Actor> CausalContext<A> {
    /// Appends the canonical encoding: equal sets have equal bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_as(Format::Context, out);
    }

    /// Decodes the output of [`CausalContext::encode`], which must be the whole input.
    ///
    /// # Errors
    /// [`Error::Truncated`], [`Error::UnknownFormat`], [`Error::NotCanonical`] or
    /// [`Error::TrailingBytes`].
    pub fn decode(mut input: &[u8]) -> Result<Self, Error> {
        let context = Self::decode_as(Format::Context, &mut input)?;
        wire::finish(input, Format::Context)?;
        Ok(context)
    }

    /// Appends the context as the beginning of a value of this format.
    pub(crate) fn encode_as(&self, format: Format, out: &mut Vec<u8>) {
        format.put_marked(self.is_marked(), out);
        self.vector.encode_body(out);
        wire::put_dots(&self.gaps, out);
        if let Some(marks) = self.marks() {
            marks.encode(out);
        }
    }

    pub(crate) fn decode_as(format: Format, input: &mut &[u8]) -> Result<Self, Error> {
        let is_marked = format.take_marked(input)?;
        let vector = VersionVector::decode_body(input)?;
        let count = wire::take_count(input)?;
        // The count is not trusted with more memory than the input could fill.
        let mut gaps = InlineVec::with_capacity(wire::justified(count, input));
        for _ in 0..count {
            gaps.push(Dot::decode_after(gaps.last(), input)?);
        }
        let mut context = Self::from_parts(vector, gaps)?;
        if is_marked {
            context.attach_marks(Marks::decode(input)?)?;
        }
        Ok(context)
    }
}

impl CausalContext {
    /// Returns whether `other` has a dot of `node`, in any epoch, that `self` lacks. O(own entries
    /// x log entries).
    pub fn lacks_dots_of(&self, node: u64, other: &Self) -> bool {
        // All dots up to a tip are known only if the vector covers it. A tip that is a gap here is
        // not enough.
        own_dots(node, other.vector.tips()).any(|tip| !self.vector.covers(tip))
            || own_dots(node, &other.gaps).any(|gap| !self.covers(gap))
    }
}

/// Checks whether a context covers ascending dots. See [`CausalContext::cover`].
pub(crate) struct Cover<'a, A> {
    tips: Walk<'a, Dot<A>>,
    gaps: Walk<'a, Dot<A>>,
}

impl<A: Ord + Clone> Cover<'_, A> {
    pub(crate) fn covers(&mut self, dot: &Dot<A>) -> bool {
        dot.counter <= tip_of(&dot.actor, &mut self.tips)
            || self.gaps.seek(|gap| gap < dot) == Some(dot)
    }
}

impl<A: Ord + Clone> Default for CausalContext<A> {
    fn default() -> Self {
        Self::new()
    }
}

impl<A: Ord + Clone> PartialEq for CausalContext<A> {
    fn eq(&self, other: &Self) -> bool {
        self.vector == other.vector && *self.gaps == *other.gaps
    }
}

impl<A: Ord + Clone> Eq for CausalContext<A> {}

impl<A: Ord + Clone + Hash> Hash for CausalContext<A> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.vector.hash(state);
        self.gaps.hash(state);
    }
}

impl<A: Ord + Clone> PartialOrd for CausalContext<A> {
    /// The subset order. O(entries of both).
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        let vectors = self.vector.partial_cmp(&other.vector);
        if self.gaps.is_empty() && other.gaps.is_empty() {
            return vectors;
        }
        let exceeds = |a: &Self, b: &Self| {
            let mut cover = b.cover();
            a.gaps.iter().any(|gap| !cover.covers(gap))
        };
        let more = matches!(vectors, None | Some(Ordering::Greater)) || exceeds(self, other);
        let less = matches!(vectors, None | Some(Ordering::Less)) || exceeds(other, self);
        causal_order(more, less)
    }
}

impl<A: Ord + Clone> From<Dot<A>> for CausalContext<A> {
    /// Returns the set with this dot.
    fn from(dot: Dot<A>) -> Self {
        Self::from_iter([dot])
    }
}

impl<A: Ord + Clone> From<VersionVector<A>> for CausalContext<A> {
    fn from(vector: VersionVector<A>) -> Self {
        Self {
            vector,
            gaps: InlineVec::new(),
            marks: None,
        }
    }
}

impl<A: Ord + Clone> FromIterator<Dot<A>> for CausalContext<A> {
    fn from_iter<I: IntoIterator<Item = Dot<A>>>(dots: I) -> Self {
        let mut context = Self::new();
        context.extend(dots);
        context
    }
}

impl<A: Ord + Clone> Extend<Dot<A>> for CausalContext<A> {
    fn extend<I: IntoIterator<Item = Dot<A>>>(&mut self, dots: I) {
        for dot in dots {
            self.insert(dot);
        }
    }
}

impl<A: Ord + Clone + fmt::Display> fmt::Display for CausalContext<A> {
    /// Formats the vector, then each gap after a `+`: `{a@3, b@1} + b@4`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.vector)?;
        self.gaps.iter().try_for_each(|gap| write!(f, " + {gap}"))
    }
}

/// Returns the part of an ascending list with the dots of `node`, in all its epochs.
fn own_dots(node: u64, dots: &[Dot]) -> impl Iterator<Item = &Dot> {
    let first = dots.partition_point(|dot| dot.actor.node < node);
    dots[first..]
        .iter()
        .take_while(move |dot| dot.actor.node == node)
}

/// Returns whether `dot` comes after the tip of its actor, but not directly.
fn is_gap<A: Ord + Clone>(dot: &Dot<A>, tips: &mut Walk<'_, Dot<A>>) -> bool {
    dot.counter.saturating_sub(tip_of(&dot.actor, tips)) > 1
}

/// Returns the counter up to which all dots of `actor` are known, or 0.
fn tip_of<A: Ord + Clone>(actor: &A, tips: &mut Walk<'_, Dot<A>>) -> u64 {
    match tips.seek(|tip| tip.actor < *actor) {
        Some(tip) if tip.actor == *actor => tip.counter,
        _ => 0,
    }
}

/// Most contexts have no gap. A write that has not seen the previous one creates one.
pub(crate) const INLINE_GAPS: usize = 1;
