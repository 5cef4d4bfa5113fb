//! Version vectors: for each actor, up to which write all are known.
//!
//! An *actor* is a writer, and a *dot* names one of its writes by a counter.

use alloc::vec::Vec;
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};

use crate::inline::InlineVec;
use crate::wire::{self, Format};
use crate::{Actor, ActorId, Dot, Error, sorted};

/// A version vector: for each actor the counter up to which **all** its dots are known.
///
/// An actor is of any type that is `Ord` and `Clone`. Entries are sorted by actor; up to four need
/// no heap, unless the actors own memory themselves. `PartialOrd` is the causal order: `Less` means
/// happened before, `None` concurrent. (Parker et al. 1983; Fidge and Mattern 1988.)
///
/// ```
/// use dynamokv_vclock::{Dot, VersionVector};
///
/// let (mut a, mut b) = (VersionVector::new(), VersionVector::new());
/// a.advance(Dot::new(1_u64, 1));
/// b.advance(Dot::new(2, 1));
/// assert_eq!(a.partial_cmp(&b), None); // concurrent
/// b.merge(&a);
/// assert!(a < b);
/// ```
#[derive(Clone, Debug)]
pub struct VersionVector<A = ActorId> {
    /// Sorted by actor, with one entry for each and no counter 0.
    entries: InlineVec<Dot<A>, INLINE>,
}

impl<A: Ord + Clone> VersionVector<A> {
    /// Returns the empty vector.
    pub const fn new() -> Self {
        Self {
            entries: InlineVec::new(),
        }
    }

    /// Returns the counter up to which `actor` is known, or 0. O(log actors).
    pub fn get(&self, actor: &A) -> u64 {
        self.get_by(actor)
    }

    /// Does the same as [`VersionVector::get`] by a borrowed form of the actor, such as `&str` for
    /// a `String`.
    pub fn get_by<Q: Ord + ?Sized>(&self, actor: &Q) -> u64
    where
        A: Borrow<Q>,
    {
        self.find(actor).map_or(0, |at| self.entries[at].counter)
    }

    /// Returns whether `dot` is known. O(log actors).
    pub fn covers(&self, dot: &Dot<A>) -> bool {
        dot.counter <= self.get(&dot.actor)
    }

    /// Returns the dot after the last known one of `actor`, or `None` if its 64-bit counter is used
    /// up.
    pub fn next_dot(&self, actor: A) -> Option<Dot<A>> {
        self.get(&actor)
            .checked_add(1)
            .map(|counter| Dot { actor, counter })
    }

    /// Creates and adds the next dot of `actor`. Returns `None`, and changes nothing, if the 64-bit
    /// counter is used up. O(actors) for a new actor, O(log actors) otherwise.
    ///
    /// This is enough for an actor that never loses its state; for others see
    /// [`issue_dot`](crate::issue_dot).
    pub fn increment(&mut self, actor: A) -> Option<Dot<A>> {
        match self.find(&actor) {
            Ok(at) => {
                let entry = &mut self.entries[at];
                entry.counter = entry.counter.checked_add(1)?;
                Some(entry.clone())
            }
            Err(at) => {
                let first = Dot::new(actor, 1);
                self.entries.insert(at, first.clone());
                Some(first)
            }
        }
    }

    /// Adds **all** dots of `dot.actor` up to `dot`. Returns whether any was new. O(actors) for a
    /// new actor, O(log actors) otherwise.
    pub fn advance(&mut self, dot: Dot<A>) -> bool {
        match self.find(&dot.actor) {
            Ok(at) => self.entries[at].raise(dot.counter),
            Err(_) if dot.counter == 0 => false,
            Err(at) => {
                self.entries.insert(at, dot);
                true
            }
        }
    }

    /// Adds all dots of `other`, by the entrywise maximum. Returns whether any was new. O(actors of
    /// both). Allocates only if actors are new.
    pub fn merge(&mut self, other: &Self) -> bool {
        let mut raised = false;
        let mut at = 0;
        // Usually, both know the same actors.
        for (own, theirs) in self.entries.iter_mut().zip(other.tips()) {
            if own.actor != theirs.actor {
                break;
            }
            raised |= own.raise(theirs.counter);
            at += 1;
        }
        if at < other.len() {
            return self.merge_from(at, other, raised);
        }
        raised
    }

    /// Deletes the entry of `actor`. Returns whether there was one. O(actors).
    ///
    /// Two vectors compare and merge as before if they had **the same counter** of the actor and
    /// **both** forget it. So forget an actor once it writes no more, and its last write is known
    /// to every vector that will be compared or merged, in messages and on disks too. A vector that
    /// still has the entry seems to know more than one that has forgotten it, and a merge brings
    /// the entry back. The name of the actor must not be used again while such a vector exists.
    ///
    /// ```
    /// use dynamokv_vclock::VersionVector;
    ///
    /// let mut ann = VersionVector::new();
    /// ann.increment("guest");
    /// let mut bob = ann.clone();
    /// bob.increment("bob");
    /// assert!(ann < bob);
    ///
    /// bob.forget(&"guest");
    /// assert_eq!(ann.partial_cmp(&bob), None); // wrong until both have forgotten
    /// ann.forget(&"guest");
    /// assert!(ann < bob);
    /// ```
    pub fn forget<Q: Eq + ?Sized>(&mut self, actor: &Q) -> bool
    where
        A: Borrow<Q>,
    {
        let before = self.len();
        self.entries.retain(|entry| entry.actor.borrow() != actor);
        self.len() < before
    }

    /// Returns the actors and their counters, ascending by actor.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (A, u64)> + '_ {
        self.entries
            .iter()
            .map(|entry| (entry.actor.clone(), entry.counter))
    }

    /// Returns the number of actors.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether no dot is known.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Appends an entry, whose actor must be greater than all before.
    #[inline(always)]
    pub(crate) fn push(&mut self, entry: Dot<A>) -> Result<(), Error> {
        let ascends = self
            .tips()
            .last()
            .is_none_or(|last| last.actor < entry.actor);
        let rule = match (ascends, entry.counter) {
            (false, _) => "actors must ascend, with one entry each",
            (true, 0) => "counters must start at 1",
            (true, _) => {
                self.entries.push(entry);
                return Ok(());
            }
        };
        Err(Error::NotCanonical {
            field: Format::Vector.name(),
            rule,
        })
    }

    /// Adds those of the ascending `dots` that directly follow the known ones of their actor, which
    /// must have an entry. O(actors + dots).
    pub(crate) fn follow<'a>(&mut self, dots: impl Iterator<Item = &'a Dot<A>>)
    where
        A: 'a,
    {
        let mut at = 0;
        let entries = &mut *self.entries;
        for dot in dots {
            while entries.get(at).is_some_and(|entry| entry.actor < dot.actor) {
                at += 1;
            }
            if let Some(entry) = entries.get_mut(at)
                && entry.actor == dot.actor
                && entry.counter.checked_add(1) == Some(dot.counter)
            {
                entry.counter = dot.counter;
            }
        }
    }

    /// Returns the entries as dots: the last known one of each actor.
    pub(crate) fn tips(&self) -> &[Dot<A>] {
        &self.entries
    }

    fn find<Q: Ord + ?Sized>(&self, actor: &Q) -> Result<usize, usize>
    where
        A: Borrow<Q>,
    {
        let entries = self.tips();
        let at = if entries.len() <= INLINE {
            entries
                .iter()
                .take_while(|entry| entry.actor.borrow() < actor)
                .count()
        } else {
            entries.partition_point(|entry| entry.actor.borrow() < actor)
        };
        match entries.get(at) {
            Some(entry) if entry.actor.borrow() == actor => Ok(at),
            _ => Err(at),
        }
    }

    /// The general case of [`VersionVector::merge`], from entry `at` in both vectors. `raised` says
    /// whether an earlier entry has changed.
    #[inline(never)]
    fn merge_from(&mut self, mut at: usize, other: &Self, mut raised: bool) -> bool {
        let mut missing = 0;
        let mine = &mut *self.entries;
        for theirs in &other.tips()[at..] {
            while mine.get(at).is_some_and(|own| own.actor < theirs.actor) {
                at += 1;
            }
            match mine.get_mut(at) {
                Some(own) if own.actor == theirs.actor => raised |= own.raise(theirs.counter),
                _ => missing += 1,
            }
        }
        if missing > 0 {
            self.adopt(other, missing);
        }
        raised || missing > 0
    }

    /// The general case of the comparison, from entry `at` in both vectors. `more` and `less` are
    /// the result of the entries before. Returns as soon as the vectors are concurrent.
    #[inline(never)]
    fn compare_from(
        &self,
        at: usize,
        other: &Self,
        mut more: bool,
        mut less: bool,
    ) -> Option<Ordering> {
        let mut mine = &self.tips()[at..];
        let mut theirs = &other.tips()[at..];
        while let ([a, mine_rest @ ..], [b, theirs_rest @ ..]) = (mine, theirs) {
            match a.actor.cmp(&b.actor) {
                Ordering::Less => {
                    more = true;
                    mine = mine_rest;
                }
                Ordering::Greater => {
                    less = true;
                    theirs = theirs_rest;
                }
                Ordering::Equal => {
                    more |= a.counter > b.counter;
                    less |= a.counter < b.counter;
                    mine = mine_rest;
                    theirs = theirs_rest;
                }
            }
            if more && less {
                return None;
            }
        }

        causal_order(more || !mine.is_empty(), less || !theirs.is_empty())
    }

    /// Adds the `missing` actors that only `other` has.
    fn adopt(&mut self, other: &Self, missing: usize) {
        let Some(filler) = other.tips().first() else {
            return;
        };
        let known = self.entries.len();
        self.entries.grow(missing, filler.clone());
        let theirs = other.tips().iter().rev();
        sorted::interleave(&mut self.entries, known, theirs, |a, b| {
            a.actor.cmp(&b.actor)
        });
    }
}

impl<A: Actor> VersionVector<A> {
    /// Appends the canonical encoding: equal vectors have equal bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        Format::Vector.put(out);
        self.encode_body(out);
    }

    /// Decodes the output of [`VersionVector::encode`], which must be the whole input.
    ///
    /// # Errors
    /// [`Error::Truncated`], [`Error::UnknownFormat`], [`Error::NotCanonical`] or
    /// [`Error::TrailingBytes`].
    pub fn decode(mut input: &[u8]) -> Result<Self, Error> {
        Format::Vector.take(&mut input)?;
        let vector = Self::decode_body(&mut input)?;
        wire::finish(input, Format::Vector)?;
        Ok(vector)
    }

    pub(crate) fn encode_body(&self, out: &mut Vec<u8>) {
        wire::put_dots(&self.entries, out);
    }

    pub(crate) fn decode_body(input: &mut &[u8]) -> Result<Self, Error> {
        let count = wire::take_count(input)?;
        let mut vector = Self {
            // The count is not trusted with more memory than the input could fill.
            entries: InlineVec::with_capacity(wire::justified(count, input)),
        };
        let mut previous = None;
        for _ in 0..count {
            let entry = Dot::decode_after(previous.as_ref(), input)?;
            vector.push(entry)?;
            previous = Some(entry);
        }
        Ok(vector)
    }
}

impl<A: Ord + Clone> Default for VersionVector<A> {
    fn default() -> Self {
        Self::new()
    }
}

impl<A: Ord + Clone> PartialEq for VersionVector<A> {
    fn eq(&self, other: &Self) -> bool {
        self.tips() == other.tips()
    }
}

impl<A: Ord + Clone> Eq for VersionVector<A> {}

impl<A: Ord + Clone + Hash> Hash for VersionVector<A> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.tips().hash(state);
    }
}

impl<A: Ord + Clone> PartialOrd for VersionVector<A> {
    /// The causal order. O(actors of both).
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        let mine = self.tips();
        let theirs = other.tips();
        let mut more = false;
        let mut less = false;
        let mut at = 0;
        // Usually, both know the same actors.
        for (a, b) in mine.iter().zip(theirs) {
            if a.actor != b.actor {
                break;
            }
            // An early return for concurrent clocks would slow down the usual, short ones.
            more |= a.counter > b.counter;
            less |= a.counter < b.counter;
            at += 1;
        }
        if at < mine.len() || at < theirs.len() {
            return self.compare_from(at, other, more, less);
        }
        causal_order(more, less)
    }
}

impl<A: Ord + Clone> FromIterator<Dot<A>> for VersionVector<A> {
    /// Each dot stands for all dots of its actor up to it.
    fn from_iter<I: IntoIterator<Item = Dot<A>>>(dots: I) -> Self {
        let mut vector = Self::new();
        for dot in dots {
            vector.advance(dot);
        }
        vector
    }
}

impl<A: Ord + Clone + fmt::Display> fmt::Display for VersionVector<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (at, entry) in self.tips().iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            write!(f, "{comma}{entry}")?;
        }
        f.write_str("}")
    }
}

/// Returns the order of two sets, given whether each has something that the other lacks.
pub(crate) fn causal_order(more: bool, less: bool) -> Option<Ordering> {
    match (more, less) {
        (false, false) => Some(Ordering::Equal),
        (true, false) => Some(Ordering::Greater),
        (false, true) => Some(Ordering::Less),
        (true, true) => None,
    }
}

/// A key has few replicas, so most clocks need no heap.
const INLINE: usize = 4;
